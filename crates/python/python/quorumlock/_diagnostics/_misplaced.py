"""Warns of a decorator that stands on a task or a class, where it misses the work.

Neither is an error, since a direct call of the result does take the lock. The task queues are
recognized by the modules of their classes, so none is imported.
"""

import inspect
from collections.abc import Callable

from ._warn_once import warn_once

# For the module of each queue's tasks, the attribute that has the application's function.
_FUNCTION_ATTRIBUTES = {
    "celery.app.task": "run",
    "celery.local": "run",  # The proxy for a task that is not bound to its app yet.
    "dramatiq.actor": "fn",
    "huey.api": "func",
    "taskiq.decor": "original_func",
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
            "%s is a class, so the lock covers only its constructor, and the decorator returns a"
            " function in its place; decorate its methods instead",
        )


def _task_function(candidate: object) -> object | None:
    """Returns the function that a worker calls, or `None` if this is no task."""
    for kind in type(candidate).__mro__:
        if attribute := _FUNCTION_ATTRIBUTES.get(str(getattr(kind, "__module__", None))):
            return getattr(candidate, attribute, None)
    return None
