"""Routes for the labels, releases and rollbacks under `/v1/workflows/{id}`."""

from __future__ import annotations

import re
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Raw, Struct
from msgspec.structs import asdict

from node.api.openapi.schema import TEXT, UPDATE_PROBLEMS, query
from node.api.requests.bodies import ReasonText, WorkflowObject
from node.api.requests.idempotency import call_fingerprint
from node.api.requests.workflow_names import LabelName, VersionOrLabel, check_labels_supported, workflow_id_of
from node.api.responses.problems import invalid_query, invalid_value
from node.api.responses.render import compatibility_object
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.features.workflows.releases import queries as q
from node.features.workflows.releases.canary_options import (
    ByKey,
    CanaryInterval,
    CanarySampleMin,
    CanaryShares,
    parse_canary_options,
)
from node.features.workflows.releases.render import SCHEMAS, labels_object
from node.language.policies.placement import to_policy_fields
from thaiyyal.api.workflows.names import LABEL_PATTERN, LABEL_RULE, LIVE

__all__ = ["SCHEMAS"]  # Route discovery reads `SCHEMAS` from this module.

TAG: Final = "releases"
TAG_ABOUT: Final = "Which version of a workflow starts: labels, releases step by step, rollbacks"

_READ_PROBLEMS: Final = (400, 404, 409, 503)
_LABELS: Final = {200: "WorkflowLabels"}
PreconditionNumber = Annotated[int, Meta(ge=0, le=1 << 53)]


class _MoveBody(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    reason: ReasonText = ""
    if_version: Annotated[
        PreconditionNumber | None,
        Meta(description="Only while the label is there; in a release: at its new version. 0: not set."),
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
    _LABELS,
    problems=_READ_PROBLEMS,
    resource="Workflow id",
    is_region_local=True,
)
async def get_labels(call: Call) -> AnyReply:
    """Get a workflow's labels, the history of their moves, and its release."""
    return _reply(await call.call_leader(q.GetLabels(_id(call))))


@Route(
    "PUT /v1/workflows/{id}/labels/{label}",
    "putWorkflowLabel",
    Permission.WRITE,
    _LABELS,
    body=LabelBody,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def put_label(call: Call) -> AnyReply:
    """Point a custom label to a version."""
    fields = await call.read(LabelBody)
    request = _move_request(call, _custom_label(call), fields)
    return _reply(
        await call.call_leader(
            q.SetLabelMutation(request, fields.version, fields.force, call_fingerprint(call, fields))
        )
    )


@Route(
    "DELETE /v1/workflows/{id}/labels/{label}",
    "deleteWorkflowLabel",
    Permission.WRITE,
    _LABELS,
    parameters=(
        query("force", {"type": "boolean"}, "Also while workflows or schedules start by it."),
        query("if_version", {"type": "integer", "minimum": 1}, "Only while it points there."),
        query("reason", TEXT, "For its move."),
    ),
    problems=(400, 404, 409, 429, 503, 507),
    resource=CHECKED_ON_LOOKUP,
)
async def delete_label(call: Call) -> AnyReply:
    """Delete a custom label."""
    parameters = call.query()
    fields = _MoveBody(
        reason=parameters.get("reason", ""), if_version=parameters.integer("if_version", 0) or None
    )
    if len(fields.reason) > 1000:
        raise invalid_query("reason", "has at most 1000 characters")
    request = _move_request(call, _custom_label(call), fields)
    return _reply(
        await call.call_leader(
            q.SetLabelMutation(request, 0, parameters.flag("force"), call_fingerprint(call, fields))
        )
    )


@Route(
    "POST /v1/workflows/{id}/release",
    "releaseWorkflow",
    Permission.WRITE,
    _LABELS,
    body=ReleaseBody,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def release(call: Call) -> AnyReply:
    """Move `live` to a version, at once or as a canary release that rolls back if the version is worse."""
    fields = await call.read(ReleaseBody)
    request = _move_request(call, fields.label, fields)
    terms = parse_canary_options(fields.steps, fields.every_s, fields.min, fields.by_key)
    return _reply(
        await call.call_leader(
            q.StartReleaseMutation(
                request, fields.version, terms, fields.force, call_fingerprint(call, fields)
            )
        )
    )


@Route(
    "POST /v1/workflows/{id}/release/hold",
    "holdRelease",
    Permission.OPERATE,
    _LABELS,
    body=SteerBody,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def hold(call: Call) -> AnyReply:
    """Pause a release at its current share. It can still roll back automatically."""
    return await _steer(call, hold=True)


@Route(
    "POST /v1/workflows/{id}/release/go-on",
    "goOnWithRelease",
    Permission.WRITE,
    _LABELS,
    body=SteerBody,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def advance_release(call: Call) -> AnyReply:
    """Resume a paused release, or advance a running release to its next stage or its end immediately."""
    return await _steer(call, hold=False)


async def _steer(call: Call, *, hold: bool) -> AnyReply:
    fields = await call.read(SteerBody)
    return _reply(
        await call.call_leader(
            q.SteerReleaseMutation(
                _move_request(call, LIVE, fields), hold, fields.if_move, call_fingerprint(call, fields)
            )
        )
    )


@Route(
    "POST /v1/workflows/{id}/rollback",
    "rollBackWorkflow",
    Permission.OPERATE,
    _LABELS,
    body=RollbackBody,
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def rollback(call: Call) -> AnyReply:
    """Point `live` to its previous version, even during a release.

    Running executions keep their version.
    """
    fields = await call.read(RollbackBody)
    return _reply(
        await call.call_leader(
            q.RollBackMutation(_move_request(call, fields.label, fields), call_fingerprint(call, fields))
        )
    )


@Route(
    "GET /v1/workflows/{id}/use",
    "getWorkflowUse",
    Permission.WORKFLOWS,
    {200: "WorkflowUse"},
    problems=_READ_PROBLEMS,
    resource="Workflow id",
    is_region_local=True,
)
async def get_use(call: Call) -> AnyReply:
    """Count the running executions of each version, and list the node labels that are still needed."""
    use = await call.call_leader(q.GetVersionUsage(_id(call)))
    versions = [
        {"version": version, "executions": count} for version, count in sorted(use.executions.items())
    ]
    return Reply(
        as_json(
            {
                "versions": versions,
                "node_labels": [asdict(each) | to_policy_fields(each.labels) for each in use.needed],
            }
        )
    )


@Route(
    "POST /v1/workflows/{id}/compatibility",
    "checkCompatibility",
    Permission.WORKFLOWS,
    {200: "Compatibility"},
    body=CompatibilityBody,
    problems=(400, 404, 408, 409, 413, 415, 429, 503),
    resource="Workflow id",
)
async def check_compatibility(call: Call) -> AnyReply:
    """Check which inputs a definition newly requires or removes, and which callers break. Nothing is stored."""
    fields = await call.read(CompatibilityBody)
    if bool(fields.workflow) == (fields.version is not None):
        raise invalid_value("workflow", "give either `workflow` (a payload) or `version` (a registered one)")
    payload = bytes(fields.workflow).decode(errors="replace").encode()
    if payload and not payload.startswith(b"{"):
        raise invalid_value("workflow", "must be an object")
    found = await call.call_leader(q.GetCompatibility(_id(call), payload, fields.version, fields.against))
    return Reply(as_json(compatibility_object(found)))


def _id(call: Call) -> str:
    check_labels_supported(call)
    return workflow_id_of(call)


def _custom_label(call: Call) -> str:
    label = call.parameters["label"]
    if not re.fullmatch(LABEL_PATTERN, label):
        raise invalid_value("label", LABEL_RULE)
    if label == LIVE:
        raise invalid_value("label", "live is moved by register, release and rollback")
    return label


def _move_request(call: Call, label: str, fields: _MoveBody) -> q.LabelMoveRequest:
    return q.LabelMoveRequest(_id(call), label, fields.if_version, fields.reason)


def _reply(view: q.LabelsView) -> Reply:
    return Reply(as_json(labels_object(view)))
