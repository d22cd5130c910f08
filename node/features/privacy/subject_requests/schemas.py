"""The JSON Schema of the data.json in an export, which is written as a stream."""

from __future__ import annotations

from typing import Final

from node.api.openapi.schema import (
    COUNT,
    SECONDS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
)
from node.api.openapi.type_schemas import SchemaBuilder
from node.features.privacy.subject_requests.execution_values import PLACES
from node.features.privacy.subject_requests.responses import PersonItem, PersonTotals

FORMAT: Final = "thaiyyal-export/1"


def _list(items: Json) -> Json:
    return {"type": "array", "items": items}


def _described(schema: Json, description: str) -> Json:
    return schema | {"description": description}


_PLACE: Final = {
    "place": {"enum": list(PLACES)},
    "name": _described(TEXT, "The name of the input, step, signal, tag or key."),
}


_VALUE: Final = object_of(
    {
        **_PLACE,
        "path": _described(_list(COUNT), "The value's position in the enclosing loops."),
        "at": TIME,
        "value": {
            "description": 'Any JSON value. {"$file": PATH, "holds": "file" | "text" | "json"} refers to a file or a '
            "large value, which is at PATH in the archive."
        },
    },
    optional=("at",),
)
_ENTRY: Final = object_of(
    {
        **SchemaBuilder().inline(PersonItem)["properties"],
        "status": TEXT_OR_NULL,
        "finished_at": TIME_OR_NULL,
        "values": _list(_VALUE),
        "left_out": _described(
            _list(object_of({**_PLACE, "count": COUNT})),
            "The omitted values, which are also about other people. The parts that are only about this "
            "person are in `values`.",
        ),
    }
)
_HEAD: Final = {
    "format": {"const": FORMAT},
    "made_at": TIME,
    "counts": object_of(dict.fromkeys(("values", "files", "left_out", "records"), COUNT)),
}
_PERSON: Final = {
    "subject": TEXT,
    "workflow_id": _described(TEXT_OR_NULL, "The workflow that the export is limited to."),
    "entries": _list(_ENTRY | {"additionalProperties": False}),
    "totals": SchemaBuilder().inline(PersonTotals),
    "history_keep_s": _described(SECONDS, "How long an execution is retained after it ends."),
    "classes": _list(object_of({"name": TEXT, "about": TEXT, "keep_s": {"type": ["number", "null"]}})),
}
_RECORD: Final = object_of(
    {
        "number": COUNT,
        "at": _described(COUNT, "Milliseconds since 1970."),
        "tenant": TEXT,
        "who": TEXT,
        "action": TEXT,
    }
)
_LOGIN: Final = {
    "login": TEXT,
    "omitted_partitions": _described(
        _list(TEXT), "The partitions whose records are missing, because they must stay in other regions."
    ),
    "records": _list(_RECORD),
}
EXPORT: Final[Json] = {
    "$schema": "https://json-schema.org/draft/2020-12/schema",
    "title": "The data of a person, or the audit records of a login",
    "oneOf": [object_of(_HEAD | each) | {"additionalProperties": False} for each in (_PERSON, _LOGIN)],
}
