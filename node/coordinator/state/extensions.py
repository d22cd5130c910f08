"""The registry through which the core calls features without knowing them.

An *extension point* is a direct subclass of `Extension`, defined next to the code that calls it. A feature subclasses
the points that it needs in its `extension.py`, and the core calls every implementation in turn:

    for observer in state.extensions[EndObserver]:
        observer.execution_ended(t, execution)
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, TypeVar


class Extension:
    """The base class of all extension points.

    An extension has no state of its own, because all replicas in a process share one instance. It stores replicated
    data in its feature's tables.
    """


E = TypeVar("E", bound=Extension)


class Extensions(dict[Any, Any]):
    """Maps each extension point to its implementations, in the order in which they were given.

    It is a `dict`, so that a lookup inside `apply` costs no Python call.
    """

    def __init__(self, extensions: Iterable[Extension] = ()) -> None:
        super().__init__({Extension: tuple(extensions)})

    def __missing__(self, point: type[E]) -> tuple[E, ...]:
        found = self[point] = tuple(each for each in self[Extension] if isinstance(each, point))
        return found

    if TYPE_CHECKING:

        def __getitem__(self, point: type[E]) -> tuple[E, ...]: ...
