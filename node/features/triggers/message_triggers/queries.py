"""The leader queries and mutations for message triggers, sent by consuming nodes and by the API."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from node.authorization.permissions import Permission
from node.cluster.rpc.queries import Mutation, OnceKey, Query
from node.coordinator.run.commands.starts import MESSAGE_REFUSED
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotFound, OutcomeUnknown, RequestInvalid, Unavailable
from node.features.triggers.definition import definition_of
from node.features.triggers.input_mapping import DeclaredInputs
from node.features.triggers.lookups import declared_inputs, is_workflow_classified
from node.features.triggers.message_triggers import state as commands
from node.features.triggers.message_triggers.leader_state import (
    consumer_requirements,
    eligible_nodes,
    explain_no_node,
    registry_of,
)
from node.features.triggers.message_triggers.ledger import LedgerStep, PartitionLedger
from node.features.triggers.message_triggers.losses import (
    SHORT_CAPACITY,
    backlog_capacity,
    is_recorded,
    queues_everything,
)
from node.features.triggers.message_triggers.rows import PARTITIONS, TRIGGERS, MessageTrigger, paused_of
from node.features.triggers.message_triggers.validation import build_trigger, retains_positions
from node.features.triggers.message_triggers.wire import (
    PEEK_METHOD,
    PEEK_TIMEOUT_S,
    PeekedMessage,
    PeekRequest,
)
from node.features.triggers.rows import NAME
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.runs.claims import count_waiting_runs
from node.features.triggers.views import ScheduleView, get_authorized_schedule, schedule_view
from node.values.fields import BigValue, Plain, Value
from thaiyyal.api.workflows.names import VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_METHOD: Final = "engine.triggers"


class ConsumerConfig(Struct, frozen=True, array_like=True):
    """The parts of a schedule that a consuming node needs."""

    trigger: MessageTrigger
    definition: Plain
    inputs: Value | None
    declared: DeclaredInputs | None = None


class GetConsumerConfig(Query[ConsumerConfig], frozen=True, tag=1):
    """Returns a trigger's configuration. Raises `Conflict` if its stamp has changed."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    name: str
    stamp: int

    async def execute(self, leader: Coordinator) -> ConsumerConfig:
        trigger = TRIGGERS.of(leader.state).get((self.tenant, self.name))
        if trigger is None or trigger.stamp != self.stamp:
            raise Conflict("the schedule was changed in the meantime")
        schedule = SCHEDULES.of(leader.state)[self.tenant, self.name]
        declared = declared_inputs(leader.state, self.tenant, schedule.definition)
        return ConsumerConfig(trigger, schedule.definition, schedule.inputs or None, declared)


class ReadSessionProgress(Struct, frozen=True, array_like=True):
    """The progress of a read session, and the capacity for more starts.

    `steps` is the number of committed steps. `room` is the number of executions that can start, and `why` explains that
    limit. `is_short` means that capacity is low, so the holder should check again before its next starts.
    """

    steps: int
    room: int
    why: str
    is_short: bool = True
    messages: int = 0  # The number of messages that the partition has started so far.


class GetReadSessionProgress(Query[ReadSessionProgress | None], frozen=True, tag=2):
    """Returns the progress of a read session, or None if the session has been superseded."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    name: str
    partition: str
    reading: int

    async def execute(self, leader: Coordinator) -> ReadSessionProgress | None:
        state, key = leader.state, (self.tenant, self.name)
        row = PARTITIONS.of(state).get((*key, self.partition))
        if row is None or row.ledger.reading != self.reading:
            return None
        steps, waiting_max = row.ledger.steps, state.limits.schedules.waiting_max
        if row.stamp != TRIGGERS.of(state)[key].stamp or paused_of(state, key) is not None:
            return ReadSessionProgress(
                steps, 0, "the schedule is paused, or has changed", messages=row.messages
            )
        definition = definition_of(SCHEDULES.of(state)[key].definition)
        only_signals = definition.body.signal is not None and not definition.body.signal.start
        if (refusal := leader.starts.refusal(self.tenant, only_signals=only_signals)) is not None:
            return ReadSessionProgress(steps, 0, refusal.message, messages=row.messages)
        if queues_everything(state, key):
            capacity = max(backlog_capacity(leader), waiting_max - state.count_runs(NAME, *key))
            why = "the queued runs have nearly reached the limit executions_in_memory_max or state_bytes_max"
            return ReadSessionProgress(steps, capacity, why, capacity < SHORT_CAPACITY, row.messages)
        concurrency = definition.body.concurrency
        waiting = count_waiting_runs(state, key, concurrency.max if concurrency.key is None else None)
        why = f"{waiting_max} runs are already queued (concurrency.max: {concurrency.max})"
        capacity = max(waiting_max - waiting, 0)
        return ReadSessionProgress(steps, capacity, why, waiting > 0, row.messages)


class OpenReadSession(Mutation[tuple[PartitionLedger, str]], frozen=True, tag=350):
    """Opens a read session. Raises `Conflict` if the partition is not assigned to the node."""

    allowed_callers = "any node"
    is_remembered = False
    tenant: str
    name: str
    partition: str
    stamp: int
    node: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> tuple[PartitionLedger, str]:
        key = self.tenant, self.name, self.partition
        if registry_of(leader).holders.get(key) != self.node:
            raise Conflict(f"the partition is not assigned to {self.node}")
        opened: tuple[PartitionLedger, str] = await leader.commands.propose(
            commands.OpenReadSessionCommand(*key, self.stamp, self.node)
        )
        return opened


class AdvanceLedger(Mutation[None], frozen=True, tag=351):
    """Commits a ledger step that starts nothing. Raises `Conflict` if it is not the next step."""

    allowed_callers = "any node"
    is_remembered = False
    tenant: str
    name: str
    step: LedgerStep

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(
            commands.AdvanceLedgerCommand(self.tenant, self.name, self.step), size=len(encode(self.step))
        )


class ReleaseMessages(Mutation[None], frozen=True, tag=352):
    """Records acknowledgements in the ledger. Raises `Conflict` if the session has been superseded."""

    allowed_callers = "any node"
    is_remembered = False
    tenant: str
    name: str
    partition: str
    reading: int
    released: int

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.commands.propose(commands.ReleaseMessagesCommand(*msgspec.structs.astuple(self)))


class UpdatePartitions(Mutation[None], frozen=True, tag=353):
    """Stores the current partitions of a trigger. Raises `Conflict`, `TooLarge` or `Overloaded`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    stamp: int
    partitions: list[str]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        command = commands.UpdatePartitionsCommand(*msgspec.structs.astuple(self))
        await leader.commands.propose(command, size=sum(map(len, self.partitions)))


class RecordLoss(Mutation[None], frozen=True, tag=630):
    """Records that a trigger may have lost messages."""

    allowed_callers = "any node"
    is_remembered = False
    tenant: str
    name: str
    reason: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        if not is_recorded(leader.state, (self.tenant, self.name), self.reason, leader.consensus_wall_time()):
            await leader.commands.propose(commands.RecordLossCommand(self.tenant, self.name, self.reason))


class ClearLoss(Mutation[ScheduleView], frozen=True, tag=631):
    """Clears the record that a trigger may have lost messages. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ScheduleView:
        get_authorized_schedule(leader, (self.tenant, self.name))
        await leader.commands.propose(commands.ClearLossCommand(self.tenant, self.name))
        return schedule_view(leader, (self.tenant, self.name), 0)


class SeekTrigger(Mutation[ScheduleView], frozen=True, tag=354):
    """Moves a trigger to another position. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    partition: str | None
    at: str
    position: str | None
    once: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ScheduleView:
        schedule = get_authorized_schedule(leader, (self.tenant, self.name))
        leader.authorizer.check_workflow(schedule.workflow, also=Permission.START)
        if self.at not in ("earliest", "latest"):
            await self._check_position(leader, schedule.definition)
        await leader.commands.propose(commands.SeekTriggerCommand(*msgspec.structs.astuple(self)))
        return schedule_view(leader, (self.tenant, self.name), 0)

    async def _check_position(self, leader: Coordinator, definition: bytes) -> None:
        """Check with a dry run that the trigger accepts the new position.

        Only the package can detect a mistyped position, and overwritten positions cannot be recovered. The command
        reports all other errors.
        """
        key, rows = (self.tenant, self.name), PARTITIONS.of(leader.state)
        trigger = TRIGGERS.of(leader.state).get(key)
        if trigger is None or not trigger.has_positions or trigger.moved_by == self.once:
            return
        names = [
            each
            for each in rows.keys_for(key)
            if self.partition in (None, each) and not rows[(*key, each)].is_gone
        ]
        if not names or (self.position is not None and len(names) > 1):
            return
        positions = {names[0]: (self.position, self.at or trigger.begin)}
        peek = PeekRequest(self.tenant, definition, trigger.pin, trigger.known_as, positions, "", 0)
        try:
            await _peek_on_node(leader, self.name, trigger, peek)
        except Conflict as error:
            raise Conflict(f"the position was not changed, because {error.message}") from None


class PeekResult(Struct, frozen=True, array_like=True):
    """The messages of a dry run. If `is_marked`, the workflow has classified data and they must not be shown."""

    node: str
    now: float
    is_marked: bool
    messages: list[PeekedMessage]
    declared: DeclaredInputs | None = None


class PeekMessages(Query[PeekResult], frozen=True, tag=3):
    """Returns the messages that a schedule would get next with this definition, or from `at` on.

    Raises `NotFound`, `RequestInvalid` or `Conflict`.
    """

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    name: str
    definition: Plain
    at: str
    count: int

    async def execute(self, leader: Coordinator) -> PeekResult:
        state, key, definition = leader.state, (self.tenant, self.name), definition_of(self.definition)
        subscription, body = definition.subscription, definition.body
        if subscription is None:
            raise Conflict(
                f"{self.name!r} has no message trigger; `schedules next` shows its scheduled times"
            )
        leader.authorizer.check_workflow(body.workflow)
        leader.authorizer.check_workflow(body.workflow, also=Permission.START)
        leader.workflows.version_for_start(self.tenant, body.workflow, body.version)
        trigger, existing = build_trigger(leader, self.tenant, subscription), TRIGGERS.of(state).get(key)
        if existing is not None and get_authorized_schedule(leader, key).definition == self.definition:
            trigger = existing
        positions, begin = {}, self.at or subscription.begin
        if existing is not None and not self.at and retains_positions(state, key, trigger, subscription):
            for name in PARTITIONS.of(state).keys_for(key):
                row = PARTITIONS.of(state)[(*key, name)]
                positions[name], begin = (row.ledger.position, row.begin), "earliest"
        known_as = (existing or trigger).known_as
        peek = PeekRequest(self.tenant, self.definition, trigger.pin, known_as, positions, begin, self.count)
        node, messages = await _peek_on_node(leader, self.name, trigger, peek)
        is_classified = is_workflow_classified(leader, self.tenant, body.workflow, body.version)
        declared = declared_inputs(state, self.tenant, self.definition)
        return PeekResult(node, leader.consensus_wall_time(), is_classified, messages, declared)


class ValidateTriggerInputs(Query[str], frozen=True, tag=4):
    """Returns why a workflow would reject the inputs, or "" if they are valid.

    The inputs are not stored. Raises `NotFound`.
    """

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    workflow: str
    version: VersionPin
    inputs: Plain | None

    async def execute(self, leader: Coordinator) -> str:
        try:
            await leader.workflows.check_inputs(self.tenant, self.workflow, self.version, self.inputs)
        except RequestInvalid as refusal:
            return refusal.message
        return ""


class GetRejectedMessage(Query[BigValue], frozen=True, tag=5):
    """Returns the inputs of the failed execution that holds a rejected message. Raises `NotFound` or `Conflict`."""

    method = _METHOD
    allowed_callers = "any node"
    is_whole = True
    tenant: str
    name: str
    id: str

    async def execute(self, leader: Coordinator) -> BigValue:
        x, _ = await leader.executions.live_or_ended(self.id)
        is_own_run = x.tenant == self.tenant and x.starter is not None and x.starter.name == self.name
        if not is_own_run or x.error is None or x.error.code != MESSAGE_REFUSED or x.context is None:
            raise NotFound(f"execution {self.id} is not from a message that {self.name!r} rejected")
        if x.key_rows:
            raise Conflict(f"its message has personal data: fork execution {self.id} with the correct inputs")
        return x.context


async def _peek_on_node(
    leader: Coordinator, name: str, trigger: MessageTrigger, peek: PeekRequest
) -> tuple[str, list[PeekedMessage]]:
    """Run a dry run on an eligible node, preferably a holder, and return that node and the messages.

    Raises `Conflict` or `Overloaded`.
    """
    requirements, registry = consumer_requirements(peek.tenant, trigger), registry_of(leader)
    nodes = eligible_nodes(leader, requirements)
    if not nodes or registry.calls is None:
        raise Conflict(f"no node can read the messages: {explain_no_node(leader, requirements)}")
    holders = [registry.holders.get((peek.tenant, name, each), "") for each in peek.places]
    node = next((each for each in holders if each in nodes), nodes[0])
    try:
        response = await registry.calls.call(node, PEEK_METHOD, encode(peek), timeout_s=PEEK_TIMEOUT_S + 2.0)
    except (OutcomeUnknown, Unavailable) as error:  # These would make the caller look for another leader.
        raise Conflict(f"{node} could not read the messages: {error.message}") from None
    return node, msgspec.msgpack.decode(response, type=list[PeekedMessage])
