"""Routes for `/v1/workflows`: registered definitions, versioned by content."""

from __future__ import annotations

import asyncio
import json
import re
from decimal import Decimal, InvalidOperation
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Raw, Struct
from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.api.call import Call
from node.api.openapi.schema import CREATE_PROBLEMS
from node.api.requests.bodies import (
    ReasonText,
    ShortText,
    WorkflowId,
    WorkflowObject,
    check_depth,
    without_lone_surrogates,
)
from node.api.requests.idempotency import call_fingerprint
from node.api.requests.query_parameters import EXACT_INTEGER_MAX, BooleanFlag, Cursor, Limit
from node.api.requests.workflow_names import VERSION_QUERY, workflow_id_of, workflow_reference_of
from node.api.responses.json_types import render
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import AnyReply, Reply
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.queries import (
    DeleteWorkflowMutation,
    GetWorkflow,
    ListWorkflows,
    RegisterWorkflowMutation,
)
from node.api.signatures import Response
from node.authorization.caller import DRY_RUN, acting_as
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.coordinator.engine import RegistrationOptions, WorkflowView
from node.coordinator.run.commands.workflows import stale_version_message
from node.errors import AgreementNeeded, Conflict, NotFound, Problem, RequestInvalid
from node.features.workflows.registry.queries import (
    GetVersionUpTo,
    RegisterSigned,
    VerifySignatures,
    signatures_max,
)
from node.features.workflows.registry.responses import (
    RenamedSteps,
    RenameProblem,
    WorkflowPage,
    WorkflowResponse,
    WorkflowVersions,
)
from node.features.workflows.registry.signed_files import parse_signed_file
from node.features.workflows.registry.signing_keys import add_key, list_keys, remove_key
from node.language.analysis.renamer import with_inputs_renamed, with_steps_renamed
from node.schema.json_fields import Doc, from_fields
from node.schema.pages import Page

__all__ = ["add_key", "list_keys", "remove_key"]  # Route discovery reads these from this module.

TAG: Final = "workflows"
TAG_ABOUT: Final = "Registered definitions, versioned by content"


_EXACT_NUMBER_ENCODER: Final = msgspec_json.Encoder(decimal_format="number")


class RegisterBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A workflow to register. Without `id`, the ID is derived from `name`, and must match any `workflow_id`.

    With `if_version`, the request gets 409 unless that version is live, or is the newest and is staged or rolled back.
    0 allows only a new workflow. `if_hash` is the same check by `hash`.

    The `live` label moves to the version, with `reason`, unless `hold` is set or the version was rolled back. A move
    that breaks callers gets 409, unless `check_callers` is false. `from_file` makes the version the `applied_version`.

    To register a signed workflow, send the exact bytes of its JSON or YAML file as base64 in `file`, and the output of
    `ssh-keygen -Y sign -n thaiyyal-workflow` in `signatures`. The ID is the file's `workflow_id`. `id`, `workflow` and
    `signers` are then optional, and must match the file if they are given.
    """

    workflow: WorkflowObject = msgspec.field(default_factory=Raw)
    id: WorkflowId | None = None
    name: Annotated[str, Meta(max_length=200)] = ""
    description: Annotated[str, Meta(max_length=10_000)] = ""
    if_version: Annotated[int, Meta(ge=0, le=1 << 53)] | None = None
    if_hash: Annotated[str, Meta(pattern=r"^[0-9a-f]{64}$(?!\n)")] | None = None
    file: bytes = b""
    signatures: Annotated[
        tuple[Annotated[str, Meta(max_length=16_384)], ...], Meta(max_length=signatures_max)
    ] = ()
    signers: Annotated[tuple[ShortText, ...], Meta(max_length=signatures_max)] = ()
    hold: bool = False
    reason: ReasonText = ""
    from_file: bool = False
    check_callers: bool = True


class RenameBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The steps and inputs to rename in a definition. Both maps go from the old name to the new one."""

    workflow: WorkflowObject
    steps: dict[str, Annotated[str, Meta(min_length=1, max_length=200)]] = {}
    inputs: dict[str, Annotated[str, Meta(min_length=1, max_length=200)]] = {}


@Route(
    "POST /v1/workflows",
    "registerWorkflow",
    Permission.WRITE,
    statuses=(200, 201),
    problems=CREATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def register(call: Call, body: RegisterBody) -> Response[WorkflowResponse]:
    """Register a workflow. Returns 201 for a new version, or 200 if an equivalent version exists."""
    body = await _resolve_signed(call, body) if body.file or body.signatures else _resolve_unsigned(body)
    assert body.id is not None, "both have found it"
    options = RegistrationOptions(
        body.hold, body.reason, body.from_file, body.check_callers, refuses_mistakes=True
    )
    workflow_id, arguments = (
        body.id,
        (
            body.name,
            body.description,
            body.if_version,
            body.if_hash,
            options,
            call_fingerprint(call, body),
        ),
    )
    try:
        with acting_as(replace(call.caller, signers=body.signers)):
            before = await _latest_version(call, workflow_id)
        view = await call.call_leader(
            RegisterSigned(body.file, body.signatures, *arguments)
            if body.signatures
            else RegisterWorkflowMutation(workflow_id, bytes(body.workflow), *arguments)
        )
    except AgreementNeeded:
        if body.if_version is not None or body.if_hash is not None:
            await _check_preconditions(call, workflow_id, body)
        if body.signatures:  # Show approvers the file's content and its signers.
            call.request.taken = msgspec_json.encode(body)
        raise
    return Response(
        WorkflowResponse.of(view),
        status=201 if view.version > before else 200,
        headers=b"Location: /v1/workflows/%b\r\n" % workflow_id.encode(),
    )


def _resolve_unsigned(fields: RegisterBody) -> RegisterBody:
    """Validate an unsigned request, and return it with its ID filled in. Raises `ApiError`."""
    if not fields.workflow:
        raise _missing("workflow", "is required")
    if fields.signers:
        raise invalid_value("signers", "can only be used with `file` and `signatures`, which verify them")
    if fields.id:
        return fields
    declared = _payload_id(bytes(fields.workflow))
    workflow_id = _id_from(fields.name) or _id_from(declared)
    if not workflow_id:
        raise _missing("id", "provide `id` or `name`, which identifies the workflow later")
    if declared and "-".join(declared.lower().split()) != workflow_id:
        text = (
            f"is {declared[:200]!r}, but the workflow would be registered as {workflow_id!r}; "
            "make them agree, or give the ID explicitly"
        )
        problems = [Problem("workflow_id", text, "id_mismatch")]
        raise RequestInvalid(f"workflow_id {text}", code="workflow_invalid", problems=problems)
    return replace(fields, id=workflow_id)


async def _resolve_signed(call: Call, fields: RegisterBody) -> RegisterBody:
    """Verify a signed request, and return it with the file's ID, workflow and signers filled in.

    Raises `ApiError` or `RequestInvalid`.
    """
    if not fields.file:
        raise _missing(
            "file", "is required with `signatures`: send the exact bytes of the signed file, in base64"
        )
    if not fields.signatures:
        raise _missing("signatures", "are required with `file`; send an unsigned workflow as `workflow`")
    signers = await call.call_leader(VerifySignatures(fields.file, fields.signatures))
    signed = await call.server.bodies.decode(len(fields.file), lambda: parse_signed_file(fields.file))
    await check_depth(signed.payload, call.node.settings.json_depth_max - 1)
    if fields.id not in (None, signed.workflow_id):
        raise invalid_value(
            "id", f"the signed file defines the workflow {signed.workflow_id}, not {fields.id}"
        )
    if fields.workflow and bytes(fields.workflow) != signed.payload:
        raise invalid_value("workflow", "does not match `file`: omit it")
    if fields.signers and set(fields.signers) != set(signers):
        raise invalid_value("signers", f"does not match the signatures, which are from {', '.join(signers)}")
    return replace(fields, id=signed.workflow_id, workflow=Raw(signed.payload), signers=signers)


def _missing(path: str, message: str) -> ApiError:
    return ApiError("missing_field", f"{path}: {message}", problems=[Problem(path, message, "missing_field")])


async def _check_preconditions(call: Call, workflow_id: str, fields: RegisterBody) -> None:
    """Raise `Conflict` if `if_version` or `if_hash` is outdated, so that nobody approves a request that will fail."""
    with acting_as(replace(call.caller, agreed=(DRY_RUN,), signers=fields.signers)):
        try:
            views = [await call.call_leader(GetWorkflow(workflow_id))]
            if views[0].newest != views[0].version:
                views.append(await call.call_leader(GetWorkflow(workflow_id, views[0].newest)))
        except NotFound:
            return
    texts = [
        stale_version_message(workflow_id, each.version, each.hash, fields.if_version, fields.if_hash)
        for each in views
    ]
    if all(texts):
        raise Conflict(texts[0])


async def _latest_version(call: Call, workflow_id: str) -> int:
    try:
        return (await call.call_leader(GetWorkflow(workflow_id))).newest
    except NotFound:
        return 0


@Route(
    "GET /v1/workflows",
    "listWorkflows",
    Permission.WORKFLOWS,
    problems=(400, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def list_workflows(call: Call, *, limit: Limit = 100, cursor: Cursor = None) -> WorkflowPage:
    """List the registered workflows, each at its live version, or at its newest if none is live."""
    views, cursor = await call.call_leader(ListWorkflows(limit, cursor))
    return Page([WorkflowResponse.of(view) for view in views], cursor)


@Route(
    "GET /v1/workflows/{id}",
    "getWorkflow",
    Permission.WORKFLOWS,
    parameters=(VERSION_QUERY,),
    problems=(400, 404, 409, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def get_workflow(call: Call) -> WorkflowResponse:
    """Get a registered workflow with its definition. `id` may be `ID@VERSION` or `ID@LABEL`."""
    id, pin = workflow_reference_of(call)
    await call.check(Permission.WORKFLOWS, PolicyResource("Workflow", id))
    view = await call.call_leader(GetWorkflow(id, pin))
    return WorkflowResponse.of(view, with_definition=True)


@Route(
    "GET /v1/workflows/{id}/versions",
    "listWorkflowVersions",
    Permission.WORKFLOWS,
    problems=(400, 404, 503),
    resource="Workflow id",
    is_region_local=True,
)
async def versions(
    call: Call,
    *,
    limit: Annotated[int, Meta(ge=1, le=100), Doc("Maximum number of versions per page.")] = 20,
    before: Annotated[int, Meta(ge=1), Doc("Return only versions lower than this one.")] = EXACT_INTEGER_MAX,
) -> WorkflowVersions:
    """List the versions of a workflow, newest first.

    Definitions are not included. Use `?before=` to get the next page.
    """
    current = await call.call_leader(GetWorkflow(workflow_id_of(call)))
    oldest = 1 if current.standing is None else current.standing.oldest
    before = min(before, current.newest + 1)
    views: list[WorkflowView] = []
    up_to = GetWorkflow if current.standing is None else GetVersionUpTo
    while before > oldest and len(views) < limit:
        views.append(await call.call_leader(up_to(current.id, before - 1)))
        before = views[-1].version
    return WorkflowVersions(
        versions=[WorkflowResponse.of(view) for view in views],
        next_before=before if before > oldest else None,
    )


@Route(
    "DELETE /v1/workflows/{id}",
    "deleteWorkflow",
    Permission.WRITE,
    problems=(400, 404, 409, 429, 503, 507),
    resource="Workflow id",
)
async def delete(
    call: Call, *, force: Annotated[BooleanFlag, Doc("Delete the workflow even if it is in use.")] = False
) -> None:
    """Delete a registered workflow that no trigger, other workflow or unfinished execution uses."""
    await call.call_leader(DeleteWorkflowMutation(workflow_id_of(call), force))


@Route(
    "POST /v1/workflows:rename-steps",
    "renameSteps",
    Permission.WORKFLOWS,
    {200: RenamedSteps},
    problems=(400, 408, 413, 415, 429),
)
async def rename_steps(call: Call, body: RenameBody) -> AnyReply:
    """Rename steps or inputs in a definition and in its expressions. Nothing is stored."""
    if not body.steps and not body.inputs:
        raise invalid_value("steps", "provide a map from old names to new names, here or in `inputs`")
    return Reply(await asyncio.to_thread(_rename_in_payload, bytes(body.workflow), body.steps, body.inputs))


def _rename_in_payload(payload: bytes, names: dict[str, str], inputs: dict[str, str]) -> bytes:
    """Return the response body of the rename route, with numbers exactly as written. Raises `ApiError`."""
    text = without_lone_surrogates(payload)
    try:
        tree = json.loads(text, parse_float=Decimal, parse_int=Decimal)
    except InvalidOperation:
        raise invalid_value(
            "workflow", "contains a number whose exponent has more than 18 digits; write it as a string"
        ) from None
    if not isinstance(tree, dict):
        raise invalid_value("workflow", "must be an object")
    nodes = tree.get("nodes")
    ids = [node.get("id") for node in nodes if isinstance(node, dict)] if isinstance(nodes, list) else []
    taken = {id for id in ids if isinstance(id, str)} - names.keys()
    for old, new in names.items():
        if new in taken:
            raise invalid_value("steps", f"{old!r} cannot be renamed to {new!r}: another step has this id")
        taken.add(new)
    taken = set(tree["inputs"] if isinstance(tree.get("inputs"), dict) else ()) - inputs.keys()
    for old, new in inputs.items():
        if new in taken:
            raise invalid_value(
                "inputs", f"{old!r} cannot be renamed to {new!r}: another input has this name"
            )
        taken.add(new)
    workflow, left = with_steps_renamed(tree, names) if names else (tree, [])
    if inputs:
        workflow, more = with_inputs_renamed(workflow, inputs)
        left += more
    renamed = RenamedSteps(workflow=workflow, left=[from_fields(RenameProblem, each) for each in left])
    return _EXACT_NUMBER_ENCODER.encode(render(renamed)) + b"\n"


def _id_from(name: str) -> str:
    """Derive an ID from a name. Characters other than letters, digits and `._~:` become single dashes."""
    return re.sub(r"[^A-Za-z0-9._~:]+", "-", name).strip("-")[:200].lower()


def _payload_id(payload: bytes) -> str:
    try:
        return msgspec_json.decode(payload, type=_PayloadHead).workflow_id
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return ""  # `register_workflow` reports the error.


class _PayloadHead(Struct):
    workflow_id: str = ""
