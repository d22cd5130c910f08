"""Builds the JSON Schema (2020-12) for both language versions from the tables that the loaders use.

The schema gives editors and generators the field names, types, defaults and choices. The loaders remain authoritative.
They also match version 1 keys case-insensitively, infer types, compile expressions and check the graph, which a schema
cannot do.

These keywords on the fields of a step's data support forms:
- `x-takes`: `expression`, `template` (a value that may contain `{{ }}`) or `plain`.
- `x-choices`: the values that work, for a field that also loads with other values.
- `x-rare`: the field is rarely needed.
- `x-file`: the field takes a file.
- `x-input`: an incoming edge, if there is one, fills the field.
- `x-code`: the remote system runs the value as code. The field is `plain`.
- `x-connection`: the field names a connection of this type, and is `plain`.
- `x-open`, on the data of a Python step: whether the function may read fields of any name.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from functools import cache
from typing import Any, Final

from node.language import inputs
from node.language.catalogue import structure
from node.language.catalogue.entry import FieldDoc
from node.language.catalogue.steps import ENTRIES, field_doc_of
from node.language.classification.declarations import CLASS_NAME, NONE, subject_expressions_max
from node.language.loading.loader import edges_max, steps_max
from node.language.messages import BUILT_IN_CLASSES
from node.language.policies.schema import policy_schema, workflow_policy_schema
from node.language.steps.base import Field, StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.facts import FACT_NAME, fact_chars_max, facts_max
from node.language.v2.loader import ID_LENGTH_MAX
from node.language.v2.shapes import COLUMN_TYPES, VERSION_MAX, VERSION_TEXT, DataField, StepShape
from node.language.v2.step_types import SHAPES
from thaiyyal.contract.type_hints import has_flag

SCHEMA_ID: Final = "https://thaiyyal.dev/schema/workflow.json"

Json = dict[str, Any]

_TEXT: Final[Json] = {"type": "string"}
_NULL: Final[Json] = {"type": "null"}
_NUMBER: Final[Json] = {"type": "number"}
_CASE: Final[Json] = {
    "type": "object",
    "properties": {
        "when": {
            "type": ["string", "null"],
            "description": "The condition that selects this case.",
            "examples": ["input > 100"],
            "x-takes": "expression",
        },
        "output_path": {
            "type": ["string", "null"],
            "description": "The name of the case's port.",
            "x-takes": "plain",
        },
        "is_default": {
            "type": ["boolean", "null"],
            "description": "If true, this case is taken when no other case matches. It needs no condition.",
            "x-takes": "plain",
        },
    },
}
_CONTEXT_VALUE: Final[Json] = {
    "type": "object",
    "properties": {
        "name": {
            **_TEXT,
            "description": "The name of the value. Expressions read it as `context.NAME`.",
            "x-takes": "plain",
        },
        "value": {"description": "The value to set."},
        "type": {
            "type": ["string", "null"],
            "description": "The type to convert the value to.",
            "x-choices": ["string", "number", "boolean", "time_string", "epoch_second", "epoch_ms", "null"],
        },
    },
}

_KINDS: Final[Mapping[str, Json]] = {
    "text": _TEXT,
    "address": _TEXT,
    "number": _NUMBER,
    "integer": {"type": "integer"},
    "version": {
        "type": ["string", "integer"],
        "minimum": 1,
        "maximum": VERSION_MAX,
        "pattern": f"^(?:{VERSION_TEXT.pattern})$",
    },
    "boolean": {"type": "boolean"},
    "any": {},
    "array": {"type": "array"},
    "object": {"type": "object"},
    "texts": {"type": "array", "items": _TEXT},
    "expression": {"type": "string", "maxLength": 10_000, "contentMediaType": "text/x-thaiyyal-expression"},
    "duration": {"type": ["string", "number"], "minimum": 0, "examples": ["1h30m", 0.5]},
    "cases": {"type": "array", "items": _CASE, "minItems": 1},
    "context_values": {"type": "array", "items": {**_CONTEXT_VALUE, "required": ["name"]}},
    "column_types": {"type": "object", "additionalProperties": {"enum": [*COLUMN_TYPES]}},
    "lines": {"type": "array", "items": {"type": "integer", "not": {"const": 0}}},
    "time": {"type": ["string", "number"], "examples": ["2026-01-31T12:00:00Z", 1769860800]},
}
"""The schemas of the version 2 field kinds in node/language/v2/shapes.py."""

_V1_KINDS: Final[Mapping[str, Json]] = {
    "string": _TEXT,
    "number": _NUMBER,
    "integer": {"type": "integer"},
    "int64": {"type": "integer"},
    "bool": {"type": "boolean"},
    "any": {},
    "any_number": {},
    "duration": _TEXT,
    "string_list": {"type": "array", "items": {"type": ["string", "null"]}},
    "cases": {"type": "array", "items": {"anyOf": [_CASE, {"type": "null"}]}},
    "context_values": {"type": "array", "items": {"anyOf": [_CONTEXT_VALUE, {"type": "null"}]}},
}

_TEMPLATE: Final[Json] = {"$ref": "#/$defs/template"}
_FORM_KEYWORDS: Final = ("description", "default", "x-choices", "x-file", "x-input")


@cache
def workflow_schema() -> Json:
    """Return the JSON Schema of a workflow. The result is cached, so do not modify it."""
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$id": SCHEMA_ID,
        "title": "Thaiyyal workflow",
        "type": ["object", "null"],
        "if": {"type": "object", "properties": {"language": {"const": 2}}, "required": ["language"]},
        "then": _v2(),
        "else": _v1(),
        "$defs": {
            "policy": policy_schema(),
            "workflow_policy": workflow_policy_schema(),
            "inputs": _inputs(),
            "template": {
                "type": "string",
                "pattern": r"\{\{",
                "description": (
                    "A template. {{ expression }} alone yields the expression's value; inside other text, it is "
                    "inserted as a string."
                ),
            },
            **{f"level1.{name}": _v1_data(kind) for name, kind in V1_STEP_TYPES.items()},
            **{f"level2.{name}": _v2_data(name, shape) for name, shape in SHAPES.items()},
        },
    }


def with_custom_types(schema: Json, custom_types: Mapping[str, Mapping[str, Any]]) -> Json:
    """Return the schema extended with Python step types, given in the format of `GET /v1/step-types`.

    The fields of a package's step type are enforced. Those of a module's step type are only suggested, because they
    never prevent a workflow from running.
    """
    if not custom_types:
        return schema
    defined = dict(schema["$defs"])
    for name, kind in custom_types.items():
        data = {**kind["schema"], "description": kind["does"]}
        if "package" in kind:
            data["patternProperties"] = {"^(_|label$)": {}}
        plain = {field: {**each, "x-takes": "plain"} for field, each in data["properties"].items()}
        defined[f"level1.{name}"] = {**data, "properties": plain}
        defined[f"level2.{name}"] = _with_templates(data)
    task = defined["level2.task"] = deepcopy(defined["level2.task"])
    task["properties"]["step"]["x-choices"] = list(custom_types)
    levels = {"then": _v2(), "else": _v1()}
    for level, part in zip(("level2", "level1"), levels.values(), strict=True):
        part["properties"]["nodes"]["items"]["allOf"] += [
            _by_type(level, name, otherwise=_NULL if "package" in kind else {"type": ["object", "null"]})
            for name, kind in custom_types.items()
        ]
    return {**schema, **levels, "$defs": defined}


def _with_templates(whole: Json) -> Json:
    """Return an object or array schema that also allows a template for each part that is not fixed."""
    parts = {
        key: _or_template(whole[key])
        for key in ("items", "additionalProperties")
        if isinstance(whole.get(key), dict)
    }
    if "properties" in whole:
        parts["properties"] = {name: _or_template(field) for name, field in whole["properties"].items()}
    return whole | parts


def _or_template(field: Json) -> Json:
    if "x-connection" in field or has_flag(field, "x-code"):
        return {**_with_templates(field), "x-takes": "plain"}
    own = {key: value for key, value in field.items() if key not in _FORM_KEYWORDS}
    return {
        **({"anyOf": [_with_templates(own), _TEMPLATE]} if own else {}),
        **{key: field[key] for key in _FORM_KEYWORDS if key in field},
        "x-takes": "template",
    }


def _with_descriptions(record: Json, texts: Mapping[str, str]) -> Json:
    """Add a description to each field of an object schema."""
    fields = {name: {**field, "description": texts[name]} for name, field in record["properties"].items()}
    return {**record, "properties": fields}


def _nullable(schema: Json) -> Json:
    kind = schema.get("type")
    if kind is None:
        return schema
    return {**schema, "type": [*([kind] if isinstance(kind, str) else kind), "null"]}


# --- Language version 1 -------------------------------------------------------------------------------------


def _v1() -> Json:
    """Return the lenient version 1 schema. As in Go, any field may be missing or null, and unknown keys are
    ignored.
    """
    node: Json = {
        "type": ["object", "null"],
        "properties": {
            "id": {"type": ["string", "null"]},
            "type": {"type": ["string", "null"], "examples": sorted(V1_STEP_TYPES)},
            "data": {"type": ["object", "null"], "properties": {"label": {"type": ["string", "null"]}}},
            "policy": {"anyOf": [{"$ref": "#/$defs/policy"}, {"type": "null"}]},
        },
        "allOf": [_by_type("level1", name, otherwise=_NULL) for name in V1_STEP_TYPES],
    }
    edge: Json = {
        "type": ["object", "null"],
        "properties": {
            key: {"type": ["string", "null"]}
            for key in ("id", "source", "target", "sourceHandle", "condition", "targetHandle")
        },
    }
    payload = {
        "properties": {
            "language": {"enum": [1, None]},
            "packages": _or_editor_data({"type": "object", "additionalProperties": _TEXT}),
            "workflow_id": {"type": ["string", "null"]},
            "nodes": {
                "type": ["array", "null"],
                "items": _with_descriptions(node, structure.STEP),
                "maxItems": steps_max,
            },
            "edges": {
                "type": ["array", "null"],
                "items": _with_descriptions(edge, structure.EDGE),
                "maxItems": edges_max,
            },
        }
    }
    return _with_descriptions(payload, structure.WORKFLOW)


def _by_type(level: str, name: str, *, otherwise: Json | None) -> Json:
    data: Json = {"$ref": f"#/$defs/{level}.{name}"}
    then: Json = {"properties": {"data": {"anyOf": [data, otherwise]} if otherwise else data}}
    return {"if": {"properties": {"type": {"const": name}}, "required": ["type"]}, "then": then}


def _v1_data(step_type: StepType) -> Json:
    schema: Json = {
        "type": "object",
        "description": ENTRIES[step_type.name].for_version(1).does,
        "properties": {field.name: _v1_field(step_type.name, field) for field in step_type.fields},
    }
    required = [field.name for field in step_type.fields if field.required]
    return {**schema, "required": required} if required else schema


def _v1_field(name: str, field: Field) -> Json:
    schema = _V1_KINDS[field.kind]
    takes = "expression" if field.name in ("expression", "condition") else "plain"
    return (schema if field.required else _nullable(schema)) | field_doc_of(name, field.name, 1).keywords(
        takes
    )


# --- Language version 2 -------------------------------------------------------------------------------------


def _v2() -> Json:
    """Return the strict version 2 schema, which rejects unknown fields in a step's data."""
    node: Json = {
        "type": "object",
        "properties": {
            "id": {"type": "string", "minLength": 1, "maxLength": ID_LENGTH_MAX},
            "type": {
                "type": ["string", "null"],
                "examples": sorted(SHAPES),
            },
            "data": {"type": ["object", "null"]},
            "policy": {"anyOf": [{"$ref": "#/$defs/policy"}, {"type": "null"}]},
            "class": _or_editor_data(_classes()),
            "subject": _or_editor_data(_subjects("item.email")),
        },
        "required": ["id"],
        "allOf": [
            _by_type("level2", name, otherwise=None if _has_required(shape) else _NULL)
            for name, shape in SHAPES.items()
        ],
    }
    edge: Json = {
        "type": "object",
        "properties": {
            "source": _TEXT,
            "target": _TEXT,
            "sourceHandle": {"type": ["string", "null"]},
            "condition": {"type": ["string", "null"], "deprecated": True},
        },
        "required": ["source", "target"],
    }
    payload = {
        "properties": {
            "policy": workflow_policy_schema(),
            "language": {"const": 2},
            "packages": _or_editor_data({"type": "object", "additionalProperties": _TEXT}),
            "subject": _or_editor_data(_subjects("inputs.email")),
            "facts": _or_editor_data(_facts()),
            "workflow_id": {"type": ["string", "null"]},
            "inputs": {"anyOf": [{"$ref": "#/$defs/inputs"}, {"type": "null"}]},
            "nodes": {
                "type": ["array", "null"],
                "items": _with_descriptions(node, structure.STEP),
                "maxItems": steps_max,
            },
            "edges": {
                "type": ["array", "null"],
                "items": _with_descriptions(edge, structure.EDGE),
                "maxItems": edges_max,
            },
        }
    }
    return _with_descriptions(payload, structure.WORKFLOW)


def _classes() -> Json:
    name = {"type": "string", "pattern": f"^{CLASS_NAME.pattern}$", "examples": [*BUILT_IN_CLASSES, NONE]}
    return {**name, "type": ["string", "array", "null"], "items": name, "minItems": 1}


def _subjects(example: str) -> Json:
    one = {**_KINDS["expression"], "examples": [example]}
    return {**one, "type": ["string", "array", "null"], "items": one, "maxItems": subject_expressions_max}


def _facts() -> Json:
    one = {**_KINDS["expression"], "maxLength": fact_chars_max, "examples": ["inputs.amount"]}
    return {
        "type": "object",
        "maxProperties": facts_max,
        "propertyNames": {"pattern": f"^{FACT_NAME.pattern}$"},
        "additionalProperties": one,
    }


def _or_editor_data(schema: Json) -> Json:
    """Suggest a schema without enforcing it, because the key may hold editor data
    (node/language/classification/declarations.py).
    """
    return {"anyOf": [schema, {}]}


def _has_required(shape: StepShape) -> bool:
    return bool(shape.one_of) or any(field.required for field in shape.fields)


def _v2_data(name: str, shape: StepShape) -> Json:
    fields = {field.name: field for field in shape.fields}
    schema: Json = {
        "type": "object",
        "description": ENTRIES[name].does,
        "properties": {
            **{key: _v2_field(fields[key], note) for key, note in ENTRIES[name].fields.items()},
            "label": {"description": "A display name. It does not affect execution."},
        },
        "patternProperties": {"^_": {"description": "Used only by editors."}},
        "additionalProperties": False,
    }
    if name == "for_each":
        note = FieldDoc(structure.STEP["subject"], rare=True)
        schema["properties"]["subject"] = _subjects("item.email") | note.keywords("expression")
    required = [field.name for field in shape.fields if field.required]
    if required:
        schema["required"] = required
    if shape.one_of:
        schema["anyOf"] = [{"required": [one]} for one in shape.one_of]
    return schema


def _v2_field(field: DataField, note: FieldDoc) -> Json:
    schema = dict(_KINDS[field.kind])
    if note.parts:
        schema["properties"] = {
            name: _v2_field(DataField(name, kind), part) for name, kind, part in note.parts
        }
    if field.choices:
        schema["enum"] = [*field.choices] if field.required else [*field.choices, None]
    if field.least is not None:
        schema["minimum"] = field.least
    if field.most is not None:
        schema["maximum"] = field.most
    if not field.required:
        schema = _nullable(schema)
    if not field.fixed and field.kind not in ("expression", "cases", "context_values", "any"):
        schema = {"anyOf": [schema, _TEMPLATE]}
    is_plain = field.fixed or field.kind == "cases"
    takes = "expression" if field.kind == "expression" else "plain" if is_plain else "template"
    return schema | (note._replace(choices=()) if field.choices else note).keywords(takes)


# --- Both language versions ---------------------------------------------------------------------------------


def _inputs() -> Json:
    return {
        "type": "object",
        "maxProperties": inputs.inputs_max,
        "additionalProperties": field_schema(),
    }


def field_schema() -> Json:
    """Return the JSON Schema of one input declaration."""
    short: Json = {"maxLength": inputs.title_chars_max}
    declared = {
        "type": "object",
        "properties": {
            "type": {"enum": [*inputs.TYPES, None]},
            "required": {"type": "boolean"},
            "default": {},
            "title": {"type": ["string", "null"], **short},
            "description": {},
            "label": {},
            "choices": {
                "type": ["array", "null"],
                "items": {"type": ["string", "number"], **short},
                "minItems": 1,
                "maxItems": inputs.choices_max,
                "uniqueItems": True,
            },
            "format": {"enum": [*inputs.FORMATS, None]},
            "class": _classes(),
        },
        "additionalProperties": False,
    }
    return _with_descriptions(declared, structure.DECLARED_FIELD)
