"""The OpenAPI response schemas of the test run routes."""

from __future__ import annotations

from typing import Final

from node.api.openapi.schema import ANY, COUNT_OR_NULL, TEXT, TEXT_OR_NULL, Json, object_of
from node.features.editor.test_runs.sample_runs.cluster_run import VERDICT_FIELDS

_FLAG: Final[Json] = {"type": "boolean"}
_STEPS: Final[Json] = {"type": "array", "items": TEXT}
_CUT: Final[Json] = {**_FLAG, "description": "Parts of long values are left out."}

SCHEMAS: Final[dict[str, Json]] = {
    "SampleVerdict": object_of(VERDICT_FIELDS),
    "Sight": object_of(
        {
            "names": {"type": "object", "description": "Those of expressions that have a value."},
            "from": {**_STEPS, "description": "The steps whose results are the inputs."},
            "missing": {**_STEPS, "description": "Steps before it that have no value."},
            "cut": _CUT,
        }
    ),
    "Evaluation": object_of(
        {
            "value": ANY,
            "cut": _CUT,
            "error": object_of(
                {
                    "message": TEXT,
                    "position": {**COUNT_OR_NULL, "description": "In the text, in code points from 0."},
                    "missing": {**_FLAG, "description": "A value is lacking; the text may be right."},
                }
            ),
        },
        optional=("value", "cut", "error"),
    ),
    "Trial": object_of(
        {
            "id": TEXT,
            "step": {**TEXT_OR_NULL, "description": "Null: the whole workflow."},
            "status": TEXT,
            "results": {"type": "object", "description": "Of the step, and of others that ran."},
            "given": {**_STEPS, "description": "Steps that gave a pinned or known value, and did not run."},
            "error": {"type": ["object", "null"], "description": "As that of an execution."},
            "took": {
                "type": "object",
                "additionalProperties": {"type": "number"},
                "description": "Milliseconds, by step.",
            },
        }
    ),
}
