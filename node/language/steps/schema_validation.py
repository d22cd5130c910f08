"""JSON Schema validation that produces the same results as gojsonschema 1.2.0.

The `jsonschema` library provides the checks of lengths, limits and multiples, and is given exact numbers. This module
traverses the document itself, because the traversal shows in the results: the order of errors, stopping at a type
mismatch, and which `anyOf` or `oneOf` alternative is reported as the closest (the highest score).

`schema_compiler.py` describes the supported drafts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from typing import Any, Final

from jsonschema import Draft7Validator, FormatChecker
from msgspec import Struct

from node.language.steps.base import Step, StepFailed
from node.language.steps.json_text import decode_numbers
from node.language.steps.schema_compiler import (
    CompiledSchema,
    SchemaInvalid,
    canonical_json_text,
    compile_pattern,
    compile_schema,
    to_fraction,
)
from node.language.steps.schema_formats import FORMATS, FORMATS_V2
from node.language.values import JsonNumber, MapSlice, Value, json_form, text_form

depth_max: Final = 100  # schema nesting during validation; stops endless self-references


def validate_step_input(step: Step, inputs: Sequence[Value], language_version: int) -> Value:
    """Validate the first input, and return the step's result. `level` (language version) selects the date formats."""
    formats = FORMATS if language_version == 1 else FORMATS_V2
    assert step.data is not None
    if not inputs or inputs[0] is None:
        raise StepFailed("no input provided for validation")
    try:
        document = decode_numbers(json_form(inputs[0]))
    except ValueError as error:
        raise StepFailed(f"failed to serialize input: {error}") from None
    try:
        errors = validate(document, compile_schema(step.data["schema"]), formats)
    except SchemaInvalid as error:
        raise StepFailed(f"schema validation failed: {error}", retryable=False) from None
    if not errors:
        return {"valid": True, "data": inputs[0]}
    if step.data["strict"]:
        raise StepFailed(f"validation failed: {len(errors)} errors found", retryable=False)
    return {"valid": False, "data": inputs[0], "errors": MapSlice(errors)}


def validate(
    document: Value, schema: CompiledSchema, formats: FormatChecker = FORMATS
) -> list[dict[str, Value]]:
    """Return a document's errors in gojsonschema's order, with properties sorted by name.

    The document's numbers must be `json.Number`.
    """
    outcome = _Outcome()
    _validate(schema, document, outcome, _Location("(root)", None, 0, formats))
    return outcome.errors


@dataclass(slots=True)
class _Outcome:
    """The errors so far, and a score that is used only to choose the closest alternative."""

    errors: list[dict[str, Value]] = field(default_factory=list)
    score: int = 0

    def add(self, kind: str, location: _Location, value: Value, description: str) -> None:
        self.errors.append(
            {"field": location.field(), "type": kind, "description": description, "value": value}
        )
        self.score -= 2

    def merge(self, other: _Outcome) -> None:
        self.errors += other.errors
        self.score += other.score


class _Location(Struct, frozen=True):
    """The current position in the document, with the schema nesting depth and the format checker."""

    name: str
    parent: _Location | None
    depth: int
    formats: FormatChecker

    def child(self, name: str) -> _Location:
        return _Location(name, self, self.depth, self.formats)

    def deeper(self) -> _Location:
        if self.depth >= depth_max:
            raise SchemaInvalid(
                f"more than {depth_max} schemas within each other; does the schema refer to itself?"
            )
        return _Location(self.name, self.parent, self.depth + 1, self.formats)

    def field(self) -> str:
        """Return the dotted path below the root, or the root's name for the root itself."""
        names: list[str] = []
        location: _Location | None = self
        while location is not None and location.parent is not None:
            names.append(location.name)
            location = location.parent
        return ".".join(reversed(names)) or self.name


def _sub_outcome(schema: CompiledSchema, value: Value, location: _Location) -> _Outcome:
    outcome = _Outcome()
    _validate(schema, value, outcome, location)
    return outcome


def _validate(schema: CompiledSchema, value: Value, outcome: _Outcome, location: _Location) -> None:
    location = location.deeper()
    if schema.always is not None:
        if not schema.always:
            outcome.add("false", location, value, "False always fails validation")
        return
    if schema.ref is not None:
        _validate(schema.ref, value, outcome, location)
        return
    given = _json_type(value)
    if schema.types and given not in schema.types and not (given == "integer" and "number" in schema.types):
        expected = schema.types[0] if len(schema.types) == 1 else f"[{','.join(schema.types)}]"
        outcome.add("invalid_type", location, value, f"Invalid type. Expected: {expected}, given: {given}")
        return
    _validate_combinations(schema, value, outcome, location)
    if given == "array":
        _validate_array(schema, value, outcome, location)
    elif given == "object":
        _validate_object(schema, value, outcome, location)
    elif given in ("integer", "number"):
        _validate_number(schema, value, outcome, location)
    _validate_values(schema, value, outcome, location)
    if given == "string":
        _validate_text(schema, value, outcome, location)
    elif given == "object":
        for name, property_schema in schema.properties.items():
            if name in value:
                _validate(property_schema, value[name], outcome, location.child(name))
    outcome.score += 1


def _json_type(value: Value) -> str:
    if type(value) is JsonNumber:
        return "integer" if to_fraction(value).denominator == 1 else "number"
    return _JSON_TYPES[type(value)]


_JSON_TYPES = {str: "string", bool: "boolean", type(None): "null", list: "array", dict: "object"}


def _validate_combinations(
    schema: CompiledSchema, value: Value, outcome: _Outcome, location: _Location
) -> None:
    if schema.any_of:
        outcomes = _until_valid(_sub_outcome(option, value, location) for option in schema.any_of)
        if outcomes[-1].errors:
            outcome.add("number_any_of", location, value, "Must validate at least one schema (anyOf)")
            outcome.merge(_closest(outcomes))
    if schema.one_of:
        outcomes = [_sub_outcome(option, value, location) for option in schema.one_of]
        valid = sum(not option.errors for option in outcomes)
        if valid != 1:
            outcome.add("number_one_of", location, value, "Must validate one and only one schema (oneOf)")
            if valid == 0:
                outcome.merge(_closest(outcomes))
    if schema.all_of:
        outcomes = [_sub_outcome(part, value, location) for part in schema.all_of]
        for part in outcomes:
            outcome.merge(part)
        if any(part.errors for part in outcomes):
            outcome.add("number_all_of", location, value, "Must validate all the schemas (allOf)")
    if schema.not_ is not None and not _sub_outcome(schema.not_, value, location).errors:
        outcome.add("number_not", location, value, "Must not validate the schema (not)")
    if schema.dependencies and type(value) is dict:
        _validate_dependencies(schema, value, outcome, location)
    if schema.if_ is not None:
        condition_met = not _sub_outcome(schema.if_, value, location).errors
        branch = schema.then if condition_met else schema.else_
        if branch is not None:
            result = _sub_outcome(branch, value, location)
            if result.errors and condition_met:
                outcome.add("condition_then", location, value, 'Must validate "then" as "if" was valid')
            elif result.errors:
                outcome.add("condition_else", location, value, 'Must validate "else" as "if" was not valid')
            if result.errors:
                outcome.merge(result)
    outcome.score += 1


def _until_valid(outcomes: Iterable[_Outcome]) -> list[_Outcome]:
    seen: list[_Outcome] = []
    for outcome in outcomes:
        seen.append(outcome)
        if not outcome.errors:
            break
    return seen


def _closest(outcomes: list[_Outcome]) -> _Outcome:
    return max(outcomes, key=lambda outcome: outcome.score)  # the first one wins a tie


def _validate_dependencies(
    schema: CompiledSchema, value: dict[str, Value], outcome: _Outcome, location: _Location
) -> None:
    for name in sorted(value):
        dependency = schema.dependencies.get(name)
        if isinstance(dependency, CompiledSchema):
            _validate(dependency, value, outcome, location)
            continue
        for needed in dependency or ():
            if needed not in value:
                outcome.add("missing_dependency", location, value, f"Has a dependency on {needed}")


def _validate_values(schema: CompiledSchema, value: Value, outcome: _Outcome, location: _Location) -> None:
    if schema.const is not None and canonical_json_text(value) != schema.const:
        outcome.add("const", location, value, f"{location.field()} does not match: {schema.const}")
    if schema.enum and canonical_json_text(value) not in schema.enum:
        allowed = ", ".join(schema.enum)
        outcome.add("enum", location, value, f"{location.field()} must be one of the following: {allowed}")
    outcome.score += 1


def _validate_array(
    schema: CompiledSchema, value: list[Value], outcome: _Outcome, location: _Location
) -> None:
    for index, item_schema in enumerate(_item_schemas(schema, value, outcome, location)):
        if item_schema is not None:
            outcome.merge(_sub_outcome(item_schema, value[index], location.child(str(index))))
    _check_limit(schema, "minItems", value, value, outcome, location)
    _check_limit(schema, "maxItems", value, value, outcome, location)
    if schema.unique_items:
        _validate_unique(value, outcome, location)
    if schema.contains is not None:
        outcomes = _until_valid(
            _sub_outcome(schema.contains, item, location.child(str(index)))
            for index, item in enumerate(value)
        )
        if not outcomes or outcomes[-1].errors:
            outcome.add("contains", location, value, "At least one of the items must match")
            if outcomes:
                outcome.merge(_closest(outcomes))
    outcome.score += 1


def _item_schemas(
    schema: CompiledSchema, value: list[Value], outcome: _Outcome, location: _Location
) -> list[CompiledSchema | None]:
    """Return the schemas that apply to the array's elements, by position."""
    if isinstance(schema.items, CompiledSchema):
        return [schema.items] * len(value)
    if not schema.items:
        return []
    rest = len(value) - len(schema.items)
    if rest > 0 and isinstance(schema.additional_items, CompiledSchema):
        return [*schema.items, *[schema.additional_items] * rest]
    if rest > 0 and schema.additional_items is False:
        outcome.add("array_no_additional_items", location, value, "No additional items allowed on array")
    return list(schema.items[: len(value)])


def _validate_unique(value: list[Value], outcome: _Outcome, location: _Location) -> None:
    seen: dict[str, int] = {}
    for index, item in enumerate(value):
        text = canonical_json_text(item)
        if text in seen:
            outcome.add("unique", location, value, f"array items[{seen[text]},{index}] must be unique")
        seen[text] = index


def _validate_object(
    schema: CompiledSchema, value: dict[str, Value], outcome: _Outcome, location: _Location
) -> None:
    _check_limit(schema, "minProperties", value, value, outcome, location)
    _check_limit(schema, "maxProperties", value, value, outcome, location)
    for name in schema.required:
        if name in value:
            outcome.score += 1
        else:
            outcome.add("required", location, value, f"{name} is required")
    additional = schema.additional_properties
    for name in sorted(value) if schema.pattern_properties or additional not in (None, True) else ():
        matched = _validate_pattern_properties(schema, name, value[name], outcome, location)
        if matched or name in schema.properties:
            continue
        if additional is False:
            outcome.add(
                "additional_property_not_allowed",
                location,
                value[name],
                f"Additional property {name} is not allowed",
            )
        elif isinstance(additional, CompiledSchema):
            outcome.merge(_sub_outcome(additional, value[name], location.child(name)))
    if schema.property_names is not None:
        for name in sorted(value):
            result = _sub_outcome(schema.property_names, name, location)
            if result.errors:
                outcome.add(
                    "invalid_property_name", location, value, f'Property name of "{name}" does not match'
                )
                outcome.merge(result)
    outcome.score += 1


def _validate_pattern_properties(
    schema: CompiledSchema, name: str, value: Value, outcome: _Outcome, location: _Location
) -> bool:
    matched = False
    for pattern, pattern_schema in schema.pattern_properties.values():
        if pattern.search(name):
            matched = True
            outcome.merge(_sub_outcome(pattern_schema, value, location.child(name)))
    outcome.score += matched
    return matched


def _validate_number(
    schema: CompiledSchema, value: JsonNumber, outcome: _Outcome, location: _Location
) -> None:
    if schema.limits:
        number = to_fraction(value)
        for keyword in ("multipleOf", "maximum", "exclusiveMaximum", "minimum", "exclusiveMinimum"):
            _check_limit(schema, keyword, number, value, outcome, location)
    outcome.score += 1


def _validate_text(schema: CompiledSchema, value: str, outcome: _Outcome, location: _Location) -> None:
    _check_limit(schema, "minLength", value, value, outcome, location)
    _check_limit(schema, "maxLength", value, value, outcome, location)
    if schema.pattern is not None and not compile_pattern(schema.pattern).search(value):
        outcome.add("pattern", location, value, f"Does not match pattern '{schema.pattern}'")
    if schema.format is not None and not location.formats.conforms(value, schema.format):
        outcome.add("format", location, value, f"Does not match format '{schema.format}'")
    outcome.score += 1


# --- limit keywords: checked by the library, with gojsonschema's messages -----------------------------------

_LIMITS: Final = {
    "minItems": ("array_min_items", "Array must have at least {} items"),
    "maxItems": ("array_max_items", "Array must have at most {} items"),
    "minProperties": ("array_min_properties", "Must have at least {} properties"),
    "maxProperties": ("array_max_properties", "Must have at most {} properties"),
    "multipleOf": ("multiple_of", "Must be a multiple of {}"),
    "maximum": ("number_lte", "Must be less than or equal to {}"),
    "exclusiveMaximum": ("number_lt", "Must be less than {}"),
    "minimum": ("number_gte", "Must be greater than or equal to {}"),
    "exclusiveMinimum": ("number_gt", "Must be greater than {}"),
    "minLength": ("string_gte", "String length must be greater than or equal to {}"),
    "maxLength": ("string_lte", "String length must be less than or equal to {}"),
}
_LIBRARY: Final = Draft7Validator(True)
_KEYWORDS: Final[dict[str, Callable[..., Any]]] = dict(Draft7Validator.VALIDATORS)


def _check_limit(
    schema: CompiledSchema,
    keyword: str,
    measured: Value | Fraction,
    value: Value,
    outcome: _Outcome,
    location: _Location,
) -> None:
    limit = schema.limits.get(keyword)
    if limit is None or not any(_KEYWORDS[keyword](_LIBRARY, limit, measured, {})):
        return
    kind, text = _LIMITS[keyword]
    shown = text_form(float(limit)) if isinstance(limit, Fraction) else str(limit)
    outcome.add(kind, location, value, text.format(shown))
