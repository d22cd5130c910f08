"""Runtime expressions as programs of jq. None is rewritten; several in one value become one program."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any, Final

from node.features.importers.converters.report import escape_templates

_RUNTIME_EXPRESSION: Final = re.compile(r"\s*\$\{(.*)\}\s*", re.DOTALL)
_VARIABLE: Final = re.compile(r"\$([A-Za-z_]\w*)((?:\.[A-Za-z_]\w*){0,2})", re.ASCII)


def unwrap_expression(value: Any) -> str | None:
    """What stands in `${ … }`; None for any other value."""
    found = _RUNTIME_EXPRESSION.fullmatch(value) if isinstance(value, str) else None
    return None if found is None else found[1].strip()


def is_computed(value: Any) -> bool:
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return unwrap_expression(value) is not None or any(map(is_computed, inner))


def parenthesize(expression: str) -> str:
    """A comment at its end must not take the bracket."""
    return f"({expression}\n)" if "#" in expression else f"({expression})"


def program_of(value: Any) -> str:
    """Of a value in which texts may be `${ … }`."""
    expression = unwrap_expression(value)
    return _inner(value) if expression is None else expression


def filter_of(value: Any) -> str:
    """Of a field whose text is an expression also without `${ }`."""
    return value.strip() if isinstance(value, str) and unwrap_expression(value) is None else program_of(value)


def _inner(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)}: {_inner(each)}" for key, each in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_inner, value)) + "]"
    expression = unwrap_expression(value)
    return json.dumps(value, ensure_ascii=False) if expression is None else parenthesize(expression)


def escape_jq_braces(program: str) -> str:
    """Two braces stand only in texts of jq, where the second may be an escape: then nothing looks like a template."""
    return re.sub(r"(?<=\{)\{", r"\\u007b", program)


def variables_in(program: str) -> list[tuple[str, str]]:
    """Each `$name`, and up to two fields behind it as `.a.b`."""
    return _VARIABLE.findall(program)


def to_step_data(value: Any, template_of: Callable[[str], str]) -> Any:
    """For the data of a step: each expression is what `template_of` gives for it, and all else is as written."""
    if isinstance(value, dict):
        return {key: to_step_data(each, template_of) for key, each in value.items()}
    if isinstance(value, list):
        return [to_step_data(each, template_of) for each in value]
    expression = unwrap_expression(value)
    return escape_templates(value) if expression is None else template_of(expression)
