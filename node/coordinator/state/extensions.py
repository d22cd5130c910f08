"""The registry through which the core calls features without knowing them.

An *extension point* is a direct subclass of `Extension`, defined next to the code that calls it. A feature subclasses
the points that it needs in its `extension.py`, and the core calls every implementation in turn:

    for observer in state.extensions[EndObserver]:
        observer.execution_ended(t, execution)
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, ClassVar


class Extension:
    """The base class of all extension points.

    An extension has no state of its own, because all replicas in a process share one instance. It stores replicated
    data in its feature's tables.
    """

    is_exclusive: ClassVar[bool] = False
    """Whether the point always has exactly one implementation. If no feature provides it, the point's class does."""


class Extensions(dict[Any, Any]):
    """Maps each extension point to its implementations, in the order in which they were given.

    It is a `dict`, so that a lookup inside `apply` costs no Python call.
    """

    def __init__(self, extensions: Iterable[Extension] = ()) -> None:
        super().__init__({Extension: tuple(extensions)})

    def __missing__[E: Extension](self, point: type[E]) -> tuple[E, ...]:
        found = tuple(each for each in self[Extension] if isinstance(each, point))
        if point.is_exclusive and not found:
            found = (point(),)
        self[point] = found
        return found

    def only[E: Extension](self, point: type[E]) -> E:
        """Return the implementation of an exclusive point. Raises `ValueError` if several features provide one."""
        [found] = self[point]
        return found

    if TYPE_CHECKING:  # mypy would reject an abstract class as a `type[E]`.

        def __getitem__[E: Extension](self, point: Callable[[], E]) -> tuple[E, ...]: ...
