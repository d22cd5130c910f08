"""JSON Schemas for the responses of the routes, and for the data.json of an export."""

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
    ref,
)
from node.features.privacy.subject_requests.execution_values import PLACES
from node.features.privacy.subject_requests.reader import COUNTS

FORMAT: Final = "thaiyyal-export/1"


def _list(items: Json) -> Json:
    return {"type": "array", "items": items}


def _described(schema: Json, description: str) -> Json:
    return schema | {"description": description}


_FLAG: Final[Json] = {"type": "boolean"}
_TIMES: Final[Json] = {"type": "object", "additionalProperties": TIME}
_PLACE: Final = {
    "place": {"enum": list(PLACES)},
    "name": _described(TEXT, "Of the input, step, signal, tag or key."),
}
_TOTALS: Final = object_of(
    {
        **{name: _described(COUNT, text) for name, text in COUNTS.items()},
        "since": TIME_OR_NULL,
        "workflows": _list(object_of({"workflow_id": TEXT, "executions": COUNT})),
        "classes": _list(TEXT),
        "hosts": _described(_list(TEXT), "That marked values were sent to."),
    }
)
_LOCATION_IDENTITY: Final = {
    "kind": {"enum": ["execution", "kept_value", "call"]},
    "id": _described(TEXT, "Of the execution or the call, or the key."),
    "workflow_id": TEXT,
}
_LOCATION: Final = {
    **_LOCATION_IDENTITY,
    "presence": {"enum": ["live", "ended", "in_backups"]},
    "since": _described(TIME_OR_NULL, "Its start; of what is in backups only, its end."),
    "classes": _list(TEXT),
    "kept_until": _described(_TIMES, "By class, where its time runs."),
    "erased": _described(_TIMES, "By class."),
    "hosts": _list(TEXT),
    "dead_letters": COUNT,
    "shared": _described(_FLAG, COUNTS["shared"]),
    "barred": _described(_FLAG, COUNTS["barred"]),
}
_FINDING: Final = {
    "workflow_id": TEXT,
    **_PLACE,
    "text": _described(TEXT, "The place, for people."),
    "count": _described(COUNT, "Executions, or kept values."),
    "examples": _described(_list(TEXT), "Ids or keys of some."),
}
_SCAN_COUNTS: Final = {
    "executions": _described(COUNT, "That were looked at."),
    "kept_values": COUNT,
    "hidden": _described(COUNT, "Executions that rules hide from the caller."),
}

SCHEMAS: Final[dict[str, Json]] = {
    "PersonTotals": _TOTALS,
    "PersonItem": object_of(_LOCATION),
    "PersonFound": object_of(
        {
            "totals": ref("PersonTotals"),
            "fingerprint": _described(
                TEXT, "What those who agree to an export or erasure see in place of the name."
            ),
            "items": _list(ref("PersonItem")),
            "cursor": TEXT_OR_NULL,
        },
        optional=("totals", "fingerprint"),
    ),
    "PersonSearched": object_of(
        {"places": _list(object_of(_FINDING)), **_SCAN_COUNTS, "cursor": TEXT_OR_NULL}
    ),
    "DataChecked": object_of(
        {
            "places": _list(object_of({**_FINDING, "kind": TEXT, "class": TEXT, "what_to_do": TEXT})),
            **_SCAN_COUNTS,
            "complete": _described(_FLAG, "False: it met its bounds before the end of the sample."),
        }
    ),
    "PersonReads": object_of(
        {
            "reads": _list(
                object_of(
                    {
                        "at": TIME,
                        "who": TEXT,
                        **_LOCATION_IDENTITY,
                        "classes": _list(TEXT),
                        "why": TEXT,
                        "request": TEXT,
                    }
                )
            ),
            "hidden": _SCAN_COUNTS["hidden"],
            "cut": _described(COUNT, "Executions with more reads than are told; the audit log has all."),
            "cursor": TEXT_OR_NULL,
        }
    ),
}

_VALUE: Final = object_of(
    {
        **_PLACE,
        "path": _described(_list(COUNT), "Its place in the loops around it."),
        "at": TIME,
        "value": {
            "description": 'Any JSON. {"$file": PATH, "holds": "file" | "text" | "json"} stands for a file or a '
            "big value, which is at PATH in the archive."
        },
    },
    optional=("at",),
)
_ENTRY: Final = object_of(
    {
        **_LOCATION,
        "status": TEXT_OR_NULL,
        "finished_at": TIME_OR_NULL,
        "values": _list(_VALUE),
        "left_out": _described(
            _list(object_of({**_PLACE, "count": COUNT})),
            "Values that are also about other people; the person's own parts of them are among `values`.",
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
    "workflow_id": _described(TEXT_OR_NULL, "The export is limited to this one."),
    "entries": _list(_ENTRY | {"additionalProperties": False}),
    "totals": _TOTALS,
    "history_keep_s": _described(SECONDS, "So long an execution is kept after its end."),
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
EXPORT: Final[Json] = {
    "$schema": "https://json-schema.org/draft/2020-12/schema",
    "title": "The data of a person, or the audit records of a login",
    "oneOf": [
        object_of(_HEAD | each) | {"additionalProperties": False}
        for each in (_PERSON, {"login": TEXT, "records": _list(_RECORD)})
    ],
}
