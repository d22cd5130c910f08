"""OpenAPI schemas for the responses of the routes in `api.py`.

They are written by hand, because the leader sends these responses as dicts, which other nodes pass on unchanged.
"""

from __future__ import annotations

from typing import Final

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, TIME, TIME_OR_NULL, Json, object_of, ref
from node.features.privacy.erasure.views import STATUSES

_FLAG: Final[Json] = {"type": "boolean"}


def _array(items: Json) -> Json:
    return {"type": "array", "items": items}


def _described(schema: Json, description: str) -> Json:
    return {**schema, "description": description}


_WAITS: Final = _array(
    object_of(
        {
            "kind": {"enum": ["holds", "executions", "shared", "scrub", "voters", "disk", "away"]},
            "text": _described(TEXT, "For people, after the words `waits for`."),
            "names": _described(_array(TEXT), "Of holds, or of nodes."),
            "until": TIME_OR_NULL,
        }
    )
)

SCHEMAS: Final[dict[str, Json]] = {
    "DataClass": object_of(
        {
            "name": TEXT,
            "about": TEXT,
            "keep_s": _described({"type": ["number", "null"]}, "Null: as long as the history."),
            "needs_reason": _FLAG,
            "built_in": _FLAG,
            "may_read": _described(_FLAG, "The caller may see its values."),
        }
    ),
    "DataClasses": object_of(
        {"items": _array(ref("DataClass")), "history_keep_s": {"type": ["number", "null"]}}
    ),
    "DataClassOrLoss": {
        "description": "Of a dry run: how many would lose the class at once.",
        "anyOf": [ref("DataClass"), object_of({"goes": object_of({"executions": COUNT, "values": COUNT})})],
    },
    "Hold": object_of(
        {
            "name": TEXT,
            "kind": {"enum": ["subject", "workflow", "execution"]},
            "workflow": TEXT_OR_NULL,
            "execution": TEXT_OR_NULL,
            "why": TEXT,
            "by": TEXT,
            "at": TIME,
        }
    ),
    "HoldPage": object_of({"items": _array(ref("Hold")), "cursor": TEXT_OR_NULL}),
    "ErasureCounts": object_of(
        {
            "executions": COUNT,
            "items": _described(
                COUNT, "Of loops; those of one execution about the same people count as one."
            ),
            "values": _described(COUNT, "Kept values."),
            "shared": _described(COUNT, "Of all these: about other people too."),
            "classes": _array(TEXT),
            "hosts": _described(_array(TEXT), "That marked values were sent to."),
            "more_hosts": _FLAG,
        }
    ),
    "ErasurePreview": object_of(
        {
            "found": ref("ErasureCounts"),
            "live": _described(COUNT, "Executions that it would wait for."),
            "held": _described(COUNT, "Executions and kept values that would stay for now."),
            "holds": _array(TEXT),
            "shared": _described(
                _array(
                    object_of({"execution": TEXT_OR_NULL, "workflow_id": TEXT_OR_NULL, "key": TEXT_OR_NULL})
                ),
                "The first hundred of what is about other people too.",
            ),
            "fingerprint": _described(TEXT, "Stands for the subject in a call that waits for an agreement."),
        }
    ),
    "Erasure": object_of(
        {
            "id": TEXT,
            "status": {"enum": list(STATUSES)},
            "why": TEXT,
            "by": TEXT,
            "now": _FLAG,
            "shared": _FLAG,
            "asked_at": TIME,
            "erased_at": _described(TIME_OR_NULL, "Since when nothing of it opens."),
            "ended_at": TIME_OR_NULL,
            "erased": ref("ErasureCounts"),
            "terminated": COUNT,
            "waits_for": _WAITS,
            "overdue": _FLAG,
            "may_withdraw": _FLAG,
            "receipt": _described({"anyOf": [ref("ErasureReceipt"), {"type": "null"}]}, "Not in lists."),
        },
        optional=("receipt",),
    ),
    "ErasurePage": object_of({"items": _array(ref("Erasure")), "cursor": TEXT_OR_NULL}),
    "ErasureReceipt": object_of(
        {
            "receipt": object_of(
                {
                    "id": TEXT,
                    "tenant": TEXT,
                    "by": TEXT,
                    "asked_at": TIME,
                    "erased_at": TIME,
                    "done_at": TIME,
                    "erased": ref("ErasureCounts"),
                    "terminated": COUNT,
                    "voters": _array(object_of({"id": TEXT, "scrubbed_at": TIME})),
                    "removed": _described(
                        _array(TEXT), "Nodes that left meanwhile with their disks unscrubbed."
                    ),
                    "restored": _described(
                        _FLAG, "The cluster was restored meanwhile: the counts may be too low."
                    ),
                }
            ),
            "seal": object_of({"head": {"type": "object"}, "signature": TEXT, "certificate": TEXT}),
        }
    ),
    "Scrub": object_of(
        {"number": COUNT, "begun_at": TIME_OR_NULL, "next_at": TIME_OR_NULL, "waits_for": _WAITS}
    ),
}
