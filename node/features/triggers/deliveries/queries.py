"""The leader queries and mutations for webhooks, events and stored deliveries."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.api.shared.writes.repeated import RetryCheck, check_rerun
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.operations import RetryOperation
from node.coordinator.state.executions.execution import PHASE_MASK, Execution, Gate, SegmentPhase
from node.coordinator.state.executions.idempotency_table import SENDER_KEY_SUFFIX
from node.coordinator.state.executions.program import Program
from node.errors import Conflict, ConsentRequired, Forbidden, NotFound, TooLarge
from node.features.triggers import state as commands
from node.features.triggers.definition import INPUTS_BYTES_MAX, definition_of
from node.features.triggers.deliveries.privacy import has_personal_data, visible_part
from node.features.triggers.input_mapping import DeclaredInputs
from node.features.triggers.lookups import declared_inputs, possible_definitions, possible_plans
from node.features.triggers.rows import DELIVERIES, SCHEDULE_PROGRESS, DeliveryResponse, WebhookDelivery
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.stored_deliveries import may_have_been_resent, without_request
from node.features.triggers.views import get_authorized_schedule
from node.language import codec
from node.language.messages import ControlPlan
from node.values.fields import BigValue, Plain, Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_STARTED_MAX: Final = 1000
"""The most runs that one request can start. The leader finds the matches without yielding to its event loop."""
_POLL_S_MAX: Final = 5.0
"""The longest wait in one query, well below the timeout of calls between nodes."""
_ERROR_VALUE_PREFIX: Final = codec.encode({"error": None, "failed_step": None}).partition(codec.encode(None))[
    0
]
"""The first bytes of the value that replaces a step's result if its failure is handled (`error_value`)."""


class WebhookView(Struct, frozen=True, array_like=True):
    """The data needed to verify a webhook delivery and start its run. `now` is the time on the voters' clocks."""

    definition: Plain
    inputs: Value | None
    key: Value
    since: float
    now: float
    is_marked: bool = False  # If the workflow has classified data, deliveries are stored only in their runs.
    is_paused: bool = False
    may_respond: bool = False  # The workflow has a `respond` step.
    declared: DeclaredInputs | None = None


class GetWebhook(Query[WebhookView], frozen=True, tag=9):
    """Returns the webhook of a schedule. Raises `NotFound`."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator) -> WebhookView:
        key = self.tenant, self.name
        schedule = get_authorized_schedule(leader, key)
        if not schedule.hook:
            raise NotFound(f"{self.name!r} has no webhook")
        progress = SCHEDULE_PROGRESS.of(leader.state)[key]
        now = leader.consensus_wall_time()
        body = definition_of(schedule.definition).body
        return WebhookView(
            schedule.definition,
            schedule.inputs or None,
            schedule.hook,
            progress.since,
            now,
            has_personal_data(leader, key),
            progress.paused is not None,
            body.signal is None
            and any(
                plan.responders
                for plan in possible_plans(leader.state, self.tenant, schedule.workflow, body.version)
            ),
            declared_inputs(leader.state, self.tenant, schedule.definition),
        )


class EventMatch(Struct, frozen=True, array_like=True):
    """A schedule that an event starts. `event` is the event's index in the query; `now` is as in `WebhookView`."""

    event: int
    name: str
    definition: Plain
    inputs: Value | None
    since: float
    now: float
    is_seen: bool = True
    """Whether the sender may see the schedule. If not, the response omits it."""
    declared: DeclaredInputs | None = None


class FindSchedulesByEvent(Query[list[EventMatch]], frozen=True, tag=10):
    """Finds the schedules that match each (event type, source) and that the caller is allowed to start.

    Raises `AgreementNeeded` or `TooLarge`.
    """

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    events: list[tuple[str, str]]

    async def execute(self, leader: Coordinator) -> list[EventMatch]:
        schedules, found, now = SCHEDULES.of(leader.state), [], leader.consensus_wall_time()
        for number, (kind, source) in enumerate(self.events):
            for name in schedules.started_by(self.tenant, kind):
                schedule = schedules[self.tenant, name]
                source_filter = definition_of(schedule.definition).body.when.get("source")
                if source_filter in (None, source) and leader.authorizer.may_start(
                    schedule.workflow, or_wait=True
                ):
                    since = SCHEDULE_PROGRESS.of(leader.state)[self.tenant, name].since
                    inputs = schedule.inputs or None
                    is_visible = leader.authorizer.may_read(workflow_of(schedule.workflow))
                    declared = declared_inputs(leader.state, self.tenant, schedule.definition)
                    found.append(
                        EventMatch(
                            number, name, schedule.definition, inputs, since, now, is_visible, declared
                        )
                    )
            if len(found) > _STARTED_MAX:
                text = f"these events would start more than {_STARTED_MAX} runs; send fewer at a time"
                raise TooLarge(f"{text} (limit: started_max)")
        return found


class GetDelivery(Query[Value], frozen=True, tag=11):
    """Returns the content of a stored webhook delivery. Raises `NotFound`.

    With `refuses_repeats`, it raises `ConsentRequired` if an execution of the delivery may have sent a write, unless
    `idempotency_key` shows that the request is the retry of one that was accepted.
    """

    method = "engine.schedules"
    allowed_callers = "any node"
    is_whole = True  # The content goes to steps, so nothing in it may be masked.
    tenant: str
    name: str
    id: str
    refuses_repeats: bool = False
    idempotency_key: str = ""

    async def execute(self, leader: Coordinator) -> Value:
        key = self.tenant, self.name
        get_authorized_schedule(leader, key)
        row = DELIVERIES.of(leader.state).get((*key, self.id))
        if row is not None and row.lacks_body:
            raise NotFound(
                f"the delivery {self.id!r} of {self.name!r} was rejected before its body was read; have the "
                "sender send it again"
            )
        if row is None or not visible_part(leader, key, row).event:
            retained = leader.state.limits.schedules.deliveries_kept
            text = f"the delivery {self.id!r} of {self.name!r} is not stored"
            if has_personal_data(leader, key):
                raise NotFound(
                    f"{text}, because its workflow has personal data: retry or fork the run, or have the "
                    "delivery sent again"
                )
            raise NotFound(
                f"{text}: only the last {retained} deliveries are stored, up to {INPUTS_BYTES_MAX} bytes each, "
                "and only until the webhook's workflow is replaced"
            )
        is_retry = (self.tenant + SENDER_KEY_SUFFIX, self.idempotency_key) in leader.state.dedupe
        if self.refuses_repeats and not is_retry:
            self._check_first_resend(leader)
            if row.execution_id:
                await check_rerun(leader, row.execution_id)
        return row.event

    def _check_first_resend(self, leader: Coordinator) -> None:
        """Raise `ConsentRequired` if the workflow can write, and the delivery has been resent before."""
        state, key = leader.state, (self.tenant, self.name)
        body = definition_of(SCHEDULES.of(state)[key].definition).body
        if may_have_been_resent(state, key, self.id) and any(
            any(each.program.has_effects)
            for each in possible_definitions(state, self.tenant, body.workflow, body.version)
        ):
            raise ConsentRequired(
                "this delivery has been resent before, so a new execution would repeat any writes of that resend. "
                f"`thaiyyal-node schedules log {self.name}` lists its execution",
                field="repeat_writes",
            )


class RecordRejectedDelivery(Mutation[None], frozen=True, tag=131):
    """Logs and stores a rejected delivery."""

    allowed_callers = "any node"
    tenant: str
    name: str
    id: str
    event: Value | None
    reason: str
    http_method: str = ""
    status: int = 0
    lacks_body: bool = False

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        key = self.tenant, self.name
        row = WebhookDelivery(leader.consensus_wall_time(), self.event or b"", self.reason)
        if has_personal_data(leader, key):
            row = without_request(row)
        schedule = SCHEDULES.of(leader.state).get(key)
        if schedule is not None and self.http_method:
            row = replace(
                row,
                method=self.http_method,
                response=DeliveryResponse(self.status),
                workflow=schedule.workflow,
                lacks_body=self.lacks_body,
            )
        command = commands.RecordRejectedDeliveryCommand(self.tenant, self.name, self.id, row)
        await leader.commands.propose(command, size=len(row.event))


class RecordDeliveryResponse(Mutation[None], frozen=True, tag=494):
    """Stores the response to a delivery whose sender has waited for the workflow."""

    allowed_callers = "any node"
    tenant: str
    name: str
    id: str
    response: DeliveryResponse

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        if (self.tenant, self.name, self.id) in DELIVERIES.of(leader.state):
            await leader.commands.propose(
                commands.RecordDeliveryResponseCommand(self.tenant, self.name, self.id, self.response)
            )


class RetryDelivery(Mutation[None], frozen=True, tag=495):
    """Retries the failed execution of a repeated delivery, unless it was resent. Raises `Forbidden` or `Overloaded`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    execution_id: str
    delivery_id: str = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        key = self.tenant, self.name
        schedule = get_authorized_schedule(leader, key)
        if may_have_been_resent(leader.state, key, self.delivery_id):
            return  # Another execution performs the same writes.
        if why := leader.deferred_starts.why_no_start(self.tenant, schedule.changed_by, schedule.workflow):
            raise Forbidden(why)
        # A conflict means that it is already being retried, or that a retry would repeat a write.
        with suppress(Conflict, ConsentRequired):
            await leader.operations.execute(
                self.execution_id, RetryOperation("", "the delivery was repeated"), check=RetryCheck(leader)
            )


class DeliveryOutcome(Struct, frozen=True, array_like=True):
    """The part of an execution from which the response to its delivery is built."""

    status: str
    response: BigValue | None = None  # The result of the first `respond` step that has succeeded.
    result: BigValue | None = None
    is_pending: bool = False  # Whether further waiting may give a response.
    restarted_as: str = ""  # The execution to wait for next.


class AwaitDeliveryOutcome(Query[DeliveryOutcome], frozen=True, tag=12):
    """Waits until a `respond` step has run or none can run any more, or with `until_end` for the execution's end.

    One call waits for at most `_POLL_S_MAX`. Raises `NotFound`, or `Overloaded` if too many clients wait.
    """

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    execution_id: str
    wait_s: float = 0.0
    until_end: bool = False

    async def execute(self, leader: Coordinator) -> DeliveryOutcome:
        changed = asyncio.Event()
        leader.waiters.follow(self.execution_id, changed)
        try:
            outcome = await self._read(leader)
            x = leader.state.executions.get(self.execution_id)
            if x is None or not outcome.is_pending or self.wait_s <= 0:
                return outcome
            with leader.waiters.counted(), ExitStack() as cleanup, suppress(TimeoutError):
                cleanup.callback(leader.starts.admit_client_of_plan(x.plan))
                async with asyncio.timeout(min(self.wait_s, _POLL_S_MAX)):
                    while outcome.is_pending and not leader.commands.is_closed:
                        await changed.wait()
                        changed.clear()
                        outcome = await self._read(leader)
            return outcome
        finally:
            leader.waiters.unfollow(self.execution_id, changed)

    async def _read(self, leader: Coordinator) -> DeliveryOutcome:
        leader.commands.check_caller()
        x, plan = await leader.executions.live_or_ended(self.execution_id)
        for step, output in x.outputs.items():
            if step in plan.responders and not output.startswith(_ERROR_VALUE_PREFIX):
                return DeliveryOutcome(x.status, response=output)
        if x.saga is not None and x.saga.restarted_as:
            return DeliveryOutcome("running", restarted_as=x.saga.restarted_as)
        if not self.until_end and _has_skipped_all_responses(leader, x, plan):
            return DeliveryOutcome("running")  # The response must not depend on how soon the execution fails.
        if x.status:
            result = next((x.outputs[step] for step in plan.terminals if step in x.outputs), None)
            return DeliveryOutcome(x.status, result=result if self.until_end else None)
        # These last much longer than a sender waits.
        is_held = x.gate in (Gate.BUDGET, Gate.DELAY) or x.paused is not None
        return DeliveryOutcome("running", is_pending=not is_held)


def _has_skipped_all_responses(leader: Coordinator, x: Execution, plan: ControlPlan) -> bool:
    """Return whether no `respond` step can run any more, given that none has a result."""
    definition = leader.state.definitions.get(x.plan)
    program = definition.program if definition is not None else Program(plan)
    if program.restarts and not x.status:
        return False
    if plan.code_step is not None and plan.responders:
        return x.status == "completed"
    phases = (x.phases[program.local[program.segment_of(step)]] & PHASE_MASK for step in plan.responders)
    return all(phase in (SegmentPhase.DONE, SegmentPhase.SKIPPED) for phase in phases)
