"""The routes that control one execution, such as /v1/executions/{id}/pause."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Meta, Raw, Struct, UnsetType
from msgspec.structs import replace

from node.api.call import Call
from node.api.change_requests.body_classification import decode_if_classifiable, execution_field_classifier
from node.api.change_requests.capture import BodyClassification
from node.api.ids import new_execution_id
from node.api.openapi.schema import (
    UPDATE_PROBLEMS,
    VALIDATED_UPDATE_PROBLEMS,
    Json,
    ref,
)
from node.api.openapi.type_schemas import SchemaBuilder
from node.api.requests.bodies import (
    AnyValue,
    ClaimedBy,
    InputsObject,
    LoopPath,
    OperationBody,
    ReasonText,
    RepeatWrites,
    ResendUnknown,
    ShortText,
    WorkflowObject,
    encode_json_value,
    encode_raw_inputs,
    encode_raw_json,
    read_json_object,
)
from node.api.requests.idempotency import idempotency_key_of
from node.api.requests.short_ids import execution_id_of
from node.api.requests.signal_digest import signal_digest
from node.api.responses.json_types import render
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.key_addresses import KeyAddressedParameters
from node.api.shared.queries import SendSignalByKey, SendSignalToStep
from node.api.shared.rounded_decimals import refuse_rounded_decimals
from node.api.shared.step_refusals import StepRefusal, StepRefusalSource
from node.authorization.caller import DRY_RUN, acting_as
from node.authorization.permissions import Permission
from node.coordinator.engine import KeyedSignal
from node.coordinator.operations import (
    ExecutionExplanation,
    ForkOperation,
    ForkPreview,
    Operation,
    PauseOperation,
    ResolveOperation,
    ResumeOperation,
    RetryOperation,
    SkipOperation,
    TerminateOperation,
)
from node.errors import Problem, ThaiyyalError
from node.features.executions.control.keyed_signals import SignalStart, signal_by_key, signal_or_start
from node.features.executions.control.queries import (
    CancelExecution,
    ExplainExecution,
    ForecastFork,
    OperateOnExecution,
)
from node.features.executions.lifecycle.rendering import reply_with_execution
from node.language.v2.steps.approval_decisions import signal_chars_max
from node.schema.json_fields import Doc, Flattened
from node.telemetry.trace_ids import current_trace
from node.values.references import VALUE_INLINE_MAX

TAG: Final = "executions"

_NIL: Final = b"\xc0"
_EMPTY: Final = b"\x80"


class CancelBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/cancel`."""

    reason: ReasonText = ""


class SignalBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/signals/{name}`.

    Requests with the same `key` deliver the signal only once. With `step` (and `path` in a loop), the signal goes only
    to that step, which must be waiting for it.

    An approval in a loop rejects a signal without `step` and `path`, unless only its first round is waiting. A repeated
    request therefore cannot decide the next round.

    With `start`, the execution must be named as `WORKFLOW/KEY`. If no execution with that business key can receive the
    signal, one is started for it. That also needs the permission to start the workflow.
    """

    payload: Annotated[Raw, Meta(description="Any JSON value. Defaults to null.")] | UnsetType = UNSET
    key: ShortText | None = None
    step: ShortText | None = None
    path: LoopPath = []
    require_path: Annotated[bool, Meta(description="Ignored.", extra_json_schema={"deprecated": True})] = (
        False
    )
    start: SignalStart | None = None


class ResumeBody(OperationBody, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/resume`.

    The history records `reason` with the caller's login, and records `by` as `claimed_by`. Requests with the same `key`
    (or `Idempotency-Key` header) perform the operation only once.
    """

    resend_unknown: ResendUnknown = False


class RetryBody(ResumeBody, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/retry`.

    The history records `reason` with the caller's login, and records `by` as `claimed_by`. Requests with the same `key`
    (or `Idempotency-Key` header) perform the operation only once.
    """

    repeat_writes: RepeatWrites = False


class SkipBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/steps/{step}/skip`.

    `value` becomes the step's result. `path` selects the iteration of a step in a loop.
    """

    value: AnyValue | UnsetType = UNSET
    path: LoopPath = []
    reason: ReasonText = ""
    by: ClaimedBy = ""
    key: ShortText | None = None
    resend_unknown: ResendUnknown = False
    repeat_writes: RepeatWrites = False


class ResolveWriteBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/steps/{step}/resolve`.

    If the write took effect, `result` becomes the step's result. It is required if later steps can read it.

    `path` selects the iteration of a step in a loop,
    or the number of a function's call.
    """

    took_effect: bool
    result: AnyValue | UnsetType = UNSET
    path: LoopPath = []
    reason: ReasonText = ""
    by: ClaimedBy = ""
    key: ShortText | None = None


class ForkBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/fork`.

    The fork starts from the state after the event `at`, or from `from_step` (with `path` in a loop). `inputs` replaces
    the inputs. `results` supplies step results, named like `discount[2]` in a loop. `workflow` or `version` selects a
    different definition.
    """

    from_step: ShortText | None = None
    inputs: InputsObject | UnsetType = UNSET
    results: (
        Annotated[Raw, Meta(description="Results by step id.", extra_json_schema={"type": "object"})]
        | UnsetType
    ) = UNSET
    reason: ReasonText = ""
    by: ClaimedBy = ""
    key: ShortText | None = None
    at: Annotated[int, Meta(ge=1, le=2**31 - 1)] | None = None
    path: LoopPath = []
    workflow: WorkflowObject | UnsetType = UNSET
    version: Annotated[int, Meta(ge=1, le=2**31 - 1)] | None = None
    paused: bool = False
    dry_run: bool = False
    repeat_writes: RepeatWrites = False


class Why(Struct, frozen=True):
    """The explanation of an execution's status, and the access that its steps were denied."""

    explanation: Flattened[ExecutionExplanation]
    refused: Annotated[
        list[StepRefusal],
        Doc("The actions that access rules denied to the execution's steps, even if the steps continued."),
    ]


_EXECUTION: Final = {200: "Execution", 202: "Execution"}


def _operation_route(request: str, name: str, value: str = "", *, body_optional: bool = True) -> Route:
    """Return the route of an operation. `value` names the body field whose data enters the execution."""
    return Route(
        request,
        name,
        Permission.OPERATE,
        _EXECUTION,
        classify_body=execution_field_classifier(value) if value else None,
        body_optional=body_optional,
        problems=UPDATE_PROBLEMS,
        resource=CHECKED_ON_LOOKUP,
        row="executions id",
    )


@_operation_route("POST /v1/executions/{id}/cancel", "cancelExecution")
async def cancel(call: Call, body: CancelBody) -> AnyReply:
    """Cancel an execution. The response is 202 once `cancelling` is durable, or 200 if it has ended by then."""
    view = await call.call_leader(CancelExecution(await execution_id_of(call), reason=body.reason))
    return await reply_with_execution(call, view)


@Route(
    "GET /v1/executions/{id}/why",
    "explainExecution",
    Permission.READ,
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
)
async def why(call: Call) -> Why:
    """Explain why each step is waiting and how to unblock it, and list any access that steps were denied."""
    why = await call.call_leader(ExplainExecution(await execution_id_of(call)))
    return Why(why, await _access_denials(call, why.execution_id))


async def _access_denials(call: Call, execution_id: str) -> list[StepRefusal]:
    """Return the distinct access denials of each step. If they are unavailable, return [], so `why` still works."""
    try:
        services = [
            service for service in call.node.background.values() if isinstance(service, StepRefusalSource)
        ]
        found = await call.node.opening.texts(
            [each for service in services for each in await service.refusals(execution_id)]
        )
    except ThaiyyalError:
        return []
    first: dict[tuple[str, str], StepRefusal] = {}
    for each in found:
        first.setdefault((each.step, each.text), each)
    return list(first.values())


@_operation_route("POST /v1/executions/{id}/pause", "pauseExecution")
async def pause(call: Call, body: OperationBody) -> AnyReply:
    """Pause an execution. The response is 202 once the pause is durable.

    No new tasks are dispatched. Running steps continue, and timers and signals are still processed.
    """
    return await _operate(call, PauseOperation(body.by, body.reason), body.key)


@_operation_route("POST /v1/executions/{id}/resume", "resumeExecution")
async def resume(call: Call, body: ResumeBody) -> AnyReply:
    """Resume a paused execution. The response is 202 once that is durable, or 409 if it is not paused.

    A step that `"on_exhausted": "pause"` has stopped runs again. If its write is in doubt and not repeatable, the
    response is 409 with the code `consent_required`, unless `resend_unknown` is set.
    """
    return await _operate(call, ResumeOperation(body.by, body.reason, body.resend_unknown), body.key)


@Route(
    "POST /v1/executions/{id}/terminate",
    "terminateExecution",
    Permission.OPERATE,
    {200: "Execution"},
    body_optional=True,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="executions id",
)
async def terminate(call: Call, body: OperationBody) -> AnyReply:
    """End the execution and the children that it waits for immediately. Interrupted writes are recorded as in doubt.

    No compensation or `finally` step runs. The response's `cleanup` lists the compensations that were skipped.
    """
    return await _operate(call, TerminateOperation(body.by, body.reason), body.key)


@_operation_route("POST /v1/executions/{id}/retry", "retryExecution")
async def retry(call: Call, body: RetryBody) -> AnyReply:
    """Continue a failed execution from its unfinished steps.

    A write that has succeeded is not sent again. A write that is in doubt keeps its idempotency key, and is sent only
    if it is repeatable or `resend_unknown` is set. Otherwise the response is 409 with the code `consent_required`. The
    same holds for `repeat_writes`, if a fork has already made a write that the retry would send. The code is
    `compensated` if the execution's writes have been compensated.
    """
    return await _operate(
        call, RetryOperation(body.by, body.reason, body.resend_unknown, body.repeat_writes), body.key
    )


@_operation_route("POST /v1/executions/{id}/steps/{step}/skip", "skipStep", "value")
async def skip(call: Call, body: SkipBody) -> AnyReply:
    """Skip a waiting or failed step, use the given value as its result, and continue.

    The response is 409 if the step is running, has finished, or has not been reached. A failed execution continues as
    in a retry, so any other in-doubt write needs `resend_unknown`.
    """
    value = _NIL if body.value is UNSET else encode_raw_json(bytes(body.value), "value")
    step = call.parameters["step"]
    operation = SkipOperation(
        step, tuple(body.path), value, body.by, body.reason, body.resend_unknown, body.repeat_writes
    )
    return await _operate(call, operation, body.key)


@_operation_route(
    "POST /v1/executions/{id}/steps/{step}/resolve", "resolveWrite", "result", body_optional=False
)
async def resolve(call: Call, body: ResolveWriteBody) -> AnyReply:
    """State whether an in-doubt write took effect. The response is 409 unless the write is in doubt.

    A write that took effect is not sent again, and a cleanup compensates it. A failed execution continues when the last
    write that a retry would send again is resolved in this way. After a write that had no effect, retry the execution.
    """
    value = _NIL if body.result is UNSET else encode_raw_json(bytes(body.result), "result")
    if not body.took_effect and value != _NIL:
        raise invalid_value("result", "a write that took no effect has no result")
    operation = ResolveOperation(
        call.parameters["step"],
        tuple(body.path),
        value if body.took_effect else None,
        body.by,
        body.reason,
        is_result_omitted=body.result is UNSET,
    )
    return await _operate(call, operation, body.key)


async def _check_before_storing(call: Call, id: str, body: ForkBody) -> None:
    """Let the leader refuse a fork before its values are stored as payloads or in a change request.

    The values get the classification of the original execution. If the fork needs another, they would be plain text.
    """
    workflow = None if body.workflow is UNSET else bytes(body.workflow)
    without_values = ForkOperation(id="", step="", workflow=workflow, version=body.version)
    with acting_as(replace(call.caller, agreed=(DRY_RUN,))):
        await call.call_leader(ForecastFork(id, without_values))


async def _classify_fork_body(call: Call, body: bytes) -> BodyClassification:
    fields = decode_if_classifiable(call, body)
    if fields is not None and (fields.inputs is not UNSET or _replacement_results(fields)):
        await _check_before_storing(call, await execution_id_of(call), fields)
    return await execution_field_classifier("results")(call, body)


def _replacement_results(body: ForkBody) -> dict[str, bytes]:
    if body.results is UNSET:
        return {}
    given = read_json_object(bytes(body.results), "results")
    return {name: encode_json_value(value, f"results.{name}") for name, value in given.items()}


@Route(
    "POST /v1/executions/{id}/fork",
    "forkExecution",
    Permission.OPERATE,
    {200: "ForkAnswer", 202: "Execution"},
    classify_body=_classify_fork_body,
    problems=tuple(sorted({*VALIDATED_UPDATE_PROBLEMS, 429})),
    resource=CHECKED_ON_LOOKUP,
    row="executions id",
)
async def fork(call: Call, body: ForkBody) -> AnyReply:
    """Fork an execution: start a new one from the results that it had at an event or before a step.

    The original is not changed. A dry run needs no approval, and responds with 200 and the steps that would be reused
    and run. A fork that would repeat a write gets 409 with the code `consent_required`, unless `repeat_writes` is set.
    """
    _check_fork(body)
    inputs = None if body.inputs is UNSET else encode_raw_inputs(bytes(body.inputs), "inputs") or _EMPTY
    results = _replacement_results(body)
    if inputs is not None:
        inline, id = None if body.workflow is UNSET else bytes(body.workflow), await execution_id_of(call)
        await refuse_rounded_decimals(
            call, body.inputs, inputs, workflow=inline, version=body.version, execution_id=id
        )
    operation = ForkOperation(
        new_execution_id(),
        body.from_step or "",
        inputs,
        results,
        body.by,
        body.reason,
        current_trace.get(),
        at=body.at,
        path=tuple(body.path),
        workflow=None if body.workflow is UNSET else bytes(body.workflow),
        version=body.version,
        is_paused=body.paused,
        repeat_writes=body.repeat_writes,
    )
    key = idempotency_key_of(call, body.key)
    if body.dry_run and call.caller.permission:
        call.caller = replace(call.caller, agreed=(DRY_RUN,))
    with acting_as(call.caller):
        if operation.workflow is not None:
            await call.check_inline_workflow()
        id = await execution_id_of(call)
        size = len(inputs or b"") + sum(map(len, results.values()))
        if size > VALUE_INLINE_MAX // 2:  # Encryption adds to the size.
            await _check_before_storing(call, id, body)
        if body.dry_run:
            return Reply(as_json(render(await call.call_leader(ForecastFork(id, operation)))))
        return await reply_with_execution(
            call, await call.call_leader(OperateOnExecution(id, operation, key=key or "")), is_new=True
        )


def _check_fork(fields: ForkBody) -> None:
    """Raise `ApiError` for an invalid combination of fields."""
    if fields.at is None and fields.from_step is None:
        text = "give either `from_step` or `at` (an event number)"
        raise ApiError("missing_field", text, problems=[Problem(path="from_step", message=text)])
    if fields.at is not None and fields.from_step is not None:
        raise invalid_value("at", "`at` and `from_step` cannot be combined; send only one of them")
    if fields.path and fields.from_step is None:
        raise invalid_value(
            "path", "requires `from_step`, because an event already identifies its loop iteration"
        )
    if fields.workflow is not UNSET and fields.version is not None:
        raise invalid_value("version", "`workflow` and `version` cannot be combined; send only one of them")


@_operation_route("POST /v1/executions/{id}/signals/{name}", "signalExecution", "payload")
async def signal(call: Call, body: SignalBody) -> AnyReply:
    """Send a signal to the step that waits for it, now or later. The response is 202 once it is durable.

    An approval accepts `{"approved": true}` or `{"approved": false}` from its approvers, with an optional `comment`. An
    approval with choices accepts `{"choice": …}`. Form fields go in the same object.

    The status is 409 if the execution has ended, or if an approval is past its first round and is not waiting. It is
    429 if the execution has too many unread signals, and 422 if the idempotency key was used for a different signal.
    """
    name = call.parameters["name"]
    if not 0 < len(name) <= signal_chars_max:
        text = f"a signal name must have 1 to {signal_chars_max} characters"
        raise ApiError("invalid_value", text, problems=[Problem(path="name", message=text)])
    payload = _NIL if body.payload is UNSET else encode_raw_json(bytes(body.payload), "payload")
    if body.path and not body.step:
        text = "`path` requires `step`"
        raise ApiError("invalid_value", text, problems=[Problem(path="step", message=text)])
    key = idempotency_key_of(call, body.key) or ""
    step, path = body.step or "", tuple(body.path)
    digest = signal_digest(name, payload, step, path) if key else ""
    address = call.parameters.address if type(call.parameters) is KeyAddressedParameters else ""
    if body.start is not None:
        if not address or body.step:
            raise invalid_value("start", "needs WORKFLOW/KEY in place of the execution ID, and no `step`")
        first = KeyedSignal(name, payload, key or None, digest=digest)
        return await reply_with_execution(
            call, await signal_or_start(call, address, first, body.start, body.payload)
        )
    id = await execution_id_of(call)
    await refuse_rounded_decimals(call, body.payload, payload, signal=name, execution_id=id)
    if address:
        by_key = SendSignalByKey(id, name, payload, key, step, path, digest=digest)
        return await reply_with_execution(call, await signal_by_key(call, address, by_key))
    to_step = SendSignalToStep(id, name, payload, key, step, path, digest=digest)
    return await reply_with_execution(call, await call.call_leader(to_step))


async def _operate(call: Call, operation: Operation, key: str | None) -> AnyReply:
    key = idempotency_key_of(call, key)
    view = await call.call_leader(OperateOnExecution(await execution_id_of(call), operation, key=key or ""))
    return await reply_with_execution(call, view)


SCHEMAS: Final[dict[str, Json]] = {
    "ForkAnswer": {"oneOf": [ref("Execution"), ref("ForkForecast")]},
    "ForkForecast": SchemaBuilder().schema(ForkPreview),
}
