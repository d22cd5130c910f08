"""The OpenAPI schemas that `responses.py` does not declare: a named union, and the stored, signed receipt."""

from __future__ import annotations

from typing import Final

from node.api.openapi.schema import COUNT, TEXT, TIME, Json, object_of, ref
from node.api.openapi.type_schemas import SchemaBuilder
from node.features.privacy.erasure.responses import RetentionPreview

_FLAG: Final[Json] = {"type": "boolean"}


def _array(items: Json) -> Json:
    return {"type": "array", "items": items}


def _described(schema: Json, description: str) -> Json:
    return {**schema, "description": description}


SCHEMAS: Final[dict[str, Json]] = {
    "DataClassOrLoss": {
        "description": "Of a dry run: how many would lose the class at once.",
        "anyOf": [ref("DataClass"), SchemaBuilder().schema(RetentionPreview)],
    },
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
}
