"""Records the lineage of a value, down to its fields and elements. `tracer.py` creates these traces."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from node.language.values import Value

PathKey = str | int
ValuePath = tuple[PathKey, ...]
"""A scope name followed by fields and indexes, such as `("node", "basket", "items", 2)`."""

UNKNOWN: Final = object()
"""The placeholder for a value that could not be computed."""


class ValueTrace:
    """A value and its lineage.

    If `path` is set, the value was read from there. If `parts` is set, it is an assembled array or object, and each
    part has its own trace. Otherwise, it was computed.

    `reads` contributed to the value as a whole. `selectors` decided that this value, and so each of its parts, was
    chosen. `text` is the expression that computed or selected it.
    """

    __slots__ = ("parts", "path", "reads", "selectors", "text", "value")

    def __init__(
        self,
        value: Value,
        text: str = "",
        reads: Iterable[ValueTrace] = (),
        *,
        path: ValuePath | None = None,
        parts: Callable[[PathKey], ValueTrace] | None = None,
    ) -> None:
        self.value = value
        self.text = text
        self.reads: list[ValueTrace] = [each for each in reads if not each.is_constant]
        self.path = path
        self.parts = parts
        self.selectors: list[ValueTrace] = []

    @property
    def is_constant(self) -> bool:
        """Return whether the value depends on nothing that was read."""
        return self.path is None and self.parts is None and not self.reads and not self.selectors

    def part(self, key: PathKey) -> ValueTrace:
        """Return the trace of a field or element. A missing one is attributed to the whole value."""
        if not has_part(self.value, key):
            return ValueTrace(UNKNOWN, self.text, [self])
        if self.path is not None:
            found = ValueTrace(self.value[key], path=(*self.path, key))
        elif self.parts is not None:
            found = self.parts(key)
        else:
            found = ValueTrace(self.value[key], self.text, self.reads)
        return found.selected_by(self.text, self.selectors)

    def at(self, keys: Iterable[PathKey]) -> ValueTrace:
        """Return the trace of a nested field or element."""
        found = self
        for key in keys:
            found = found.part(key)
        return found

    def selected_by(self, text: str, selectors: Iterable[ValueTrace]) -> ValueTrace:
        """Return this trace, extended with the traces that caused its value to be selected."""
        deciding = [each for each in selectors if not each.is_constant]
        if not deciding:
            return self
        found = ValueTrace(self.value, text, self.reads, path=self.path, parts=self.parts)
        found.selectors = [ValueTrace(None, "", self.selectors), *deciding] if self.selectors else deciding
        return found

    def iter_sources(self, visits_max: int) -> Iterator[ValueTrace | None]:
        """Yield the contributing traces that have a `path`, once per path.

        Yields None last if the search stops after `visits_max` traces.
        """
        seen: dict[int, ValueTrace] = {}  # Holding references prevents `id` reuse.
        paths: set[ValuePath] = set()
        stack: list[Iterator[ValueTrace]] = [iter((self,))]
        while stack:
            found = next(stack[-1], None)
            if found is None:
                stack.pop()
            elif id(found) not in seen:
                if len(seen) >= visits_max:
                    yield None
                    return
                seen[id(found)] = found
                stack.append(found._inner())
                if found.path is not None and found.path not in paths:
                    paths.add(found.path)
                    yield found

    def _inner(self) -> Iterator[ValueTrace]:
        if self.parts is not None:
            yield from map(self.parts, keys_of(self.value))
        yield from self.reads
        yield from self.selectors


def has_part(value: Value, key: PathKey) -> bool:
    """Return whether the value is an object with that field or an array with that index."""
    if isinstance(value, list):
        return type(key) is int and 0 <= key < len(value)
    return type(value) is dict and key in value


def keys_of(value: Value) -> Iterable[PathKey]:
    """Return the indexes of an array or the keys of an object. Other values have none."""
    return range(len(value)) if isinstance(value, list) else value if type(value) is dict else ()


def element_traces(array: ValueTrace) -> list[ValueTrace]:
    """Return the trace of each element or field."""
    return [array.part(key) for key in keys_of(array.value)]


def assemble_trace(shape: Value, text: str, reads: Iterable[ValueTrace] = ()) -> ValueTrace:
    """Combine nested arrays and objects of traces into one trace. Their other content is attributed to `reads`."""
    reads = list(reads)
    if isinstance(shape, ValueTrace):
        return shape.selected_by(text, reads)
    return _assemble(shape, text, ValueTrace(None, text, reads), is_outermost=True)


def _assemble(shape: Value, text: str, rest: ValueTrace, *, is_outermost: bool = False) -> ValueTrace:
    if isinstance(shape, ValueTrace):
        return shape
    parts = {key: _assemble(shape[key], text, rest) for key in keys_of(shape)}
    if not parts:
        return ValueTrace(shape, text, [rest])
    values = {key: part.value for key, part in parts.items()}
    value = list(values.values()) if isinstance(shape, list) else values
    reads = [rest] if is_outermost else []
    if rest.is_constant and all(part.is_constant for part in parts.values()):
        return ValueTrace(value, text)
    return ValueTrace(value, text, reads, parts=parts.__getitem__)
