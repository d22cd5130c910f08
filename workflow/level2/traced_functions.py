"""What the result of a function is made of. Most compute it of all their arguments.

Those that only pick and arrange run once more, on traces in place of the elements: so which element ends up where is
said by the function itself.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from workflow.level2.functions import FUNCTIONS
from workflow.level2.scope import ExpressionError
from workflow.level2.traces import UNKNOWN, Key, Trace, assembled, elements, has, keys_of
from workflow.values import Value

_BY_KEY: Final = frozenset({"filter", "find", "sort", "unique", "groupBy", "keyBy"})
_OF_FIRST: Final = frozenset(
    {"first", "last", "reverse", "slice", "chunk", "values", "entries", "pick", "omit"}
)
_OF_ALL: Final = frozenset({"zip", "merge"})


def result_of(
    name: str, value: Value, text: str, arguments: Sequence[Trace], calls: Sequence[Trace]
) -> Trace:
    """`arguments`: those that are no function; `calls`: what `x => …` has given, for each element in turn."""
    if name in ("now", "link"):
        return Trace(value, text, arguments, path=(f"{name}()",))
    try:
        found = _arranged(name, text, arguments, calls)
    except ExpressionError:
        found = None  # of what was computed anew, and differs
    return found or Trace(value, text, [*arguments, *calls])


def _arranged(name: str, text: str, arguments: Sequence[Trace], calls: Sequence[Trace]) -> Trace | None:
    first, others = arguments[0], arguments[1:]
    if name in ("default", "coalesce"):
        at = next((at for at, each in enumerate(arguments) if _is_there(each.value)), None)
        return None if at is None else arguments[at].chosen(text, arguments[:at])
    if name == "get":
        return _got(text, *arguments)
    if not keys_of(first.value) or (calls and all(call.is_constant for call in calls)):
        return None
    if name == "map":
        return assembled(list(calls), text)
    if name == "reduce":
        return Trace(calls[-1].value, text, calls[-1:]) if _is_computed(calls[-1]) else calls[-1]
    if name in ("any", "all"):
        return Trace(calls[-1].value, text, calls)
    if name in _BY_KEY:
        return picked(name, text, elements(first), calls, *others)
    if name == "flatten":
        levels = int(others[0].value) if others else 1
        return assembled(flattened(elements(first), levels), text, others)
    if name in _OF_FIRST:
        return assembled(FUNCTIONS[name].run(opened(first), *[each.value for each in others]), text, others)
    return assembled(FUNCTIONS[name].run(*map(opened, arguments)), text) if name in _OF_ALL else None


def picked(name: str, text: str, items: list[Trace], keys: Sequence[Trace], *others: Trace) -> Trace:
    """What a function of `_BY_KEY` makes of elements with these keys or conditions; without any, each is its own.
    Raises ExpressionError."""
    answers = iter(keys or items)
    answer: Callable[..., Value] = lambda *_: next(answers).value  # noqa: E731
    shape = FUNCTIONS[name].run(items, answer, *[each.value for each in others])
    if name == "find" and shape is not None:
        return assembled(shape, text, keys[-1:])
    return assembled(shape, text, [*keys, *others])


def flattened(items: list[Trace], levels: int) -> list[Trace]:
    """With the elements of those that are arrays in their place."""
    for _ in range(levels):
        if not any(isinstance(item.value, list) for item in items):
            break
        items = [
            inner for item in items for inner in (elements(item) if isinstance(item.value, list) else [item])
        ]
    return items


def opened(whole: Trace) -> Value:
    """The array or object with traces in place of its parts."""
    if type(whole.value) is dict:
        return {key: whole.part(key) for key in whole.value}
    return elements(whole) if isinstance(whole.value, list) else whole.value


def _is_there(value: Value) -> bool:
    return value is not None and value is not UNKNOWN


def _is_computed(trace: Trace) -> bool:
    return trace.path is None and trace.parts is None


def _got(text: str, found: Trace, path: Trace, otherwise: Trace | None = None) -> Trace | None:
    for word in str(path.value).split("."):
        key: Key = word
        if isinstance(found.value, list) and word.removeprefix("-").isdecimal():
            key = int(word) + (len(found.value) if int(word) < 0 else 0)
        if not has(found.value, key):
            break
        found = found.part(key)
    else:
        if found.value is not None:
            return found.chosen(text, [path])
    return (otherwise or Trace(None)).chosen(text, [found, path])
