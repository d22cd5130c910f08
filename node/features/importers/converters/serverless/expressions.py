"""Converts runtime expressions to jq programs without rewriting them. Those in one value become one program."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any, Final

from node.features.importers.converters.report import escape_templates

_RUNTIME_EXPRESSION: Final = re.compile(r"\s*\$\{(.*)\}\s*", re.DOTALL)
_VARIABLE: Final = re.compile(r"\$([A-Za-z_]\w*)((?:\.[A-Za-z_]\w*){0,2})", re.ASCII)


def unwrap_expression(value: Any) -> str | None:
    """Return the expression inside `${ … }`, or None for any other value."""
    found = _RUNTIME_EXPRESSION.fullmatch(value) if isinstance(value, str) else None
    return None if found is None else found[1].strip()


def is_computed(value: Any) -> bool:
    inner = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return unwrap_expression(value) is not None or any(map(is_computed, inner))


def parenthesize(expression: str) -> str:
    """Wrap the expression in parentheses, making sure that a trailing comment does not swallow the closing one."""
    return f"({expression}\n)" if "#" in expression else f"({expression})"


def program_of(value: Any) -> str:
    """Return the jq program for a value whose strings may be `${ … }` expressions."""
    expression = unwrap_expression(value)
    return _inner(value) if expression is None else expression


def filter_of(value: Any) -> str:
    """Return the jq program for a field whose string is an expression even without `${ }`."""
    return value.strip() if isinstance(value, str) and unwrap_expression(value) is None else program_of(value)


def _inner(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)}: {_inner(each)}" for key, each in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_inner, value)) + "]"
    expression = unwrap_expression(value)
    return json.dumps(value, ensure_ascii=False) if expression is None else parenthesize(expression)


def escape_jq_braces(program: str) -> str:
    """Escape `{{`, so that it does not look like a template. In jq it only occurs in strings, which allow escapes."""
    return re.sub(r"(?<=\{)\{", r"\\u007b", program)


def variables_in(program: str) -> list[tuple[str, str]]:
    """Return each `$name` in the program, with up to two fields that follow it, as `.a.b`."""
    return _VARIABLE.findall(program)


def to_step_data(value: Any, template_of: Callable[[str], str]) -> Any:
    """Convert a value to step data: `template_of` replaces each expression, and the rest stays literal."""
    if isinstance(value, dict):
        return {key: to_step_data(each, template_of) for key, each in value.items()}
    if isinstance(value, list):
        return [to_step_data(each, template_of) for each in value]
    expression = unwrap_expression(value)
    return escape_templates(value) if expression is None else template_of(expression)
