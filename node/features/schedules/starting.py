"""A run on its way to the engine: the request that starts it, with its inputs filled in."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from node.api.ids import new_execution_id
from node.caller import Caller
from node.coordinator.engine import StartRequest
from node.coordinator.state.starter import Starter
from node.errors import RequestInvalid
from node.features.schedules.definition import Definition
from node.features.schedules.rows import NAME, Claim
from node.values.policy_keys import KEY_CHARS_MAX
from workflow import codec
from workflow.level2.functions import text_of
from workflow.level2.grammar import compile_expression
from workflow.level2.scope import ExpressionError, Scope
from workflow.level2.templates import compile_template
from workflow.level2.zones import with_offset, zone_of

WORK_MAX: Final = 100_000
"""`Scope.work_left` of all inputs of a run: some 0.1 s, on the leader."""
_encode_claim: Final = msgspec.msgpack.Encoder().encode


def moment_text(moment: float, zone: str) -> str:
    """As a workflow gets it: on the clocks of the schedule, with their offset, so that it names a day."""
    at = datetime.fromtimestamp(int(moment), UTC)
    return at.strftime("%Y-%m-%dT%H:%M:%SZ") if zone == "UTC" else with_offset(at, zone_of(zone)).isoformat()


def run_request(
    tenant: str,
    name: str,
    definition: Definition,
    inputs: bytes,
    *,
    time: float,
    since: float,
    claim: Claim,
    late: float = 0.0,
    event: Any = None,
    batch: str = "",
    most: int = 0,
    priority: int | None = None,
    key: str | None = None,
    by: Caller | None = None,
    id: str = "",
) -> StartRequest:
    """The start of one run. `inputs` are those of the schedule, opened. `most`: of a backfill, which has turns of its
    own. `id`: of the execution; in another thread than the event loop's it has to be given. Raises RequestInvalid when
    the inputs cannot be filled in."""
    since = min(since, time)  # somebody has asked for a run since it was due: nothing is left to cover
    body = definition.body
    turns = body.concurrency
    slot = f"{NAME}/{name}"
    schedule = schedule_names(name, definition, time, since)
    if event is not None:
        schedule["event"] = event
    starter = Starter(
        NAME,
        name,
        time,
        since,
        f"{slot}/{batch}" if batch else slot,
        most or turns.max,
        "queue" if batch else definition.on_full,
        late,
        batch,
        by=claim.by,
    )
    given = filled(inputs, schedule)
    return StartRequest(
        execution_id=id or new_execution_id(),
        workflow_id=body.workflow,
        version=body.version,
        inputs=given,
        slot=key_of(turns.key, given, schedule, tenant) if turns.key is not None and not batch else None,
        slot_of=turns.key or "",
        priority=body.priority if priority is None else priority,
        tags=body.tags,
        idempotency_key=key,
        tenant=tenant,
        by=by or Caller(f"schedule:{name}", tenant, "", "schedule"),
        starter=starter,
        claim=_encode_claim(claim),
    )


def schedule_names(name: str, definition: Definition, time: float, since: float) -> dict[str, Any]:
    """What `schedule` is in the inputs of a run; beside an event."""
    zone = definition.zone
    return {"name": name, "time": moment_text(time, zone), "since": moment_text(since, zone)}


def filled(inputs: bytes, schedule: dict[str, Any]) -> bytes | None:
    """The inputs with their templates filled in; None: there are none. Raises RequestInvalid."""
    if not inputs:
        return None
    scope = Scope({"schedule": schedule})
    scope.work_left = WORK_MAX
    try:
        template = compile_template(codec.decode(inputs))  # of a newer version, perhaps
        if template is None:
            return inputs
        return codec.encode(template.fill(scope))
    except (ExpressionError, codec.CodecError) as error:
        text = f"the inputs of the schedule cannot be filled in: {error}"
        if "'event'" in text and "event" not in schedule:
            text += "; only events and deliveries bring one, also again: `schedules run NAME --delivery ID`"
        raise RequestInvalid(text) from None


def key_of(text: str, inputs: bytes | None, schedule: dict[str, Any], tenant: str) -> str:
    """As keys of policies: of the inputs, and of the event or due time. Raises RequestInvalid."""
    given = codec.decode(inputs) if inputs is not None else {}
    scope = Scope({"inputs": given, "schedule": schedule, "tenant": tenant})
    scope.work_left = WORK_MAX
    try:
        value = compile_expression(text).evaluate(scope)
    except ExpressionError as error:
        raise RequestInvalid(f"concurrency.key: {error}") from None
    key = "" if value is None or isinstance(value, dict | list) else text_of(value)
    if not 0 < len(key) <= KEY_CHARS_MAX:
        raise RequestInvalid(f"concurrency.key gives no text of 1 to {KEY_CHARS_MAX} characters")
    return key


def check_inputs(inputs: bytes) -> None:
    """Raises ExpressionError for templates that could never be filled in."""
    template = compile_template(codec.decode(inputs))
    for expression in template.expressions if template is not None else ():
        if expression.secrets:
            raise ExpressionError("secrets are read by steps, not by the inputs of a schedule")
        for call in expression.calls:
            if call.name in ("link", "now"):
                raise ExpressionError(
                    f"{call.name}() is for steps; schedule.time is the due time", None, expression.text
                )
        unknown = sorted(expression.names - {"schedule"}) + sorted(expression.nodes)
        if unknown:
            raise ExpressionError(
                f"there is no {unknown[0]!r} here, only schedule.time, .since, .name and .event",
                None,
                expression.text,
            )
