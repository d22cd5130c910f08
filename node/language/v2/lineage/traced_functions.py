"""Traces the result of an expression function back to its arguments.

Most results depend on all arguments. Functions that only select or rearrange are run again with traces in place of the
elements, so the real implementation determines where each element ends up.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from node.language.v2.expressions.functions import FUNCTIONS
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.lineage.traces import (
    UNKNOWN,
    PathKey,
    ValueTrace,
    assemble_trace,
    element_traces,
    has_part,
    keys_of,
)
from node.language.values import Value

_KEYED_FUNCTIONS: Final = frozenset({"filter", "find", "sort", "unique", "groupBy", "keyBy"})
_REARRANGE_FIRST_ARGUMENT: Final = frozenset(
    {"first", "last", "reverse", "slice", "chunk", "values", "entries", "pick", "omit"}
)
_REARRANGE_ALL_ARGUMENTS: Final = frozenset({"zip", "merge"})


def trace_call(
    name: str, value: Value, text: str, arguments: Sequence[ValueTrace], calls: Sequence[ValueTrace]
) -> ValueTrace:
    """Return the trace of a function's result.

    `arguments` holds the arguments that are not lambdas. `calls` holds the lambda's result for each element, in order.
    """
    if name in ("now", "link"):
        return ValueTrace(value, text, arguments, path=(f"{name}()",))
    try:
        found = _trace_rearrangement(name, text, arguments, calls)
    except ExpressionError:
        found = None  # A recomputed value differs from the original one.
    return found or ValueTrace(value, text, [*arguments, *calls])


def _trace_rearrangement(
    name: str, text: str, arguments: Sequence[ValueTrace], calls: Sequence[ValueTrace]
) -> ValueTrace | None:
    first, others = arguments[0], arguments[1:]
    if name in ("default", "coalesce"):
        at = next((at for at, each in enumerate(arguments) if _is_present(each.value)), None)
        return None if at is None else arguments[at].selected_by(text, arguments[:at])
    if name == "get":
        return _trace_get(text, *arguments)
    if not keys_of(first.value) or (calls and all(call.is_constant for call in calls)):
        return None
    if name == "map":
        return assemble_trace(list(calls), text)
    if name == "reduce":
        return ValueTrace(calls[-1].value, text, calls[-1:]) if _is_computed(calls[-1]) else calls[-1]
    if name in ("any", "all"):
        return ValueTrace(calls[-1].value, text, calls)
    if name in _KEYED_FUNCTIONS:
        return trace_keyed_call(name, text, element_traces(first), calls, *others)
    if name == "flatten":
        levels = int(others[0].value) if others else 1
        return assemble_trace(flatten_traces(element_traces(first), levels), text, others)
    if name in _REARRANGE_FIRST_ARGUMENT:
        return assemble_trace(
            FUNCTIONS[name].run(expand_trace(first), *[each.value for each in others]), text, others
        )
    return (
        assemble_trace(FUNCTIONS[name].run(*map(expand_trace, arguments)), text)
        if name in _REARRANGE_ALL_ARGUMENTS
        else None
    )


def trace_keyed_call(
    name: str, text: str, items: list[ValueTrace], keys: Sequence[ValueTrace], *others: ValueTrace
) -> ValueTrace:
    """Trace one of `_KEYED_FUNCTIONS`, given the key or condition of each element.

    Without `keys`, each element is its own key. Raises `ExpressionError`.
    """
    remaining_keys = iter(keys or items)
    next_key: Callable[..., Value] = lambda *_: next(remaining_keys).value  # noqa: E731
    shape = FUNCTIONS[name].run(items, next_key, *[each.value for each in others])
    if name == "find" and shape is not None:
        return assemble_trace(shape, text, keys[-1:])
    return assemble_trace(shape, text, [*keys, *others])


def flatten_traces(items: list[ValueTrace], levels: int) -> list[ValueTrace]:
    """Replace the traces of arrays with those of their elements, up to `levels` deep."""
    for _ in range(levels):
        if not any(isinstance(item.value, list) for item in items):
            break
        items = [
            inner
            for item in items
            for inner in (element_traces(item) if isinstance(item.value, list) else [item])
        ]
    return items


def expand_trace(whole: ValueTrace) -> Value:
    """Return the traced array or object with a trace in place of each element or field."""
    if type(whole.value) is dict:
        return {key: whole.part(key) for key in whole.value}
    return element_traces(whole) if isinstance(whole.value, list) else whole.value


def _is_present(value: Value) -> bool:
    return value is not None and value is not UNKNOWN


def _is_computed(trace: ValueTrace) -> bool:
    return trace.path is None and trace.parts is None


def _trace_get(
    text: str, found: ValueTrace, path: ValueTrace, otherwise: ValueTrace | None = None
) -> ValueTrace | None:
    for word in str(path.value).split("."):
        key: PathKey = word
        if isinstance(found.value, list) and word.removeprefix("-").isdecimal():
            key = int(word) + (len(found.value) if int(word) < 0 else 0)
        if not has_part(found.value, key):
            break
        found = found.part(key)
    else:
        if found.value is not None:
            return found.selected_by(text, [path])
    return (otherwise or ValueTrace(None)).selected_by(text, [found, path])
