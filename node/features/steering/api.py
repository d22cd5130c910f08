"""/v1/executions/{id}/pause and its like: what people and programs do to one execution."""

from __future__ import annotations

from typing import Annotated, Any, Final, get_args

from msgspec import UNSET, Meta, Raw, Struct, UnsetType
from msgspec.structs import asdict, replace

from node.api.bodies import (
    AnyValue,
    Because,
    By,
    InputsObject,
    LoopPath,
    OperationBody,
    ShortText,
    WorkflowObject,
    encoded,
    encoded_inputs,
    encoded_value,
    read_json_object,
)
from node.api.idempotency import idempotency_key_of
from node.api.ids import new_execution_id
from node.api.marked_bodies import into_execution
from node.api.openapi.schema import (
    CHANGES,
    CHANGES_WITH_CONTENT,
    COUNT,
    TEXT,
    TIME,
    TIME_OR_NULL,
    Json,
    object_of,
    ref,
)
from node.api.problems import ApiError, invalid_value
from node.api.questions import Signal, SignalTo
from node.api.refusals import KeepsRefusals, StepRefusal
from node.api.render import execution_reply, time_or_null, time_text, write_object
from node.api.replies import AnyReply, Reply, as_json
from node.api.router import FOUND, Route
from node.api.server import Call
from node.api.short_ids import execution_id_of
from node.caller import DRY_RUN, acting_as
from node.coordinator.engine import Status
from node.coordinator.operations import (
    Forecast,
    Fork,
    Operation,
    Pause,
    Reason,
    Resume,
    Retry,
    Skip,
    Terminate,
    Why,
)
from node.coordinator.state.levels import LEVEL_0_23, RECORDING_LEVEL
from node.errors import Conflict, Problem, ThaiyyalError
from node.features.steering.questions import Cancel, ExplainExecution, ForecastFork, Operate
from node.rights.permissions import Permission
from node.rights.step_schema import STEP_THINGS
from node.telemetry.trace_ids import current_trace
from workflow.level2.decisions import signal_chars_max

TAG: Final = "executions"

_NIL: Final = b"\xc0"
_EMPTY: Final = b"\x80"


class CancelBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/executions/{id}/cancel`."""

    reason: Because = ""


class SignalBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/executions/{id}/signals/{name}`. Under a `key` the signal counts once, however often it is sent.
    With `step`, and in a loop `path`, it is for that one alone, which has to wait for it. To decide an approval in
    a loop, send `step` and `path`, or a `key`, so that a repeated request cannot decide the next round. With
    `require_path`, such an approval refuses a signal without `path`, unless only its first round is waiting."""

    payload: Annotated[Raw, Meta(description="Any JSON value; null without one.")] | UnsetType = UNSET
    key: ShortText | None = None
    step: ShortText | None = None
    path: LoopPath = []
    require_path: bool = False


class SkipBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/executions/{id}/steps/{step}/skip`. `value` is taken as the step's result; `path`: its loop path."""

    value: AnyValue | UnsetType = UNSET
    path: LoopPath = []
    reason: Because = ""
    by: By = ""
    key: ShortText | None = None


class ForkBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/executions/{id}/fork`: from the state after the event `at`, or from a step, in a loop with its `path`.
    `inputs` replaces the inputs; `results` gives results, named like `discount[2]` in a loop. `workflow` or `version`
    is another definition."""

    from_step: ShortText | None = None
    inputs: InputsObject | UnsetType = UNSET
    results: (
        Annotated[Raw, Meta(description="Results by step id.", extra_json_schema={"type": "object"})]
        | UnsetType
    ) = UNSET
    reason: Because = ""
    by: By = ""
    key: ShortText | None = None
    at: Annotated[int, Meta(ge=1, le=2**31 - 1)] | None = None
    path: LoopPath = []
    workflow: WorkflowObject | UnsetType = UNSET
    version: Annotated[int, Meta(ge=1, le=2**31 - 1)] | None = None
    paused: bool = False
    dry_run: bool = False


_EXECUTION: Final = {200: "Execution", 202: "Execution"}


def _operation(request: str, name: str, body: type[Struct] = OperationBody, value: str = "") -> Route:
    """`value`: the field of the body that enters the execution."""
    return Route(
        request,
        name,
        Permission.OPERATE,
        _EXECUTION,
        body=body,
        marked=into_execution(value) if value else None,
        body_optional=True,
        problems=CHANGES,
        thing=FOUND,
        row="executions id",
    )


@_operation("POST /v1/executions/{id}/cancel", "cancelExecution", CancelBody)
async def cancel(call: Call) -> AnyReply:
    """Cancel; 202 when `cancelling` is durable, 200 when it has ended already."""
    fields = await call.read(CancelBody)
    view = await call.ask(Cancel(await execution_id_of(call), reason=fields.reason))
    return execution_reply(view)


@Route(
    "GET /v1/executions/{id}/why",
    "explainExecution",
    Permission.READ,
    {200: "Why"},
    problems=(400, 404, 503),
    thing=FOUND,
)
async def why(call: Call) -> AnyReply:
    """Why each of its steps does not go on, and what would change it; and what its steps were refused."""
    why = await call.ask(ExplainExecution(await execution_id_of(call)))
    return Reply(as_json(_why_object(why) | {"refused": await _refused(call, why.execution_id)}))


async def _refused(call: Call, execution_id: str) -> list[dict[str, Any]]:
    """Each thing once for a step. The rest is told also where these cannot be had."""
    try:
        kept = [part for part in call.node.background.values() if isinstance(part, KeepsRefusals)]
        found = await call.node.opening.texts(
            [each for part in kept for each in await part.refusals(execution_id)]
        )
    except ThaiyyalError:
        return []
    first: dict[tuple[str, str], StepRefusal] = {}
    for each in found:
        first.setdefault((each.step, each.text), each)
    return [asdict(each) | {"time": time_text(each.time)} for each in first.values()]


@_operation("POST /v1/executions/{id}/pause", "pauseExecution")
async def pause(call: Call) -> AnyReply:
    """Hand out nothing more of it; what runs goes on, timers and signals are taken; 202 when that is durable."""
    fields = await call.read(OperationBody)
    return await _operate(call, Pause(fields.by, fields.reason), fields.key)


@_operation("POST /v1/executions/{id}/resume", "resumeExecution")
async def resume(call: Call) -> AnyReply:
    """Go on with a paused execution; 202 when that is durable, 409 when it is not paused."""
    fields = await call.read(OperationBody)
    return await _operate(call, Resume(fields.by, fields.reason), fields.key)


@Route(
    "POST /v1/executions/{id}/terminate",
    "terminateExecution",
    Permission.OPERATE,
    {200: "Execution"},
    body=OperationBody,
    body_optional=True,
    problems=CHANGES,
    thing=FOUND,
    row="executions id",
)
async def terminate(call: Call) -> AnyReply:
    """End the execution and the children that it waits for immediately. Interrupted writes are recorded as in doubt."""
    fields = await call.read(OperationBody)
    return await _operate(call, Terminate(fields.by, fields.reason), fields.key)


@_operation("POST /v1/executions/{id}/retry", "retryExecution")
async def retry(call: Call) -> AnyReply:
    """Continue a failed execution from its unfinished steps.

    A write that is in doubt keeps its idempotency key, and a write that has succeeded is not sent again.
    """
    fields = await call.read(OperationBody)
    return await _operate(call, Retry(fields.by, fields.reason), fields.key)


@_operation("POST /v1/executions/{id}/steps/{step}/skip", "skipStep", SkipBody, "value")
async def skip(call: Call) -> AnyReply:
    """Take a value as the result of a step that waits or has failed, and go on.

    409 when the step runs, is done, or has not been reached.
    """
    fields = await call.read(SkipBody)
    value = _NIL if fields.value is UNSET else encoded_value(bytes(fields.value), "value")
    step = call.parameters["step"]
    operation = Skip(step, tuple(fields.path), value, fields.by, fields.reason)
    return await _operate(call, operation, fields.key)


@Route(
    "POST /v1/executions/{id}/fork",
    "forkExecution",
    Permission.OPERATE,
    {200: "ForkAnswer", 202: "Execution"},
    body=ForkBody,
    marked=into_execution("results"),
    problems=tuple(sorted({*CHANGES_WITH_CONTENT, 429})),
    thing=FOUND,
    row="executions id",
)
async def fork(call: Call) -> AnyReply:
    """Start an execution with the results that this one had at an event, or before a step; this one is kept.

    A dry run answers 200 with what would be kept and run, and waits for nobody's agreement.
    """
    fields = await call.read(ForkBody)
    _check_fork(fields)
    inputs = None if fields.inputs is UNSET else encoded_inputs(bytes(fields.inputs), "inputs") or _EMPTY
    results: dict[str, bytes] = {}
    if fields.results is not UNSET:
        given = read_json_object(bytes(fields.results), "results")
        results = {name: encoded(value, f"results.{name}") for name, value in given.items()}
    operation = Fork(
        new_execution_id(),
        fields.from_step or "",
        inputs,
        results,
        fields.by,
        fields.reason,
        current_trace.get(),
        at=fields.at,
        path=tuple(fields.path),
        workflow=None if fields.workflow is UNSET else bytes(fields.workflow),
        version=fields.version,
        is_paused=fields.paused,
    )
    if (operation.is_new or fields.dry_run) and call.node.level() < RECORDING_LEVEL:
        raise Conflict(
            f"a fork with `at`, `path`, `workflow`, `version`, `paused` or `dry_run` needs feature level "
            f"{RECORDING_LEVEL} of the cluster: upgrade all nodes first"
        )
    key = idempotency_key_of(call, fields.key)
    if fields.dry_run and call.caller.asks:
        call.caller = replace(call.caller, agreed=(DRY_RUN,))
    with acting_as(call.caller):
        if operation.workflow is not None:
            await call.check_sent_along()
        id = await execution_id_of(call)
        if fields.dry_run:
            return Reply(as_json(_forecast_object(await call.ask(ForecastFork(id, operation)))))
        return execution_reply(await call.ask(Operate(id, operation, key=key or "")), is_new=True)


def _check_fork(fields: ForkBody) -> None:
    """Raises ApiError for what the types of its fields do not say."""
    if fields.at is None and fields.from_step is None:
        text = "give `from_step`, or `at`: the number of an event"
        raise ApiError("missing_field", text, problems=[Problem(path="from_step", message=text)])
    if fields.at is not None and fields.from_step is not None:
        raise invalid_value("at", "`at` and `from_step` are both given; send one of them")
    if fields.path and fields.from_step is None:
        raise invalid_value("path", "goes with `from_step` only: an event has its own round")
    if fields.workflow is not UNSET and fields.version is not None:
        raise invalid_value("version", "`workflow` and `version` are both given; send one of them")


def _forecast_object(forecast: Forecast) -> dict[str, Any]:
    lists = ("kept", "runs", "writes_again")
    return asdict(forecast) | {name: [asdict(each) for each in getattr(forecast, name)] for name in lists}


@_operation("POST /v1/executions/{id}/signals/{name}", "signalExecution", SignalBody, "payload")
async def signal(call: Call) -> AnyReply:
    """Hand a value to the step that waits for this signal, now or later; 202 when that is durable. An approval takes
    `{"approved": true}` or `{"approved": false}`, with a `comment` if you like, of those who may decide; one
    with choices takes `{"choice": …}`, and the answers to a form stand beside that.

    The status is 409 if the execution has ended, or if an approval is past its first round and is not waiting. It is
    429 if the execution has too many unread signals.
    """
    name = call.parameters["name"]
    if not 0 < len(name) <= signal_chars_max:
        text = f"a signal's name has 1 to {signal_chars_max} characters"
        raise ApiError("invalid_value", text, problems=[Problem(path="name", message=text)])
    fields = await call.read(SignalBody)
    payload = _NIL if fields.payload is UNSET else encoded_value(bytes(fields.payload), "payload")
    if fields.path and not fields.step:
        text = "`path` is that of a step: say which, with `step`"
        raise ApiError("invalid_value", text, problems=[Problem(path="step", message=text)])
    key, id = idempotency_key_of(call, fields.key) or "", await execution_id_of(call)
    if fields.step and (fields.path or call.node.level() >= 6):  # an earlier leader knows the name alone
        return execution_reply(
            await call.ask(SignalTo(id, name, payload, key, fields.step, tuple(fields.path)))
        )
    signal_type = SignalTo if fields.require_path and call.node.level() >= LEVEL_0_23 else Signal
    return execution_reply(await call.ask(signal_type(id, name, payload, key)))


async def _operate(call: Call, operation: Operation, key: str | None) -> AnyReply:
    key = idempotency_key_of(call, key)
    view = await call.ask(Operate(await execution_id_of(call), operation, key=key or ""))
    return execution_reply(view)


def _why_object(why: Why) -> dict[str, Any]:
    """As JSON, times as texts."""
    return {
        "execution_id": why.execution_id,
        "status": why.status,
        "text": why.text,
        "to_change": why.to_change,
        "reasons": [_reason_object(reason) for reason in why.reasons],
        "more": why.more,
        "writes": [write_object(write) for write in why.writes],
        "more_writes": why.has_more_writes,
    }


def _reason_object(reason: Reason) -> dict[str, Any]:
    return {
        "step": reason.step,
        "path": list(reason.path),
        "code": reason.code,
        "text": reason.text,
        "to_change": reason.to_change,
        "detail": reason.detail,
        "since": time_or_null(reason.since),
        "until": time_or_null(reason.until),
    }


def _places(description: str, more: dict[str, Json]) -> Json:
    items = object_of({"step": TEXT, "path": {"type": "array", "items": COUNT}} | more)
    return {"type": "array", "description": f"{description} At most 1,000.", "items": items}


_EVENT: Final[Json] = {"type": ["integer", "null"], "minimum": 1}
_FLAG: Final[Json] = {"type": "boolean"}
SCHEMAS: Final[dict[str, Json]] = {
    "ForkAnswer": {
        "oneOf": [{"$ref": f"#/components/schemas/{name}"} for name in ("Execution", "ForkForecast")]
    },
    "ForkForecast": object_of(
        {
            "origin": TEXT,
            "at": _EVENT | {"description": "Null: from a step, with all that does not follow it."},
            "kept": _places(
                "Results. `stale`: what one has read, and the fork has otherwise.",
                {"stale": {"type": "array", "items": TEXT}, "given": _FLAG},
            ),
            "runs": _places(
                "`certain`: unless something fails. `expected`: that, or the origin has run it there.",
                {"certain": _FLAG, "expected": _FLAG},
            ),
            "writes_again": _places(
                "Writes and children of `runs` that the origin had too. The fork sends them under new keys. "
                "`in_doubt`: the write, or a write of the child, is in doubt in the origin.",
                {"event": _EVENT, "in_doubt": _FLAG},
            ),
            "counts": object_of(dict.fromkeys(("kept", "stale", "runs", "writes_again"), COUNT)),
            "lines": {"type": "array", "items": TEXT, "description": "The same for people."},
        }
    ),
    "Why": object_of(
        {
            "execution_id": TEXT,
            "status": {"enum": list(get_args(Status))},
            "text": {"type": "string", "description": "What holds the execution as a whole."},
            "to_change": {"type": "string", "description": "What would change it: a command, often."},
            "reasons": {
                "type": "array",
                "items": object_of(
                    {
                        "step": TEXT,
                        "path": {"type": "array", "items": COUNT},
                        "code": {"type": "string", "description": "Stable; docs/api.md lists them."},
                        "text": TEXT,
                        "to_change": TEXT,
                        "detail": {"type": "object"},
                        "since": TIME_OR_NULL,
                        "until": TIME_OR_NULL,
                    }
                ),
            },
            "more": {"type": "integer", "minimum": 0, "description": "Reasons that were left out."},
            "writes": {
                "type": "array",
                "items": ref("Write"),
                "description": "In-doubt writes, then the writes that a retry would send, including those of children.",
            },
            "more_writes": {"type": "boolean", "description": "Whether the list of writes was cut off."},
            "refused": {
                "type": "array",
                "description": "What the access rules have refused to its steps, also where they went on.",
                "items": object_of(
                    {
                        "step": TEXT,
                        "attempt": COUNT,
                        "time": TIME,
                        "text": TEXT,
                        "action": {"enum": list(STEP_THINGS)},
                        "thing": TEXT,
                        "rules": {"type": "array", "items": TEXT, "description": "None: nothing permits it."},
                        "to_change": TEXT,
                    }
                ),
            },
        }
    ),
}
