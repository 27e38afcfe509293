"""Reports the library's metrics to prometheus_client or OpenTelemetry.

    quorumlock.metrics.use_prometheus()

One call covers every client of the process and of its forks, also those that exist already.
Samples are passed on twice a second, by `Redlock.close`, and at exit. The manual's page on
observability lists the metrics, and has alerts for them.
"""

import functools
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from . import _native
from ._diagnostics import _monitor, _reporter
from ._options._arguments import wrong_type

if TYPE_CHECKING:
    from opentelemetry.metrics import Meter
    from prometheus_client import CollectorRegistry

__all__ = ["use_opentelemetry", "use_prometheus"]


def use_prometheus(registry: "CollectorRegistry | None" = None) -> None:
    """Reports to this registry of prometheus_client, or to its default one.

    Its multiprocess mode works too. A further call replaces the registry, so nothing counts twice.
    """
    try:
        import prometheus_client
    except ModuleNotFoundError as error:
        error.add_note("quorumlock: install the extra with pip install 'quorumlock[prometheus]'")
        raise

    if registry is None:
        registry = prometheus_client.REGISTRY
    if not isinstance(registry, prometheus_client.CollectorRegistry):
        raise wrong_type("registry", "a CollectorRegistry", registry)
    _use("prometheus_client", _prometheus_sink(registry))


def use_opentelemetry(meter: "Meter") -> None:
    """Reports to this meter of OpenTelemetry, as from `metrics.get_meter("app")`.

    An SDK before 1.32 can export the wrong buckets. Forked workers need 1.44, or else each its own
    `service.instance.id`. A further call replaces the meter, so nothing counts twice.
    """
    if not hasattr(meter, "create_histogram"):
        raise wrong_type("meter", "an OpenTelemetry Meter", meter)
    _use("OpenTelemetry", _opentelemetry_sink(meter))


def _use(library: str, sink: _reporter.Sink) -> None:
    _check_categories()
    _reporter.use(library, sink)

    # Otherwise the first lock starts the thread, so that a server that only forks workers has none.
    if _monitor.is_running():
        _reporter.start()


@functools.cache  # One warning is enough.
def _check_categories() -> None:
    if warning := _native.categories_warning():
        logging.getLogger("quorumlock").warning("%s", warning)


# Both are cached, because the libraries object to a metric that is defined twice.
@functools.cache
def _prometheus_sink(registry: "CollectorRegistry") -> _reporter.Sink:
    from prometheus_client import Counter, Histogram

    families: dict[str, Counter | Histogram] = {}
    for name, description, labels, buckets in _native.metrics():
        if buckets:
            families[name] = Histogram(
                name, description, labels, registry=registry, buckets=buckets
            )
        else:
            families[name] = Counter(name, description, labels, registry=registry)

    def sink(name: str, values: list[str]) -> Callable[[float], object]:
        series = families[name].labels(*values) if values else families[name]
        return series.observe if isinstance(series, Histogram) else series.inc

    return sink


@functools.cache
def _opentelemetry_sink(meter: "Meter") -> _reporter.Sink:
    instruments: dict[str, tuple[Callable[..., object], list[str]]] = {}
    for name, description, labels, buckets in _native.metrics():
        # An exporter to Prometheus would append any other unit to the name.
        unit = "s" if name.endswith("_seconds") else ""
        if buckets:
            histogram = meter.create_histogram(
                name, unit, description, explicit_bucket_boundaries_advisory=buckets
            )
            instruments[name] = histogram.record, labels
        else:
            instruments[name] = meter.create_counter(name, unit, description).add, labels

    def sink(name: str, values: list[str]) -> Callable[[float], object]:
        record, labels = instruments[name]
        return functools.partial(record, attributes=dict(zip(labels, values, strict=True)))

    return sink
