"""Converts the bodies of start requests to engine requests, and batches them.

An inline workflow stays raw bytes. Starts that do not wait for a result are batched if they arrive in the same
iteration of the event loop, because each log proposal costs one disk sync and each engine call costs one task, whatever
their size. Under load, one iteration reads many sockets, so batches form naturally. A batch is sent at the end of the
iteration, and adds no delay.
"""

from __future__ import annotations

import asyncio
from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from node.api.call import Call
from node.api.change_requests.body_classification import classify_body_inputs, decode_if_classifiable
from node.api.change_requests.capture import BodyClassification
from node.api.ids import new_execution_id
from node.api.requests.bodies import InputsObject, ShortText, WorkflowId, WorkflowObject, encode_raw_inputs
from node.api.requests.workflow_names import VersionOrLabel, WorkflowName
from node.api.responses.problems import ApiError, invalid_value
from node.api.server import ApiServer
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission, describe_missing_permission, permits
from node.cluster.payloads.queries import GetInputClassification
from node.cluster.read_context import RegionalRequest, current_regional_request
from node.coordinator.engine import ExecutionView, StartOptions, StartRequest
from node.coordinator.leader.security.authorizer import workflow_of
from node.errors import Forbidden, NotFound, Problem, ThaiyyalError
from node.language.request_times import parse_absolute_time
from node.language.v2.steps.tags import tag_name_chars_max, tag_value_chars_max, tags_max
from node.telemetry.trace_ids import current_trace
from node.values.classified_inputs import classes_in
from node.values.policy_keys import KEY_CHARS_MAX
from thaiyyal.api.workflows.names import split_name

# Waiting occupies a connection. To wait longer, a client should follow /events or poll.
wait_s_max: Final = 300.0
# A batch is one log proposal. A larger one is no faster, and makes the response very long.
batch_executions_max: Final = 1000

Tags = Annotated[
    dict[
        Annotated[str, Meta(max_length=tag_name_chars_max)],
        Annotated[str, Meta(max_length=tag_value_chars_max)],
    ],
    Meta(max_length=tags_max),
]
WaitS = Annotated[float, Meta(ge=0, le=wait_s_max)]
BusinessKey = Annotated[
    str,
    Meta(min_length=1, max_length=KEY_CHARS_MAX, description="The business key. It overrides `policy.key`."),
]
ConflictRule = Annotated[
    Literal["reject", "use_existing", "replace", "queue"],
    Meta(description="What happens if another execution holds the business key."),
]
StartTime = Annotated[
    str, Meta(max_length=64, description="An ISO 8601 time before which the execution does not start.")
]


class StartBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions`.

    Give exactly one of `workflow` (an inline definition) and `workflow_id` (a registered workflow). With `draft_of`,
    the inline steps get the permissions of that workflow. This requires the permission to register it.
    """

    workflow: WorkflowObject | UnsetType = UNSET
    workflow_id: WorkflowName | None = None
    version: VersionOrLabel | None = None
    inputs: InputsObject | UnsetType = UNSET
    priority: Annotated[int, Meta(ge=0, le=9)] = 5
    tags: Tags = {}
    idempotency_key: ShortText | None = None
    wait_s: WaitS = 0.0
    draft_of: WorkflowId | None = None
    business_key: BusinessKey | None = None
    on_conflict: ConflictRule | None = None
    start_at: StartTime | None = None


class BatchItem(Struct, frozen=True, forbid_unknown_fields=True):
    """One start in a batch. It has the fields of `StartBody` except `wait_s`, which applies to the whole batch."""

    workflow: WorkflowObject | UnsetType = UNSET
    workflow_id: WorkflowName | None = None
    version: VersionOrLabel | None = None
    inputs: InputsObject | UnsetType = UNSET
    priority: Annotated[int, Meta(ge=0, le=9)] = 5
    tags: Tags = {}
    idempotency_key: ShortText | None = None
    draft_of: WorkflowId | None = None
    business_key: BusinessKey | None = None
    on_conflict: ConflictRule | None = None
    start_at: StartTime | None = None


class BatchBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions:batch`."""

    executions: Annotated[list[BatchItem], Meta(min_length=1, max_length=batch_executions_max)]
    wait_s: WaitS = 0.0


def split_workflow_version[F: (StartBody, BatchItem)](fields: F, place: str = "") -> F:
    """Move an `@version` or `@label` suffix from `workflow_id` to `version`.

    Call this before the authorization check. Raises `ApiError`.
    """
    name = fields.workflow_id
    if name is None or ("@" not in name and type(fields.version) is not str):
        return fields
    try:
        id, pin = split_name(name, fields.version)
    except ValueError as error:
        raise invalid_value(f"{place}workflow_id", str(error)) from None
    return replace(fields, workflow_id=id, version=pin)


def start_request(call: Call, fields: StartBody | BatchItem, key: str | None, *, place: str) -> StartRequest:
    """Build the engine's request from a body. Raises `ApiError` for invalid fields, `Conflict` or `Forbidden`."""
    caller = call.caller
    workflow = b"" if fields.workflow is UNSET else bytes(fields.workflow)
    if workflow and not caller.permission and not permits(caller, Permission.WRITE):
        raise Forbidden(
            f"{describe_missing_permission(caller, Permission.WRITE)}; you can still start registered workflows"
        )
    if bool(workflow) == (fields.workflow_id is not None):
        raise _workflow_choice_error(place, both=bool(workflow))
    if fields.version is not None and fields.workflow_id is None:
        message = "requires `workflow_id`, because an inline workflow has no versions"
        raise invalid_value(f"{place}version", message)
    if fields.draft_of is not None and not workflow:
        raise invalid_value(
            f"{place}draft_of", "requires `workflow`, because a registered workflow is not a draft"
        )
    return StartRequest(
        execution_id=new_execution_id(),
        workflow=workflow or None,
        workflow_id=fields.workflow_id,
        version=fields.version,
        inputs=None if fields.inputs is UNSET else encode_raw_inputs(bytes(fields.inputs), f"{place}inputs"),
        priority=fields.priority,
        tags=fields.tags,
        idempotency_key=key,
        by=caller,
        tenant=caller.tenant,
        trace=current_trace.get(),
        draft_of=fields.draft_of or "",
        options=_start_options(call, fields, place),
        refuses_mistakes=True,
    )


def _start_options(call: Call, fields: StartBody | BatchItem, place: str) -> StartOptions | None:
    if fields.business_key is None and fields.on_conflict is None and fields.start_at is None:
        return None
    try:
        start_at = 0.0 if fields.start_at is None else parse_absolute_time(fields.start_at).timestamp()
    except ValueError, OverflowError:
        raise invalid_value(f"{place}start_at", "must be a timestamp, such as 2026-11-01T08:00Z") from None
    return StartOptions(fields.business_key or "", fields.on_conflict or "", start_at)


async def without_hidden_data(call: Call, view: ExecutionView) -> ExecutionView:
    """Remove what other callers contributed to a combined execution, unless this caller may read executions."""
    policies = call.node.policies
    if policies is None or not call.caller.permission:
        return view
    if (await policies.verdict(call.caller, Permission.READ, workflow_of(view.workflow_id))).answer == "yes":
        return view
    return replace(view, node_results={}, final_output=None, error=None, tags={}, starter=None, cleanup=None)


async def classify_start_body(call: Call, body: bytes) -> BodyClassification:
    """Return the data classification of a start request's body. See `Route.classify_body`."""
    fields = decode_if_classifiable(call, body)
    if fields is None or (fields.inputs is UNSET and fields.business_key is None):
        return BodyClassification()
    fields = split_workflow_version(fields)
    inline_workflow, id = (
        None if fields.workflow is UNSET else bytes(fields.workflow),
        fields.workflow_id or fields.draft_of,
    )
    try:
        classification = await call.call_leader(
            GetInputClassification(call.caller.tenant, inline_workflow, id or "", fields.version)
        )
    except NotFound:
        if call.node.opening.may_have_marks(call.caller.tenant):  # It may be meant for a classified workflow.
            raise
        return BodyClassification()
    found = await classify_body_inputs(call, classification, fields.inputs)
    if fields.business_key is None:
        return found
    return found._replace(places={**found.places, ("business_key",): classes_in(classification)})


def has_cached_start_permission(call: Call, fields: StartBody | BatchItem) -> bool:
    """Return whether a cached decision lets the caller start this registered workflow without `check_start`."""
    evaluator, caller, id = call.server.node.policies, call.caller, fields.workflow_id
    return (
        evaluator is not None
        and id is not None
        and evaluator.is_known_to_permit(caller, caller.permission, ("Workflow", id))
    )


async def check_start(call: Call, fields: StartBody | BatchItem) -> None:
    """Check that the tenant's access rules and grants allow the caller this start.

    The check must happen before the start joins a shared batch. An inline workflow is evaluated as `inline`, so it
    cannot impersonate a registered one. Raises `Forbidden` or `AgreementNeeded`.
    """
    if fields.workflow is not UNSET:
        await call.check_inline_workflow()
    elif fields.workflow_id is not None:
        await call.check(Permission.START, PolicyResource("Workflow", fields.workflow_id))


def _workflow_choice_error(field_prefix: str, *, both: bool) -> ApiError:
    field_path = field_prefix.rstrip(".")
    message = (
        "`workflow` and `workflow_id` cannot be combined; send only one of them"
        if both
        else "give either `workflow` (an inline definition) or `workflow_id` (a registered workflow)"
    )
    return ApiError(
        "invalid_value" if both else "missing_field",
        f"{field_path}: {message}" if field_path else f"the body: {message}",
        problems=[Problem(path=field_path or "workflow", message=message)],
    )


class StartBatcher:
    """Collects the starts of one event loop iteration, and sends those of each workflow to the engine together.

    A batch returns when all its starts have been checked, which can take seconds if the check needs a workflow's code.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._batches: dict[tuple[str, str | None], dict[asyncio.Future[ExecutionView], StartRequest]] = {}

    def submit(self, server: ApiServer, request: StartRequest) -> asyncio.Future[ExecutionView]:
        """Queue a start. The future resolves when it is durable, or fails with this request's `ThaiyyalError`."""
        future: asyncio.Future[ExecutionView] = self._loop.create_future()
        if not self._batches:
            self._loop.call_soon(self._flush, server)
        self._batches.setdefault((request.tenant, request.workflow_id), {})[future] = request
        return future

    def _flush(self, server: ApiServer) -> None:
        batches, self._batches = self._batches, {}
        for batch in batches.values():
            server.run(_start(server, list(batch.values()), list(batch)), name="api.start_batch")


async def _start(
    server: ApiServer, requests: list[StartRequest], futures: list[asyncio.Future[ExecutionView]]
) -> None:
    if server.node.watch.vicinity is not None:
        current_regional_request.set(RegionalRequest())  # Clients are waiting for these starts.
    try:
        results = await server.node.engine.start(requests)
    except BaseException as error:
        for future in futures:
            if not future.done():
                future.set_exception(
                    error if isinstance(error, Exception) else ConnectionResetError("stopped")
                )
        if not isinstance(error, Exception):
            raise
        return
    for future, result in zip(futures, results, strict=True):
        if future.done():
            continue  # The client has disconnected.
        if isinstance(result, ThaiyyalError):
            future.set_exception(result)
        else:
            future.set_result(result)
