"""Routes that classify a workflow's data without editing its file (/v1/data/marks), and show its data flow."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta, Struct

from node.api.openapi.schema import COUNT, CREATE_PROBLEMS, TEXT, TEXT_OR_NULL, Json, object_of, ref
from node.api.requests.bodies import ShortText
from node.api.requests.workflow_names import VERSION_QUERY, workflow_reference_of
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.server import Call
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.coordinator.interface.tables import encode
from node.errors import Conflict, Problem, TooLarge
from node.feature_levels import CLASSIFICATION_LEVEL
from node.features.privacy.classification.queries import (
    ClassificationView,
    DeleteClassificationMutation,
    GetClassification,
    GetDataFlow,
    PutClassificationMutation,
)
from node.features.privacy.classification.reencryption import ReencryptionRun
from node.language.classification.propagation import validate_classification
from node.language.definition import LoadError
from node.language.messages import WorkflowClassification

TAG: Final = "marks"
TAG_ABOUT: Final = "Which values of a workflow are about people, and where they go"

marks_bytes_max: Final = 16 * 1024
"""The maximum size of one workflow's stored classification."""
_ClassesByName = Annotated[dict[ShortText, str | list[str]], Meta(max_length=200)]


class MarksBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The data classification of a workflow, for `PUT /v1/data/marks/{workflow}`.

    `subjects` are expressions over `context` or `inputs` that identify the data subjects of an execution. `inputs` maps
    input names (`*` for all) to one or more data classes, and `steps` does the same for step ids.
    """

    subjects: tuple[str, ...] = ()
    inputs: _ClassesByName = {}
    steps: _ClassesByName = {}


class ResealBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Options for `POST /v1/data/marks/{workflow}/reseal`.

    `cursor` comes from the previous response. With `dry_run`, executions are only counted.
    """

    cursor: Annotated[str, Meta(pattern=r"^[0-9]{1,18}(-[0-9]{1,18})?$(?!\n)")] | None = None
    dry_run: bool = False


@Route("GET /v1/data/marks/{workflow}", "getMarks", Permission.DATA, {200: "Marks"}, problems=(400, 404, 503))
async def get_classification(call: Call) -> AnyReply:
    """Get the stored data classification of a workflow."""
    call.query()
    return _reply(call, await call.call_leader(GetClassification(call.caller.tenant, _workflow(call))))


async def _classification_before(call: Call) -> object:
    return _classification_json(
        (await call.call_leader(GetClassification(call.caller.tenant, _workflow(call)))).marks
    )


@Route(
    "PUT /v1/data/marks/{workflow}",
    "putMarks",
    Permission.DATA,
    {200: "Marks"},
    body=MarksBody,
    problems=CREATE_PROBLEMS,
    row="marks workflow",
    before=_classification_before,
)
async def put_classification(call: Call) -> AnyReply:
    """Set or replace the stored data classification of a workflow. It applies to new executions."""
    workflow, fields = _workflow(call), await call.read(MarksBody)
    if (size := len(encode(fields))) > marks_bytes_max:
        raise TooLarge(
            f"the marks have {size} bytes (limit: marks_bytes_max={marks_bytes_max}); `*` names all inputs"
        )
    try:
        marks = validate_classification(fields.subjects, fields.inputs, fields.steps)
    except LoadError as error:
        problems = [Problem(each.path, each.message) for each in error.problems]
        raise ApiError("invalid_value", error.text, problems=problems) from None
    if marks == WorkflowClassification():
        raise invalid_value(
            "subjects", "nothing is marked: give `subjects`, `inputs` or `steps`, or remove the marks"
        )
    await _class_key(call)
    return _reply(
        call, await call.call_leader(PutClassificationMutation(call.caller.tenant, workflow, marks))
    )


@Route(
    "DELETE /v1/data/marks/{workflow}",
    "deleteMarks",
    Permission.DATA,
    {204: None},
    problems=(400, 404, 409, 429, 503, 507),
    row="marks workflow",
    before=_classification_before,
)
async def delete_classification(call: Call) -> AnyReply:
    """Delete the stored data classification of a workflow. Encrypted data stays encrypted."""
    await call.call_leader(DeleteClassificationMutation(call.caller.tenant, _workflow(call)))
    return Reply(b"", status=204, content_type="")


@Route(
    "GET /v1/workflows/{id}/data",
    "getWorkflowData",
    Permission.WORKFLOWS,
    {200: "Way"},
    parameters=(VERSION_QUERY,),
    problems=(400, 404, 409, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def get_data_flow(call: Call) -> AnyReply:
    """Show how each data class flows through a workflow and its sub-workflows, including stored classifications."""
    id, pin = workflow_reference_of(call)
    await call.check(Permission.WORKFLOWS, PolicyResource("Workflow", id))
    data_flow = await call.call_leader(GetDataFlow(call.caller.tenant, id, pin))
    return Reply(data_flow + b"\n")


@Route(
    "POST /v1/data/marks/{workflow}/reseal",
    "resealExecutions",
    Permission.DATA,
    {200: "Resealed"},
    body=ResealBody,
    body_optional=True,
    problems=(*CREATE_PROBLEMS, 404),
    row="marks workflow",
    is_audited=True,
)
async def reencrypt_executions(call: Call) -> AnyReply:
    """Re-encrypt ended executions with the current classification. Repeat while the response has a `cursor`.

    Each request works for a few seconds.
    """
    workflow, fields = _workflow(call), await call.read(ResealBody)
    tally = await ReencryptionRun(call, workflow, await _class_key(call), is_dry=fields.dry_run).run(
        fields.cursor
    )
    return Reply(as_json(msgspec.to_builtins(tally)))


async def _class_key(call: Call) -> bytes:
    """Return the tenant's class key. Raises Conflict below feature level 8, where nodes cannot read its row."""
    if call.node.level() < CLASSIFICATION_LEVEL:
        raise Conflict(
            f"marks need feature level {CLASSIFICATION_LEVEL} of the cluster: "
            "upgrade the nodes that `status` names first"
        )
    return await call.node.vault.ready_class_key(call.caller.tenant)


def _workflow(call: Call) -> str:
    workflow = call.parameters["workflow"]
    if not 0 < len(workflow) <= 200:
        raise invalid_value("workflow", "the id of a workflow has 1 to 200 characters")
    return workflow


def _classification_json(marks: WorkflowClassification) -> dict[str, Any]:
    return {"subjects": marks.subjects, "inputs": marks.inputs, "steps": marks.steps}


def _reply(call: Call, view: ClassificationView) -> Reply:
    return Reply(
        as_json({"workflow": _workflow(call), **_classification_json(view.marks), "warnings": view.warnings})
    )


_TEXTS: Final[Json] = {"type": "array", "items": TEXT}
_BY_NAME: Final[Json] = {"type": "object", "additionalProperties": _TEXTS}

SCHEMAS: Final[dict[str, Json]] = {
    "Marks": object_of(
        {"workflow": TEXT, "subjects": _TEXTS, "inputs": _BY_NAME, "steps": _BY_NAME, "warnings": _TEXTS}
    ),
    "Resealed": object_of(
        {
            "sealed": COUNT,
            "unchanged": {**COUNT, "description": "They had today's marks."},
            "past_time": {
                **COUNT,
                "description": "Of the sealed ones: a class has had its time, or is erased.",
            },
            "without_subject": {
                **COUNT,
                "description": "Of the sealed ones: a subject could not be computed.",
            },
            "without_subject_ids": _TEXTS,
            "later": {**COUNT, "description": "They, or those that started them, have not ended."},
            "later_ids": _TEXTS,
            "failed": COUNT,
            "failures": {"type": "object", "additionalProperties": TEXT, "description": "Why, by execution."},
            "payloads_staying": {**COUNT, "description": "Old big values that others need."},
            "cursor": TEXT_OR_NULL,
        }
    ),
    "WayStep": object_of(
        {
            "id": TEXT,
            "type": TEXT,
            "classes": {**_TEXTS, "description": "Of its result."},
            "seen": {**_TEXTS, "description": "Of all that it gets to see."},
            "brings": {**_TEXTS, "description": "Its own, and those that its sub-workflow gives back."},
            "lets_go": {"type": "boolean"},
            "subjects": {**_TEXTS, "description": "Of the items of a loop."},
        }
    ),
    "WayExit": object_of(
        {
            "step": TEXT,
            "kind": {"enum": ["http", "client", "python", "sub_workflow", "cache"]},
            "to": {**TEXT, "description": "A host, named client, Python step or workflow; or `computed`."},
            "classes": _TEXTS,
        }
    ),
    "Way": object_of(
        {
            "workflow": TEXT,
            "version": {"type": "integer", "minimum": 1},
            "classes": {**_TEXTS, "description": "With those of its sub-workflows."},
            "subjects": _TEXTS,
            "inputs": {**_BY_NAME, "description": "Classes by input; `*`: of every input."},
            "steps": {"type": "array", "items": ref("WayStep")},
            "state": {**_TEXTS, "description": "Classes of the shared state."},
            "exits": {"type": "array", "items": ref("WayExit")},
            "hosts": {
                **_BY_NAME,
                "description": "Classes by host that is written out, in sub-workflows too.",
            },
            "sub_workflows": {
                "type": "object",
                "additionalProperties": {"anyOf": [ref("Way"), {"type": "null"}]},
                "description": "By step. Null: computed, not registered, hidden from the caller, or recursive.",
            },
            "warnings": _TEXTS,
        }
    ),
}
