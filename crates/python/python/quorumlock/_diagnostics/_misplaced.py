"""Refuses a decorator that stands on a task or a class, where it would miss the work.

The task queues are recognized by the modules of their classes, so none is imported.
"""

import inspect
from collections.abc import Callable

from ._warn_once import name_of

# For the module of each queue's tasks, the attribute that has the application's function.
_FUNCTION_ATTRIBUTES = {
    "celery.app.task": "run",
    "celery.local": "run",  # The proxy for a task that is not bound to its app yet.
    "dramatiq.actor": "fn",
    "huey.api": "func",
    "taskiq.decor": "original_func",
}


def refuse_if_misplaced(decorated: Callable[..., object]) -> None:
    # Other decorators may stand between ours and the task's.
    inner = inspect.unwrap(decorated, stop=lambda layer: _task_function(layer) is not None)

    if (function := _task_function(inner)) is not None:
        raise TypeError(
            f"workers would run the task {name_of(function)} without its lock;"
            " put the lock's decorator below the task's"
        )
    if inspect.isclass(decorated):
        raise TypeError(
            f"{name_of(decorated)} is a class, so the lock would cover only its constructor;"
            " decorate its methods instead"
        )


def _task_function(candidate: object) -> object | None:
    """Returns the function that a worker calls, or `None` if this is no task."""
    for kind in type(candidate).__mro__:
        if attribute := _FUNCTION_ATTRIBUTES.get(str(getattr(kind, "__module__", None))):
            return getattr(candidate, attribute, None)
    return None
