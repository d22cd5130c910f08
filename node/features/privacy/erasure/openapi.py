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
        "description": "A data class. A dry run instead returns how many entries would lose their data of this class "
        "immediately.",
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
                        _array(TEXT),
                        "The nodes that left during the erasure before their disks were scrubbed.",
                    ),
                    "restored": _described(
                        _FLAG,
                        "Whether the cluster was restored during the erasure. If so, the counts may be too low.",
                    ),
                }
            ),
            "seal": object_of({"head": {"type": "object"}, "signature": TEXT, "certificate": TEXT}),
        }
    ),
}
