"""Routes that classify a workflow's data without editing its file (/v1/data/marks), and show its data flow."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import CREATE_PROBLEMS
from node.api.requests.bodies import ShortText
from node.api.requests.workflow_names import VERSION_QUERY, workflow_reference_of
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import AnyReply, Reply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.coordinator.state.tables import encode
from node.errors import Problem, TooLarge
from node.features.privacy.classification.queries import (
    ClassificationView,
    DeleteClassificationMutation,
    GetClassification,
    GetDataFlow,
    PutClassificationMutation,
)
from node.features.privacy.classification.reencryption import ReencryptionReport, ReencryptionRun
from node.features.privacy.classification.views import DataFlowView
from node.language.classification.propagation import validate_classification
from node.language.definition import LoadError
from node.language.messages import WorkflowClassification
from node.schema.json_fields import from_fields, schema_name
from node.values.classified_format import DataClasses

TAG: Final = "data classification"
TAG_ABOUT: Final = (
    "Data classification: which values of a workflow are personal data (PII), and where they flow"
)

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

    `cursor` comes from the previous response. With `dry_run`, executions are only counted. The request stops with the
    code `consent_required` at an execution that is past a retention period, unless `erase_expired` is set.
    """

    cursor: Annotated[str, Meta(pattern=r"^[0-9]{1,18}(-[0-9]{1,18})?$(?!\n)")] | None = None
    dry_run: bool = False
    erase_expired: bool = False


@schema_name("Marks")
class StoredClassification(Struct, frozen=True):
    """The stored data classification of a workflow, with warnings about it."""

    workflow: str
    subjects: tuple[str, ...]
    inputs: dict[str, DataClasses]
    steps: dict[str, DataClasses]
    warnings: list[str]


@Route("GET /v1/data/marks/{workflow}", "getMarks", Permission.DATA, problems=(400, 404, 503))
async def get_classification(call: Call) -> StoredClassification:
    """Get the stored data classification of a workflow, with the classes that its versions inherit."""
    call.query()
    return _response(call, await call.call_leader(GetClassification(call.caller.tenant, _workflow(call))))


async def _classification_before(call: Call) -> object:
    view = await call.call_leader(GetClassification(call.caller.tenant, _workflow(call)))
    return {name: getattr(view.marks, name) for name in MarksBody.__struct_fields__}


@Route(
    "PUT /v1/data/marks/{workflow}",
    "putMarks",
    Permission.DATA,
    body=MarksBody,
    problems=CREATE_PROBLEMS,
    row="marks workflow",
    before=_classification_before,
)
async def put_classification(call: Call) -> StoredClassification:
    """Set or replace the stored data classification of a workflow. It applies to new executions."""
    workflow, fields = _workflow(call), await call.read(MarksBody)
    if (size := len(encode(fields))) > marks_bytes_max:
        raise TooLarge(
            f"the classification is too large ({size} bytes; limit: marks_bytes_max={marks_bytes_max}); use "
            "`*` to select all inputs"
        )
    try:
        marks = validate_classification(fields.subjects, fields.inputs, fields.steps)
    except LoadError as error:
        problems = [Problem(each.path, each.message) for each in error.problems]
        raise ApiError("invalid_value", error.text, problems=problems) from None
    if marks == WorkflowClassification():
        raise invalid_value(
            "subjects",
            "nothing is classified: specify `subjects`, `inputs` or `steps`, or delete the classification",
        )
    await call.node.vault.ready_class_key(call.caller.tenant)
    return _response(
        call, await call.call_leader(PutClassificationMutation(call.caller.tenant, workflow, marks))
    )


@Route(
    "DELETE /v1/data/marks/{workflow}",
    "deleteMarks",
    Permission.DATA,
    problems=(400, 404, 409, 429, 503, 507),
    row="marks workflow",
    before=_classification_before,
)
async def delete_classification(call: Call) -> None:
    """Delete the stored and inherited data classification of a workflow. Encrypted data stays encrypted."""
    await call.call_leader(DeleteClassificationMutation(call.caller.tenant, _workflow(call)))


@Route(
    "GET /v1/workflows/{id}/data",
    "getWorkflowData",
    Permission.WORKFLOWS,
    {200: DataFlowView},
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
    body=ResealBody,
    body_optional=True,
    problems=(*CREATE_PROBLEMS, 404),
    row="marks workflow",
    is_audited=True,
)
async def reencrypt_executions(call: Call) -> ReencryptionReport:
    """Re-encrypt ended executions with the current classification. Repeat while the response has a `cursor`.

    Each request works for a few seconds.
    """
    workflow, fields = _workflow(call), await call.read(ResealBody)
    key = await call.node.vault.ready_class_key(call.caller.tenant)
    run = ReencryptionRun(call, workflow, key, is_dry=fields.dry_run, may_erase=fields.erase_expired)
    return await run.run(fields.cursor)


def _workflow(call: Call) -> str:
    workflow = call.parameters["workflow"]
    if not 0 < len(workflow) <= 200:
        raise invalid_value("workflow", "a workflow ID must have 1 to 200 characters")
    return workflow


def _response(call: Call, view: ClassificationView) -> StoredClassification:
    return from_fields(StoredClassification, view.marks, workflow=_workflow(call), warnings=view.warnings)
