"""Guesses which secrets an async step will request with `ctx.secret`, so that the node can prefetch them.

Waiting for a secret on the event loop would block all other tasks. A wrong guess costs one read from a store, and only
if the policies allow it. A missed secret blocks the loop briefly.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from types import CodeType
from typing import Any, Final

from node.language.steps.base import Step
from thaiyyal.step_types import registered

_HINTS_MAX: Final = 256


def secret_hints(steps: Iterable[Step]) -> tuple[tuple[str, str], ...]:
    """Return (step, name) for the strings in the code and data of steps that use `.secret` directly."""
    return tuple(islice(((step.id, name) for step in steps for name in _candidate_names(step)), _HINTS_MAX))


def _candidate_names(step: Step) -> list[str]:
    data: Any = step.raw or {}
    type_name = step.type
    if type_name == "task":
        type_name, data = str(data.get("step")), data.get("args")
    declared = registered().get(type_name)
    function = None if declared is None else inspect.unwrap(declared.function)
    code = getattr(function, "__code__", None)
    if not isinstance(code, CodeType) or "secret" not in code.co_names:
        return []
    given = data.values() if isinstance(data, Mapping) else ()
    constants = getattr(function, "__globals__", {})
    found = [*_constants(code), *given, *map(constants.get, code.co_names)]
    return list(dict.fromkeys(each for each in found if type(each) is str and _may_be_name(each)))


def _constants(code: CodeType) -> Iterator[Any]:
    for each in code.co_consts:
        yield from each if isinstance(each, tuple) else [each]


def _may_be_name(text: str) -> bool:
    return len(text) <= 100 and text.isascii() and text.isidentifier()
