"""Routes for the labels, releases and rollbacks under `/v1/workflows/{id}`."""

from __future__ import annotations

import re
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Raw, Struct

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.requests.bodies import ReasonText, WorkflowObject
from node.api.requests.idempotency import call_fingerprint
from node.api.requests.query_parameters import BooleanFlag
from node.api.requests.workflow_names import LabelName, VersionOrLabel, workflow_id_of
from node.api.responses.problems import invalid_query, invalid_value
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import Permission
from node.coordinator.engine import Compatibility
from node.features.workflows.releases import queries as q
from node.features.workflows.releases.canary_options import (
    ByKey,
    CanaryInterval,
    CanarySampleMin,
    CanaryShares,
    parse_canary_options,
)
from node.features.workflows.releases.responses import (
    WorkflowLabels,
    WorkflowUse,
    labels_response,
    use_response,
)
from node.schema.json_fields import Doc
from thaiyyal.api.workflows.names import LABEL_PATTERN, LABEL_RULE, LIVE

TAG: Final = "versions and canary releases"
TAG_ABOUT: Final = "Control which version of a workflow starts: labels, canary releases and rollbacks"

_READ_PROBLEMS: Final = (400, 404, 409, 503)
PreconditionNumber = Annotated[int, Meta(ge=0, le=1 << 53)]


class _MoveBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    reason: ReasonText = ""
    if_version: Annotated[
        PreconditionNumber | None,
        Meta(
            description="Apply only if the label points to this version (during a canary release, the new "
            "version). 0 means that the label is not set."
        ),
    ] = None


class LabelBody(_MoveBody, frozen=True):
    """The version for a label. With `force`, the label moves even if that breaks callers."""

    version: VersionOrLabel
    force: bool = False


class ReleaseBody(_MoveBody, frozen=True):
    """The settings of a release.

    `steps` lists increasing percentages of the starts; 100 follows the last. Each stage lasts at least `every_s`
    seconds, and until `min` executions of the version have been evaluated. `by_key` names an input, such as
    `inputs.customer`, whose value decides which version a start gets. `force` releases even if that breaks callers.
    """

    version: VersionOrLabel
    label: LabelName = LIVE
    steps: CanaryShares = ()
    every_s: CanaryInterval = 900.0
    min: CanarySampleMin = 30
    by_key: ByKey | None = None
    force: bool = False


class SteerBody(_MoveBody, frozen=True):
    """Options for pausing or advancing a release. With `if_move`, it advances only if the label has no move with a
    higher `number`.
    """

    if_move: PreconditionNumber | None = None


class RollbackBody(_MoveBody, frozen=True):
    """The label to roll back, which is `live` by default."""

    label: LabelName = LIVE


class CompatibilityBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The definitions to compare. Give either `workflow` (a definition) or `version`. It is checked as a replacement
    for `against`, which is `live` by default.
    """

    workflow: WorkflowObject = msgspec.field(default_factory=Raw)
    version: VersionOrLabel | None = None
    against: VersionOrLabel | None = None


@Route(
    "GET /v1/workflows/{id}/labels",
    "getWorkflowLabels",
    Permission.WORKFLOWS,
    problems=_READ_PROBLEMS,
    resource="Workflow id",
    is_region_local=True,
)
async def get_labels(call: Call) -> WorkflowLabels:
    """Get a workflow's labels, the history of their moves, and its canary release."""
    return labels_response(await call.call_leader(q.GetLabels(workflow_id_of(call))))


@Route(
    "PUT /v1/workflows/{id}/labels/{label}",
    "putWorkflowLabel",
    Permission.WRITE,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def put_label(call: Call, body: LabelBody) -> WorkflowLabels:
    """Point a custom label to a version."""
    request = _move_request(call, _custom_label(call), body)
    mutation = q.SetLabelMutation(request, body.version, body.force, call_fingerprint(call, body))
    return labels_response(await call.call_leader(mutation))


@Route(
    "DELETE /v1/workflows/{id}/labels/{label}",
    "deleteWorkflowLabel",
    Permission.WRITE,
    problems=(400, 404, 409, 429, 503, 507),
    resource=CHECKED_ON_LOOKUP,
)
async def delete_label(
    call: Call,
    *,
    force: Annotated[BooleanFlag, Doc("Delete the label even if workflows or schedules use it.")] = False,
    if_version: Annotated[
        int | None, Meta(ge=1), Doc("Delete the label only if it points to this version.")
    ] = None,
    reason: Annotated[str, Doc("The reason to record in the label's history.")] = "",
) -> WorkflowLabels:
    """Delete a custom label."""
    if len(reason) > 1000:
        raise invalid_query("reason", "must have at most 1000 characters")
    body = _MoveBody(reason=reason, if_version=if_version)
    request = _move_request(call, _custom_label(call), body)
    mutation = q.SetLabelMutation(request, 0, force, call_fingerprint(call, body))
    return labels_response(await call.call_leader(mutation))


@Route(
    "POST /v1/workflows/{id}/release",
    "releaseWorkflow",
    Permission.WRITE,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def release(call: Call, body: ReleaseBody) -> WorkflowLabels:
    """Move `live` to a version, at once or as a canary release that rolls back if the version is worse."""
    request = _move_request(call, body.label, body)
    terms = parse_canary_options(body.steps, body.every_s, body.min, body.by_key)
    mutation = q.StartReleaseMutation(request, body.version, terms, body.force, call_fingerprint(call, body))
    return labels_response(await call.call_leader(mutation))


@Route(
    "POST /v1/workflows/{id}/release/hold",
    "holdRelease",
    Permission.OPERATE,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def hold(call: Call, body: SteerBody) -> WorkflowLabels:
    """Pause a canary release at its current share. It can still roll back automatically."""
    return await _steer(call, body, hold=True)


@Route(
    "POST /v1/workflows/{id}/release/go-on",
    "goOnWithRelease",
    Permission.WRITE,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def advance_release(call: Call, body: SteerBody) -> WorkflowLabels:
    """Resume a paused canary release, or advance a running one to its next stage or its end immediately."""
    return await _steer(call, body, hold=False)


async def _steer(call: Call, body: SteerBody, *, hold: bool) -> WorkflowLabels:
    request = _move_request(call, LIVE, body)
    mutation = q.SteerReleaseMutation(request, hold, body.if_move, call_fingerprint(call, body))
    return labels_response(await call.call_leader(mutation))


@Route(
    "POST /v1/workflows/{id}/rollback",
    "rollBackWorkflow",
    Permission.OPERATE,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def rollback(call: Call, body: RollbackBody) -> WorkflowLabels:
    """Roll back: point `live` to its previous version, even during a canary release.

    Running executions keep their version.
    """
    mutation = q.RollBackMutation(_move_request(call, body.label, body), call_fingerprint(call, body))
    return labels_response(await call.call_leader(mutation))


@Route(
    "GET /v1/workflows/{id}/use",
    "getWorkflowUse",
    Permission.WORKFLOWS,
    problems=_READ_PROBLEMS,
    resource="Workflow id",
    is_region_local=True,
)
async def get_use(call: Call) -> WorkflowUse:
    """Count the running executions of each version, and list the node labels that are still needed."""
    return use_response(await call.call_leader(q.GetVersionUsage(workflow_id_of(call))))


@Route(
    "POST /v1/workflows/{id}/compatibility",
    "checkCompatibility",
    Permission.WORKFLOWS,
    problems=(400, 404, 408, 409, 413, 415, 429, 503),
    resource="Workflow id",
)
async def check_compatibility(call: Call, body: CompatibilityBody) -> Compatibility:
    """Check which inputs a definition newly requires or removes, and which callers break. Nothing is stored."""
    if bool(body.workflow) == (body.version is not None):
        raise invalid_value(
            "workflow", "provide either `workflow` (a payload) or `version` (a registered version)"
        )
    payload = bytes(body.workflow).decode(errors="replace").encode()
    if payload and not payload.startswith(b"{"):
        raise invalid_value("workflow", "must be an object")
    return await call.call_leader(
        q.GetCompatibility(workflow_id_of(call), payload, body.version, body.against)
    )


def _custom_label(call: Call) -> str:
    label = call.parameters["label"]
    if not re.fullmatch(LABEL_PATTERN, label):
        raise invalid_value("label", LABEL_RULE)
    if label == LIVE:
        raise invalid_value("label", "the live label can only be moved by register, release and rollback")
    return label


def _move_request(call: Call, label: str, fields: _MoveBody) -> q.LabelMoveRequest:
    return q.LabelMoveRequest(workflow_id_of(call), label, fields.if_version, fields.reason)
