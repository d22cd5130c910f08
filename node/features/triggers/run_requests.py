"""Builds the request that starts a run of a schedule, and renders the templates in its inputs."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from node.api.ids import new_execution_id
from node.authorization.caller import Caller
from node.coordinator.engine import KeyedSignal, StartOptions, StartRequest
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.errors import RequestInvalid
from node.features.triggers.definition import ScheduleDefinition
from node.features.triggers.input_mapping import DeclaredInputs, MappedInputs, complete_inputs
from node.features.triggers.lookups import previous_scheduled_time
from node.features.triggers.rows import NAME, RunClaim
from node.language import codec
from node.language.v2.expressions.functions import text_of
from node.language.v2.expressions.grammar import CompiledExpression, compile_expression
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.v2.expressions.templates import compile_template
from node.language.v2.expressions.time_zones import with_offset, zone_of
from node.language.values import Value
from node.values.policy_keys import KEY_CHARS_MAX, why_invalid_business_key

WORK_MAX: Final = 100_000
"""The evaluation budget (`ExpressionScope.work_left`) for all inputs of a run: about 0.1 s on the leader."""
_UNKNOWN_REQUEST_FIELD: Final = re.compile(
    r"""(?<![\w.'"/])request\.(?!(?:method|headers|query|body)\b)(\w+)"""
)
_READS_SINCE: Final = re.compile(rb"""schedule\s*(?:\??\.\s*since\b|\[\s*["']since)|\{\{\s*schedule\s*\}\}""")
_encode_claim: Final = msgspec.msgpack.Encoder().encode


def format_local_time(moment: float, zone: str) -> str:
    """Format a time for a workflow. It is in the schedule's zone, with an offset, so it shows the local date."""
    at = datetime.fromtimestamp(int(moment), UTC)
    return at.strftime("%Y-%m-%dT%H:%M:%SZ") if zone == "UTC" else with_offset(at, zone_of(zone)).isoformat()


def reads_since(inputs: bytes) -> bool:
    """Return whether a schedule's decrypted inputs use `schedule.since`, or all of `schedule`."""
    return _READS_SINCE.search(inputs) is not None


def run_request(
    tenant: str,
    name: str,
    definition: ScheduleDefinition,
    inputs: bytes,
    *,
    time: float,
    since: float,
    claim: RunClaim,
    deadline: float = 0.0,
    event: Any = None,
    declared: DeclaredInputs | None = None,
    secrets: Sequence[str] = (),
    backfill_id: str = "",
    most: int = 0,
    priority: int | None = None,
    key: str | None = None,
    by: Caller | None = None,
    id: str = "",
    is_catch_up: bool = False,
) -> StartRequest:
    """Return the request that starts one run.

    `inputs` are the schedule's decrypted inputs. `most` is for a backfill, which has its own concurrency slots. `id` is
    the execution ID, and is required outside the event loop's thread. `secrets` are a webhook's signing secrets.

    Raises `RequestInvalid` if the inputs cannot be rendered.
    """
    since = min(since, time)  # A later manual run may already have covered the whole period.
    body = definition.body
    concurrency = body.concurrency
    slot = f"{NAME}/{name}"
    is_incremental = reads_since(inputs)
    if is_incremental:
        claim = msgspec.structs.replace(claim, reads_since=True)
    needs_previous = is_incremental or b"previous" in inputs or "previous" in (concurrency.key or "")
    schedule = schedule_variables(name, definition, time, since, with_previous=needs_previous)
    if event is not None:
        schedule["event"] = event
    starter = TriggerOrigin(
        NAME,
        name,
        time,
        since,
        f"{slot}/{backfill_id}" if backfill_id else slot,
        most or concurrency.max,
        "queue" if backfill_id or is_catch_up else definition.on_full,
        deadline,
        backfill_id,
        by=claim.by,
    )
    starts = body.signal is None or body.signal.start
    mapped = map_inputs(definition, inputs, schedule, declared, secrets) if starts else MappedInputs(None)
    given = mapped.inputs
    return StartRequest(
        execution_id=id or new_execution_id(),
        workflow_id=body.workflow,
        version=body.version,
        inputs=given,
        extra_classification=mapped.classification,
        slot=evaluate_concurrency_key(concurrency.key, given, schedule, tenant)
        if concurrency.key is not None and not backfill_id
        else None,
        slot_of=concurrency.key or "",
        priority=body.priority if priority is None else priority,
        tags=body.tags,
        idempotency_key=key,
        tenant=tenant,
        by=by or Caller(f"schedule:{name}", tenant, "", "schedule"),
        starter=starter,
        claim=_encode_claim(claim),
        options=start_options(definition, schedule),
    )


def start_options(definition: ScheduleDefinition, schedule: dict[str, Any]) -> StartOptions | None:
    """Return the conflict rule of a run, or the signal that it sends and its key. Raises `RequestInvalid`."""
    body = definition.body
    if (signal := body.signal) is None:
        return None if body.on_conflict == "queue" else StartOptions(on_conflict=body.on_conflict)
    if "event" not in schedule:
        raise RequestInvalid("signal: only a delivery can send one; use `schedules run NAME --delivery ID`")
    scope, field = ExpressionScope(_names(schedule)), "key"
    scope.work_left = WORK_MAX
    try:
        value = compile_expression(signal.key).evaluate(scope)
        key, field = "" if value is None or isinstance(value, dict | list) else text_of(value), "payload"
        default = "request.body" if definition.webhook is not None else "schedule.event"
        payload = codec.encode(compile_expression(signal.payload or default).evaluate(scope))
    except (ExpressionError, codec.CodecError) as error:
        raise RequestInvalid(f"signal.{field} cannot be evaluated: {error}") from None
    if problem := why_invalid_business_key(key):
        raise RequestInvalid(f"signal.key: {problem}")
    return StartOptions(key, signal=KeyedSignal(signal.name, payload, starts=signal.start))


def schedule_variables(
    name: str, definition: ScheduleDefinition, time: float, since: float, *, with_previous: bool = True
) -> dict[str, Any]:
    """Return the fields of `schedule` in input templates, except for `event`. `previous` takes a search to find."""
    times = {"time": time, "since": since}
    if with_previous and definition.rule is not None:
        times["previous"] = previous_scheduled_time(definition, time)
    return {"name": name} | {field: format_local_time(at, definition.zone) for field, at in times.items()}


def _names(schedule: dict[str, Any]) -> dict[str, Any]:
    """Return the names that a schedule's expressions can read."""
    return {"schedule": schedule, **({"request": schedule["event"]} if "event" in schedule else {})}


def evaluate_delivery_id(text: str, request: dict[str, Any], all_headers: dict[str, str]) -> str:
    """Evaluate a webhook's `deduplicate_by`. Returns "" if the delivery has no ID. Raises `RequestInvalid`.

    `all_headers` includes the credentials that were removed from `request`, so the result may be stored only as a hash.
    """
    unfiltered = {**request, "headers": all_headers | request["headers"]}
    scope = ExpressionScope({**unfiltered, "request": unfiltered})
    scope.work_left = WORK_MAX
    may_quote_credentials = False
    try:
        expression = compile_expression(text)
        if expression.names & {"headers", "request"}:
            may_quote_credentials = len(all_headers) > len(request["headers"])
        value = expression.evaluate(scope)
        return "" if value is None else text_of(value)
    except ExpressionError as error:
        why = (
            "cannot be evaluated for this request (the details could reveal a credential in its headers)"
            if may_quote_credentials
            else str(error)
        )
        raise RequestInvalid(
            f"deduplicate_by: {why}; to accept deliveries without an ID, add `?? null`"
        ) from None


def map_inputs(
    definition: ScheduleDefinition,
    inputs: bytes,
    schedule: dict[str, Any],
    declared: DeclaredInputs | None,
    secrets: Sequence[str] = (),
) -> MappedInputs:
    """Return the inputs of a run, including those that its delivery or event fills. Raises `RequestInvalid`."""
    if declared is None or "event" not in schedule:
        return MappedInputs(render_inputs(inputs, schedule))
    event = schedule["event"]
    return _render(
        inputs, schedule, lambda given: complete_inputs(definition, inputs, given, event, declared, secrets)
    )


def render_inputs(inputs: bytes, schedule: dict[str, Any]) -> bytes | None:
    """Return the inputs with their templates rendered, or None if there are none. Raises `RequestInvalid`."""
    return _render(inputs, schedule, codec.encode) if inputs else None


def _render[T](inputs: bytes, schedule: dict[str, Any], encode: Callable[[dict[str, Value]], T]) -> T:
    scope = ExpressionScope(_names(schedule))
    scope.work_left = WORK_MAX
    what = "the inputs of the schedule"
    try:
        mapping = codec.decode(inputs) if inputs else {}
        template = compile_template(mapping)  # Can fail if a newer release saved it.
        if template is None:
            return encode(mapping)
        if any("request" in expression.names for expression in template.expressions):
            what = "the input mapping"
        return encode(template.fill(scope))
    except (ExpressionError, codec.CodecError, RecursionError) as error:
        text = f"{what} cannot be evaluated: {error}"
        if ("'event'" in text or "'request'" in text) and "event" not in schedule:
            text += (
                "; only a run started by an event or a delivery has one. To replay a delivery, use "
                "`schedules run NAME --delivery ID`"
            )
        raise RequestInvalid(text) from None


def evaluate_concurrency_key(text: str, inputs: bytes | None, schedule: dict[str, Any], tenant: str) -> str:
    """Evaluate `concurrency.key` like a policy key, with `schedule` also in scope. Raises `RequestInvalid`."""
    given = codec.decode(inputs) if inputs is not None else {}
    scope = ExpressionScope({"inputs": given, "tenant": tenant, **_names(schedule)})
    scope.work_left = WORK_MAX
    try:
        value = compile_expression(text).evaluate(scope)
    except ExpressionError as error:
        raise RequestInvalid(f"concurrency.key: {error}") from None
    key = "" if value is None or isinstance(value, dict | list) else text_of(value)
    if not 0 < len(key) <= KEY_CHARS_MAX:
        raise RequestInvalid(f"concurrency.key must evaluate to a string of 1 to {KEY_CHARS_MAX} characters")
    return key


def check_input_templates(inputs: bytes, *, is_webhook: bool) -> Sequence[CompiledExpression]:
    """Return the expressions in the inputs. Raises `ExpressionError` if one can never be evaluated."""
    template = compile_template(codec.decode(inputs))
    expressions = template.expressions if template is not None else ()
    known = {"schedule", "request"} if is_webhook else {"schedule"}
    hint = (
        "request.body, .headers, .query or .method"
        if is_webhook
        else "schedule.time, .since, .previous, .name or .event"
    )
    for expression in expressions:
        if expression.secrets:
            raise ExpressionError("secrets can be read only by steps, not by the inputs of a schedule")
        for call in expression.calls:
            if call.name in ("link", "now"):
                raise ExpressionError(
                    f"{call.name}() is available only in steps; use schedule.time for the scheduled time",
                    None,
                    expression.text,
                )
        if (
            is_webhook
            and "request" in expression.names
            and (found := _UNKNOWN_REQUEST_FIELD.search(expression.text))
        ):
            raise ExpressionError(f"a request has no field {found[1]!r}; use {hint}", None, expression.text)
        unknown = sorted(expression.names - known) + sorted(expression.nodes)
        if unknown:
            raise ExpressionError(
                f"{unknown[0]!r} is not available here; use {hint}",
                None,
                expression.text,
            )
    return expressions
