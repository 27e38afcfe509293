"""Warns of a decorator that stands on a task or a class, where it misses the work.

Neither is an error, since a direct call of the result does take the lock. The task queues are
recognized by the modules of their classes, so none is imported.
"""

import inspect
from collections.abc import Callable

from ._warn_once import warn_once

# For each task queue, the attribute in which its tasks keep the application's function.
_FUNCTION_ATTRIBUTES = {
    "celery": "run",
    "dramatiq": "fn",
    "huey": "func",
    "taskiq": "original_func",
}


def warn_if_misplaced(decorated: Callable[..., object]) -> None:
    # Other decorators may stand between ours and the task's.
    inner = inspect.unwrap(decorated, stop=lambda layer: _task_function(layer) is not None)

    if (function := _task_function(inner)) is not None:
        warn_once(
            function,
            "workers will run the task %s without its lock;"
            " put the lock's decorator below the task's",
        )
    elif inspect.isclass(decorated):
        warn_once(
            decorated,
            "%s is a class, so the lock covers only its constructor, and its name now refers to a"
            " function; decorate its methods instead",
        )


def _task_function(candidate: object) -> object | None:
    """Returns the function that a worker calls, or `None` if this is no task."""
    for kind in type(candidate).__mro__:
        package = str(getattr(kind, "__module__", None)).partition(".")[0]
        if attribute := _FUNCTION_ATTRIBUTES.get(package):
            return getattr(candidate, attribute, None)
    return None
