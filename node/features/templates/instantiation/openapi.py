"""The response types of the routes in `api.py`, and the schemas of responses that contain JSON from a subprocess."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Struct

from node.api.openapi.schema import ANY, COUNT, COUNT_OR_NULL, TEXT, TEXT_OR_NULL, Json, object_of, ref
from node.features.editor.test_runs.sample_runs.cluster_run import VERDICT_FIELDS
from node.json_fields import Count, Doc, NullIfEmpty, OmitIfNone, schema_name


@schema_name("TemplateEdition")
class TemplateEdition(Struct, frozen=True):
    """One version of a template."""

    version: str
    hash: str


class OriginView(Struct, frozen=True, kw_only=True):
    """The template and parameter values that a workflow was created from."""

    catalogue: str
    name: str
    version: str
    hash: str
    answers: OmitIfNone[object] = None


@schema_name("MadeWorkflow")
class MadeWorkflow(Struct, frozen=True):
    """A workflow's origin, and the current state of its template."""

    id: str
    version: Count
    origin: OriginView
    state: Literal["current", "newer", "withdrawn", "gone"]
    newest: Annotated[TemplateEdition | None, Doc("What the catalogue has; null: it is gone.")]
    withdrawn: Annotated[NullIfEmpty[str], Doc("Why.")]


class MadeWorkflowPage(Struct, frozen=True):
    """One page of the workflows that were created from templates."""

    items: Annotated[list[MadeWorkflow], Doc("Without answers.")]
    cursor: str | None


def _array(items: Json, description: str) -> Json:
    return {"type": "array", "items": items, "description": description}


def _or_null(schema: Json, description: str) -> Json:
    return {"anyOf": [schema, {"type": "null"}], "description": description}


_BOOLEAN: Final[Json] = {"type": "boolean"}
_WORKFLOW_FIELDS: Final[dict[str, Json]] = {
    "id": TEXT,
    "workflow": {"description": "What is, or would be, registered."},
    "needs": {"description": "As a template has them, with the answers."},
    "lacks": _array(ref("TemplateLack"), "The needs that are not met."),
    "unanswered": _array(TEXT, "Required parameters without an answer."),
    "registered": _or_null(ref("Workflow"), "Null: nothing was."),
}

INSTANTIATION_SCHEMAS: Final[dict[str, Json]] = {
    "TemplateTrial": object_of({**VERDICT_FIELDS, "sample": TEXT}),
    "TemplateLack": object_of(
        {
            "kind": {"enum": ["connection", "package", "secret", "python", "workflow"]},
            "name": TEXT,
            "why": TEXT,
            "type": {**TEXT, "description": "Of a connection."},
        }
    ),
    "TemplateUse": object_of(
        {
            **_WORKFLOW_FIELDS,
            "schedule": {"description": "What starts it, for `putSchedule`; null: nothing is suggested."},
            "existing_version": {**COUNT_OR_NULL, "description": "Of a workflow that had this id before."},
        }
    ),
    "TemplateChange": object_of(
        {
            "kind": {"enum": ["added", "removed", "changed"]},
            "of": {"enum": ["workflow", "step", "edge"]},
            "name": TEXT,
            "field": TEXT,
            "before": ANY,
            "after": ANY,
        },
        optional=("before", "after"),
    ),
    "TemplateUpdate": object_of(
        {
            **_WORKFLOW_FIELDS,
            "version": {**COUNT, "description": "Of the workflow, before."},
            "before": {"description": "The workflow as it stood."},
            "from": ref("TemplateEdition"),
            "to": ref("TemplateEdition"),
            "is_current": {**_BOOLEAN, "description": "There is nothing to be done."},
            "template_changes": _array(ref("TemplateChange"), "From the template then to that of now."),
            "own_changes": _array(ref("TemplateChange"), "From the template then to the workflow."),
            "conflicts": _array(
                object_of(
                    {"key": TEXT, "why": TEXT, "mine": ANY, "template": ANY, "chosen": TEXT_OR_NULL},
                    optional=("mine", "template"),
                ),
                "`choices` go by their keys.",
            ),
            "added": _array(ANY, "New parameters."),
            "vanished": _array(TEXT, "Parameters that have gone; their answers count as own changes."),
            "schedule": {"description": "What the template suggests, if that has changed; else null."},
            "samples": _array(
                object_of({"name": TEXT, "passed": _BOOLEAN, "why": TEXT}),
                "None while a conflict or a parameter is open.",
            ),
        }
    ),
}
