"""Parses the declarations of workflow inputs and form fields, and validates values against them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from difflib import get_close_matches
from functools import lru_cache
from typing import Any, Final

import msgspec

from node.language.datetimes import is_date_time, without_zone_name
from node.language.declared_types import DeclaredTypes, steps_max
from node.language.definition import Definition, InputSpec, LoadError, ValidationIssue
from node.language.input_names import misspelled_inputs
from node.language.v2.steps.code import CODE, function_version, is_code_step
from node.language.values import Bytes, Value, from_json, json_form, with_floats

inputs_max: Final = 1000
choices_max: Final = 1000
title_chars_max: Final = 200  # Also applies to each choice.
FORMATS: Final = ("lines", "date", "datetime")
_V1_KEYS: Final = frozenset({"type", "required", "default", "description", "label"})
V2_KEYS: Final = ("title", "choices", "format")
"""The declaration keys that only language version 2 accepts.

In version 1, `inputs` with a key outside `_LEVEL1_KEYS` is not a declaration. Existing workflows rely on that.
"""
_CHOICES_SHOWN_MAX: Final = 10
_STORED_STEPS_MAX: Final = 100  # Every task binds the stored inputs, and the function checks them in full.
_HINTS_MAX: Final = 20  # Only this many problems get a spelling suggestion, because the search is slow.
TYPES: Final[Mapping[str, tuple[type, ...]]] = {
    "string": (str,),
    "number": (float, int),
    "boolean": (bool,),
    "array": (list,),
    "object": (dict,),
    "bytes": (Bytes,),
    "any": (),
}


class InputsInvalid(LoadError):
    """The inputs of an execution do not match the workflow's declaration."""

    def __init__(self, problems: list[ValidationIssue]) -> None:
        super().__init__(problems[0].message, problems, code="inputs_invalid")


def is_input_declaration(data: Any) -> bool:
    """Return whether `inputs` in a version 1 payload is a declaration, not data that the Go engine ignored."""
    return isinstance(data, dict) and all(
        isinstance(spec, dict) and _V1_KEYS.issuperset(spec) for spec in data.values()
    )


def parse_types(data: Any, nodes: Any) -> DeclaredTypes | None:
    """Parse the `types` of a payload, which count only if it has a `code` step. Raises `LoadError`."""
    if data is None or type(nodes) is not list:
        return None
    if not any(isinstance(node, dict) and node.get("type") == CODE for node in nodes):
        return None
    try:
        return msgspec.convert(data, DeclaredTypes, strict=False)
    except (msgspec.ValidationError, RecursionError) as error:
        raise LoadError(f"types: {error}", [ValidationIssue("types", str(error))]) from None


def parse_inputs(data: Any, types: DeclaredTypes | None = None) -> dict[str, InputSpec]:
    """Parse `{"name": {"type", "required", "default", …}}`. Raises `LoadError` with every problem."""
    if not isinstance(data, dict):
        raise LoadError("inputs must be an object", [ValidationIssue("inputs", "must be an object")])
    if len(data) > inputs_max:
        raise LoadError(f"too many inputs: {len(data)} (limit: {inputs_max})")
    problems: list[ValidationIssue] = []
    specs = {
        name: read_field(name, spec, f"inputs.{name}", problems, also=("class",))
        for name, spec in data.items()
    }
    if problems:
        raise LoadError(f"{problems[0].path}: {problems[0].message}", problems)
    return {
        name: replace(spec, types=types) if types is not None and name in types.inputs else spec
        for name, spec in specs.items()
    }


class _InputsOfPayload(msgspec.Struct):
    language: Any = 1
    inputs: Any = None
    types: Any = None
    nodes: msgspec.Raw = msgspec.Raw(b"null")


@lru_cache(64)
def declared_inputs_of(payload: bytes) -> Mapping[str, InputSpec]:
    """Return the inputs that a stored definition declares, without compiling it."""
    try:
        tree = msgspec.json.decode(payload, type=_InputsOfPayload)
        if tree.language != 2:
            return parse_inputs(tree.inputs) if is_input_declaration(tree.inputs) else {}
        return parse_inputs(
            tree.inputs, tree.types and parse_types(tree.types, msgspec.json.decode(tree.nodes))
        )
    except msgspec.DecodeError, LoadError:
        return {}


def read_field(
    name: str, data: Any, path: str, problems: list[ValidationIssue], *, also: Collection[str] = ()
) -> InputSpec:
    """Parse the field declaration at `path`.

    Invalid parts are added to `problems` and left out of the result. `also` lists keys that the caller parses itself.
    """
    if not isinstance(data, dict):
        problems.append(ValidationIssue(path, "must be an object"))
        return InputSpec(name)

    def report(key: str, message: str) -> None:
        problems.append(ValidationIssue(f"{path}.{key}", message))

    for key in data:
        if key not in _V1_KEYS and key not in V2_KEYS and key not in also:
            known = sorted({*_V1_KEYS, *V2_KEYS, *also})
            similar = (
                get_close_matches(key[:100], known, n=1, cutoff=0.7) if len(problems) < _HINTS_MAX else []
            )
            hint = f"did you mean {similar[0]!r}?" if similar else f"the fields are {', '.join(known)}"
            report(key, f"unknown field; {hint}")
    kind = data.get("type")
    if kind is not None and (type(kind) is not str or kind not in TYPES):
        hint = f'; write "type": "string", "format": "{kind}"' if kind in FORMATS else ""
        report("type", f"must be one of {', '.join(TYPES)}{hint}")
        kind = None
    required = data.get("required", False)
    if type(required) is not bool:
        report("required", "must be true or false")
        required = False
    title = data.get("title")
    if title is not None and (type(title) is not str or len(title) > title_chars_max):
        report("title", f"must be a string of at most {title_chars_max} characters")
        title = None
    form = data.get("format")
    if form is not None and form not in FORMATS:
        report("format", f"must be one of {', '.join(FORMATS)}")
        form = None
    elif form is not None and kind not in (None, "string"):
        report("format", f"applies only to the type string, not to {kind}")
        form = None
    spec = InputSpec(
        name,
        "string" if form is not None else kind,
        required,
        "default" in data,
        from_json(data.get("default")),
        title=_text(title) or _text(data.get("label")),
        description=_text(data.get("description")),
        format=form,
        new_keys=tuple(key for key in V2_KEYS if key in data),
    )
    if data.get("choices") is not None:
        spec = replace(spec, choices=_choices(spec, from_json(data["choices"]), report))
    if spec.default is not None and not _fits(spec, spec.default):
        report("default", f"must be of type {spec.type}")
    elif spec.default is not None and (mismatch := describe_mismatch(spec, spec.default)):
        report("default", mismatch)
    return spec


def _text(value: Any) -> str:
    """Return the value if it is a string, else "". `label` and `description` may have any type."""
    return value if type(value) is str else ""


def _choices(spec: InputSpec, given: Value, report: Callable[[str, str], None]) -> tuple[Value, ...]:
    if spec.type in ("boolean", "object", "bytes"):
        report("choices", f"apply only to strings, numbers and arrays of them, not to the type {spec.type}")
        return ()
    if type(given) is not list or not 0 < len(given) <= choices_max:
        report("choices", f"must be an array of 1 to {choices_max} strings or numbers")
        return ()
    accepted: dict[Value, None] = {}
    for index, choice in enumerate(given):
        if type(choice) not in (str, float, int):
            mismatch = "must be a string or a number"
        elif type(choice) is str and len(choice) > title_chars_max:
            mismatch = f"must have at most {title_chars_max} characters"
        elif choice in accepted:
            mismatch = "is a duplicate"
        else:
            mismatch = "" if spec.type == "array" else describe_mismatch(spec, choice)
        if mismatch:
            report(f"choices[{index}]", mismatch)
        else:
            accepted[choice] = None
    return tuple(accepted)


def describe_mismatch(spec: InputSpec, value: Value) -> str:
    """Return why a value does not match its declaration, or "" if it does.

    The message ("must be …") is meant to follow the field's name. It never contains the value, which may be
    confidential.
    """
    if spec.types is not None:
        found = spec.types.mismatch(spec.types.inputs[spec.name], value)
        return (
            "" if found is None else f"at {spec.name}{found.path} {found.text}" if found.path else found.text
        )
    if not _fits(spec, value):
        return f"must be of type {spec.type}, not {kind_of(value)}"
    if spec.format == "date" and not _is_date(value):
        return "must be a date such as 2026-01-31"
    if spec.format == "datetime" and not is_date_time(value):
        return "must be a date and time with its offset, such as 2026-01-31T12:00:00+01:00"
    if not spec.choices:
        return ""
    allowed = frozenset(spec.choices)
    chosen = value if spec.type == "array" else [value]
    if all(type(each) in (str, float, int) and each in allowed for each in chosen):
        return ""
    named = ", ".join(map(json_form, spec.choices[:_CHOICES_SHOWN_MAX]))
    more = ", …" if len(spec.choices) > _CHOICES_SHOWN_MAX else ""
    return f"{'must hold only' if spec.type == 'array' else 'must be one of'} {named}{more}"


def in_declared_format(spec: InputSpec, value: Value) -> Value:
    """Return an input without the zone name that the Python client adds to a `datetime`."""
    return without_zone_name(value) if spec.format == "datetime" and type(value) is str else value


def _is_date(text: str) -> bool:
    return len(text) == len("2026-01-31") and is_date_time(f"{text}T00:00:00Z")


def _fits(spec: InputSpec, value: Value) -> bool:
    kinds = TYPES[spec.type] if spec.type is not None else ()
    return not kinds or (isinstance(value, kinds) and (type(value) is not bool or bool in kinds))


def kind_of(value: Value) -> str:
    """Return the name of a value's type, as a declaration spells it."""
    return next((name for name in TYPES if name != "any" and _fits(InputSpec("", name), value)), "null")


def convert_for_language_version(language_version: int, inputs: dict[str, Value]) -> dict[str, Value]:
    """Convert inputs to the value model of a language version.

    Version 1 has only float64 numbers, and represents bytes as objects. Raises `InputsInvalid` for a number outside the
    float64 range.
    """
    if language_version == 2:
        return inputs
    try:
        return {name: with_floats(value) for name, value in inputs.items()}
    except OverflowError:
        text = (
            "a number is too big for language version 1, which calculates with float64; send it as a string"
        )
        raise InputsInvalid([ValidationIssue("inputs", text)]) from None


def _restores_zones(definition: Definition) -> bool:
    return any(
        is_code_step(step, definition.language_version) and function_version(step) > 1
        for step in definition.steps
    )


def bind_inputs(
    definition: Definition,
    given: Mapping[str, Value] | None,
    unread: Collection[str] = (),
    *,
    is_stored: bool = False,
) -> dict[str, Value]:
    """Validate the inputs of an execution, and fill in defaults for the missing ones.

    An undeclared input is allowed unless it resembles an omitted one. Inputs that an execution already has
    (`is_stored`) are exempt from that rule. For the inputs in `unread`, only the type is known and checked. Raises
    `InputsInvalid` with every problem.
    """
    bound = convert_for_language_version(definition.language_version, dict(given) if given else {})
    problems: list[ValidationIssue] = []
    if not is_stored and definition.inputs and not bound.keys() <= definition.inputs.keys():
        problems = misspelled_inputs(definition.inputs, bound)
    for spec in definition.inputs.values():
        if spec.name in bound:
            value = bound[spec.name]
            if spec.types is not None or (_fits(spec, value) and (not spec.new_keys or spec.name in unread)):
                continue
            if value is None and spec.has_default and spec.default is None:
                continue  # Workers receive a null default as an explicit value.
            declared = in_declared_format(spec, value)
            if mismatch := describe_mismatch(spec, declared):
                problems.append(ValidationIssue(f"inputs.{spec.name}", f"input {spec.name!r} {mismatch}"))
            elif declared is not value and not _restores_zones(definition):
                bound[spec.name] = declared
        elif spec.has_default:
            bound[spec.name] = spec.default
        elif spec.required and all(each.path != f"inputs.{spec.name}" for each in problems):
            problems.append(ValidationIssue(f"inputs.{spec.name}", f"input {spec.name!r} is required"))
    if definition.types is not None and not (is_stored and (unread or "batch" in bound)):
        steps = _STORED_STEPS_MAX if is_stored else steps_max
        known = {each.path for each in problems}
        problems += [
            each for each in type_problems(definition.types, bound, steps, unread) if each.path not in known
        ]
    if problems:
        raise InputsInvalid(problems)
    return bound


def type_problems(
    types: DeclaredTypes,
    inputs: dict[str, Value],
    steps: int,
    unread: Collection[str] = (),
    rounded: Collection[float] = (),
) -> list[ValidationIssue]:
    """Return why inputs do not have the types that their function declares. See `bind_inputs` for `unread`."""
    named = [name for name in types.inputs if name in inputs]
    found = {
        name + mismatch.path: mismatch.text
        for name in named
        if (
            mismatch := types.mismatch(types.inputs[name], inputs[name], max(steps // len(named), 1), rounded)
        )
        and (name not in unread or (mismatch.expected and not mismatch.path))
    }
    # A test run or a fork can bring a whole batch.
    is_item = not found and not unread and "batch" not in inputs
    if (
        is_item
        and types.start is not None
        and (mismatch := types.mismatch(types.start, inputs, steps, rounded))
    ):
        found[mismatch.path.removeprefix(".")] = mismatch.text
    return [
        ValidationIssue(f"inputs.{path}", f"input {path!r} {text}")
        if path
        else ValidationIssue("inputs", f"the object of the inputs {text}")
        for path, text in found.items()
    ]
