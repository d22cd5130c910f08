"""Evaluates jq programs in a separate process without environment variables. See `thaiyyal_apart`."""

from __future__ import annotations

import json
import re
from functools import lru_cache
from typing import Any, Final

import jq

_CHARS_MAX: Final = 8 << 20
"""The output size at which a program is stopped, so that endless output ends. A larger result is rejected anyway."""
_BEFORE: Final = (
    'def modulemeta: error("there are no modules"); def halt_error: error; def halt_error($status): error; '
)
_PLACE: Final = re.compile(r"jq: error: (.*) at <top-level>, line (\d+)(, column \d+)?:")


@lru_cache(maxsize=256)
def _compiled(program: str, names: tuple[str, ...]) -> Any:
    """Compile a program with its variables. Raises SyntaxError.

    The program is wrapped in parentheses, where `import` and `include`, which read files, are syntax errors. `tojson`
    preserves all digits of a number, unlike the library's own conversion.
    """
    bound = "".join(f'.[1]["{name}"] as ${name} | ' for name in names)
    if "\0" in program:
        raise SyntaxError("the program has a NUL character")
    try:
        compiled = jq.compile(f"{_BEFORE}{bound}.[0] | (\n{program}\n\n) | tojson")
    except ValueError as error:
        raise SyntaxError(_explained(str(error), program)) from None
    try:
        jq.compile(f"{_BEFORE}{bound}[\n{program}\n\n]")
    except ValueError:
        raise SyntaxError("a bracket is closed that was not opened") from None
    return compiled


def _explained(error: str, program: str) -> str:
    found = _PLACE.search(error)
    if found is None:
        return error
    if re.search("unexpected (import|include|module)", found[1]):
        return "modules are not supported: write their definitions into the program"
    line = int(found[2]) - 1
    if line > program.count("\n") + 1:
        return "the program ends too early"
    return f"line {line}{found[3] or ''}: {found[1]}"


def evaluate(program: str, input: Any, variables: dict[str, Any]) -> str:
    """Run the program, and return all its outputs as a JSON array."""
    outputs, size = [], 0
    for output in _compiled(program, tuple(variables)).input_text(json.dumps([input, variables])):
        outputs.append(output)
        size += len(output) + 1
        if size > _CHARS_MAX:
            break
    return f"[{','.join(outputs)}]"
