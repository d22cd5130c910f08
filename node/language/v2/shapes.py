"""Describes and validates the data fields of version 2 step types.

Data is checked at load time, and again after its templates are rendered. Validation and the JSON Schema both use
`StepShape`. The user-facing descriptions are in node/language/catalogue/.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from difflib import get_close_matches
from typing import Any, Final

from node.language.durations import DurationInvalid, format_duration, parse_duration_or_days
from node.language.policies.policy import misplaced_field_advice
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError
from thaiyyal.api.workflows.names import LABEL_PATTERN


@dataclass(frozen=True, slots=True)
class DataField:
    """One field of a step type's data.

    - `kind` is a key of `KINDS`. An expression is never a template, but any other string may contain templates.
    - `fixed` forbids templates, usually because the plan depends on the field. `why_fixed` gives the reason.
    - `least` and `most` limit a number, or the seconds of a duration.
    - `null` describes what a null from a template means. If it is empty, such a null is an error. A literal null is the
      same as an omitted field.
    - `as_text` accepts any value from a template, which is then converted to text.
    """

    name: str
    kind: str
    required: bool = False
    choices: tuple[str, ...] = ()
    least: float | None = None
    most: float | None = None
    fixed: bool = False
    null: str = ""
    as_text: bool = False
    why_fixed: str = "the workflow's execution plan depends on it"

    def __post_init__(self) -> None:
        if self.kind not in KINDS:
            raise ValueError(f"unknown kind {self.kind!r} of field {self.name}")


@dataclass(frozen=True, slots=True)
class StepShape:
    """The fields and ports of a step type.

    - `ports`: the named outputs, apart from the unnamed and `error` ports that every step has. None if they depend on
      the data, as for `switch`.
    - `guard`: the step is compiled into the policy of the step before it.
    - `loop`: the port that leads to the loop body.
    - `one_of`: at least one of these fields is required.
    - `either`: at most one of these fields is allowed.
    - `open`: unknown fields are allowed.
    - `check`: yields (path, message) for problems other than wrong field types.
    """

    fields: tuple[DataField, ...] = ()
    ports: tuple[str, ...] | None = ()
    guard: bool = False
    loop: str | None = None
    one_of: tuple[str, ...] = ()
    either: tuple[str, ...] = ()
    open: bool = False
    check: Callable[[Mapping[str, Any]], Iterable[tuple[str, str]]] | None = None


COLUMN_TYPES: Final = (
    *("text", "number", "decimal_point", "decimal_comma", "boolean"),
    *("date", "day_first", "month_first", "array"),
)
"""The column types of the `parse` step.

`number` detects the decimal separator, and `date` detects whether the day or the month comes first. `array` is an XML
element that may occur once or several times.
"""
DURATION_S_MAX: Final = 3e9
"""The longest duration that a timer supports, about a hundred years."""
VERSION_MAX: Final = 2**31
VERSION_TEXT: Final = re.compile(f"{LABEL_PATTERN}|[1-9][0-9]{{0,9}}")
_DIGITS: Final = re.compile(r"\+?0*[1-9][0-9]*")
_PATH: Final = re.compile(r"(?:node|inputs?|item|variables)(?:[.\[][\w.\[\]'-]{1,200})?")
_INTEGER_MAX: Final = 2**53


def _is_number(value: Any) -> bool:
    return type(value) is int or (type(value) is float and math.isfinite(value))


def _is_integer(value: Any) -> bool:
    return _is_number(value) and value == int(value) and abs(value) <= _INTEGER_MAX


def _is_version(value: Any) -> bool:
    if type(value) is str:
        return VERSION_TEXT.fullmatch(value) is not None
    return _is_integer(value) and 1 <= value <= VERSION_MAX


KINDS: Final[Mapping[str, tuple[str, Callable[[Any], bool]]]] = {
    "text": ("a string", lambda v: type(v) is str),
    "address": ("a string", lambda v: type(v) is str),
    "number": ("a number", _is_number),
    "integer": ("a whole number", _is_integer),
    "version": ('a whole number from 1, or a label such as "staging"', _is_version),
    "boolean": ("true or false", lambda v: type(v) is bool),
    "any": ("any value", lambda v: True),
    "array": ("an array", lambda v: isinstance(v, list)),
    "object": ("an object", lambda v: isinstance(v, dict)),
    "texts": ("an array of strings", lambda v: isinstance(v, list) and all(type(x) is str for x in v)),
    "expression": ("an expression, written as a string", lambda v: type(v) is str),
    "duration": ('a duration such as "5s", "1h30m" or "3d", or seconds', lambda v: _is_duration(v)),
    "cases": ("an array of {when, output_path, is_default}", lambda v: _are_cases(v)),
    "context_values": ("an array of {name, value, type}", lambda v: _are_context_values(v)),
    "column_types": (f"an object of {{name: {' or '.join(COLUMN_TYPES)}}}", lambda v: _are_types(v)),
    "lines": ("an array of line numbers (negative numbers count from the end)", lambda v: _are_lines(v)),
    "time": ("an RFC 3339 time or Unix seconds", lambda v: type(v) in (str, datetime) or _is_number(v)),
}


def _is_duration(value: Any) -> bool:
    return _duration_problem(value, 0.0, DURATION_S_MAX) is None


def _duration_problem(value: Any, least: float, most: float) -> str | None:
    """Return what is wrong with a duration, or None. The message quotes the value, which may come from a template."""
    if type(value) is str:
        try:
            seconds, shown = parse_duration_or_days(value) / 1e9, repr(value[:40])
        except DurationInvalid as error:
            return f"must be a duration: {error}"
    elif not _is_number(value):
        return f"must be {KINDS['duration'][0]}"
    elif abs(value) >= _INTEGER_MAX:
        return f"must be at most {most / 86400:.0f} days"
    else:
        seconds, shown = float(value), f"{value:g} seconds"
    if seconds < 0:
        return f"must be a duration of 0 or more, not {shown}"
    if seconds < least:
        return f"must be at least {format_duration(round(least * 1e9))}, not {shown}"
    return f"must be at most {most / 86400:.0f} days, not {shown}" if seconds > most else None


def missing_unit_problem(name: str, written: Any, value: Any) -> str | None:
    """Return an error if a template gave digits without a unit, which would be read as milliseconds."""
    if type(value) is str and _DIGITS.fullmatch(value) and has_template(written):
        return (
            f'{name} has no unit: its template gave a string of digits; add the unit, as in "{{{{ … }}}}s" for seconds '
            'or "{{ … }}ms" for milliseconds'
        )
    return None


def _are_context_values(value: Any) -> bool:
    return isinstance(value, list) and all(
        isinstance(item, dict)
        and type(item.get("name")) is str
        and (item.get("type") is None or type(item["type"]) is str)
        for item in value
    )


def _are_types(value: Any) -> bool:
    return isinstance(value, dict) and all(
        type(kind) is str and kind in COLUMN_TYPES for kind in value.values()
    )


def _are_lines(value: Any) -> bool:
    return isinstance(value, list) and all(_is_integer(line) and line for line in value)


def _are_cases(value: Any) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(item, dict) for item in value)


def has_template(value: Any) -> bool:
    """Return whether any string in the nested data contains a template."""
    if type(value) is str:
        return "{{" in value
    if isinstance(value, list):
        return any(map(has_template, value))
    return isinstance(value, dict) and any(map(has_template, value.values()))


def validate_step_data(type_name: str, shape: StepShape, data: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return (field, message) for each problem in a step's source data. Template values are not checked yet."""
    found: list[tuple[str, str]] = []
    known = {field.name: field for field in shape.fields}
    for name, value in data.items():
        field = known.get(name)
        if field is None:
            if name != "label" and not name.startswith("_") and not shape.open:
                suggestions = get_close_matches(name, known, n=1, cutoff=0.65)
                hint = (
                    f"; did you mean {suggestions[0]!r}?"
                    if suggestions
                    else f"; {type_name} has {_listed(known)}"
                )
                if not suggestions and "body" in known and "body" in data:
                    hint += ". If it is part of the body, move it into `body`"
                if advice := misplaced_field_advice(name):
                    hint = f"; {advice}"
                found.append((name, f"unknown field {name!r}{hint}"))
        elif value is not None:
            text = _problem(field, value)
            if text is not None:
                found.append((name, text))
    for field in shape.fields:
        if field.required and data.get(field.name) is None:
            found.append((field.name, f"missing required field: {field.name}"))
    if shape.one_of and all(data.get(name) is None for name in shape.one_of):
        found.append((shape.one_of[0], f"missing required field: one of {_listed(shape.one_of)}"))
    for name in [name for name in shape.either if data.get(name) is not None][1:]:
        found.append((name, f"only one of {_listed(shape.either)} may be set"))
    return found if shape.check is None else [*found, *shape.check(data)]


def _listed(names: Mapping[str, Any] | tuple[str, ...]) -> str:
    return ", ".join(names) if names else "no fields"


def _problem(field: DataField, value: Any) -> str | None:
    if field.kind == "expression":
        return _expression_problem(value)
    if field.kind == "cases":
        return _cases_problem(value)
    if field.kind == "context_values":  # The plan needs the names, but the values may be templates.
        return _value_problem(field, value)
    if has_template(value):
        return f"cannot be a template: {field.why_fixed}" if field.fixed else None
    problem = _value_problem(field, value)
    return problem if problem is None or field.fixed else problem + missing_braces_hint(value)


def missing_braces_hint(value: Any) -> str:
    """Return the end of an error message for a literal that looks like an expression, or else an empty string."""
    is_path = type(value) is str and _PATH.fullmatch(value) is not None
    return f'; to read a value, add braces: "{{{{ {value} }}}}"' if is_path else ""


def _value_problem(field: DataField, value: Any) -> str | None:
    expected, fits = KINDS[field.kind]
    if field.kind == "duration":
        return _duration_problem(value, field.least or 0.0, field.most or DURATION_S_MAX)
    if not fits(value):
        return f"must be {expected}"
    if field.choices and value not in field.choices:
        return f"must be one of {', '.join(field.choices)}"
    if field.least is None and field.most is None:
        return None
    if field.least is not None and value < field.least:
        return f"must be at least {field.least:g}"
    if field.most is not None and value > field.most:
        return f"must be at most {field.most:g}"
    return None


def _expression_problem(value: Any) -> str | None:
    if type(value) is not str:
        return "must be an expression, written as a string"
    if "{{" in value:
        return "is already an expression: write it without {{ }}"
    try:
        compile_expression(value)
    except ExpressionError as error:
        return str(error)
    return None


def _cases_problem(value: Any) -> str | None:
    if not _are_cases(value):
        return "must be a non-empty array of {when, output_path, is_default}"
    for position, case in enumerate(value):
        if case.get("is_default") is not None and type(case["is_default"]) is not bool:
            return f"case {position}, is_default must be true or false"
        if case.get("output_path") is not None and type(case["output_path"]) is not str:
            return f"case {position}, output_path must be a string; add quotes"
        if case.get("is_default"):
            if position != len(value) - 1:
                return f"the default case is case {position}; it must be the last"
            continue
        if type(case.get("output_path")) is not str or not case["output_path"]:
            return f"case {position} needs an output_path"
        problem = _expression_problem(case.get("when"))
        if problem is not None:
            return f"case {position}, when: {problem}"
    return None


def rendered_data_problem(
    shape: StepShape,
    data: Mapping[str, Any],
    *,
    written: Mapping[str, Any] | None = None,
    has_started: bool = False,
) -> str | None:
    """Return the first problem in data whose templates have been rendered, or None. `written` is the source data.

    `has_started` means that the step has already waited with this data. The wait may date from a release that treated
    every null as an omitted field, so null is then accepted for optional fields, and so is a duration without a unit.
    """
    for field in shape.fields:
        if field.name not in data:
            continue
        value = data[field.name]
        if value is None:
            others = [name for name in shape.one_of if name != field.name and data.get(name) is not None]
            has_meaning = field.null or (field.name in shape.one_of and others)
            if field.required or not (has_meaning or has_started):
                return f"{field.name} is null; use {{{{ … ?? … }}}} to provide a default"
            continue
        if (
            field.kind == "duration"
            and written
            and not has_started
            and (problem := missing_unit_problem(field.name, written.get(field.name), value))
        ):
            return problem
        problem = None if field.as_text else _value_problem(field, value)
        if problem is not None:
            return f"{field.name} {problem}"
    return None
