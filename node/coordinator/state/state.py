"""The replicated state: live executions, definitions, workflows, idempotency keys, members and cluster time.

Only commands modify it. Derived values (`State.granted`, `Execution.active`, reference counts) are cached for speed and
verified by `check_invariants`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from sys import intern
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.coordinator.state.audit.audit_chain import AuditChain
from node.coordinator.state.auth.access import AccessTables
from node.coordinator.state.auth.change_requests import ChangeRequests
from node.coordinator.state.auth.rbac import RbacTables
from node.coordinator.state.cluster.handed_attempts import HandedAttempts
from node.coordinator.state.cluster.members import MembershipTables
from node.coordinator.state.cluster.members import PauseInfo as PauseInfo
from node.coordinator.state.cluster.tenant_homes import TenantHomes
from node.coordinator.state.cost.node_time import NodeTime
from node.coordinator.state.cost.usage import UsageKey, UsageRow, UsageTable
from node.coordinator.state.executions.deadletters import DeadLetters
from node.coordinator.state.executions.execution import Execution, Gate, Stage, encode_execution
from node.coordinator.state.executions.idempotency_table import IdempotencyKeys
from node.coordinator.state.executions.key_index import KeyIndex
from node.coordinator.state.executions.live_executions import LiveExecutions
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.recordings import RulesInForce, rules_in_force
from node.coordinator.state.executions.scopes import has_next_step, scopes_of
from node.coordinator.state.extensions import Extension, Extensions
from node.coordinator.state.flow_control.breakers import Breakers
from node.coordinator.state.flow_control.keyed_state import KeyedState
from node.coordinator.state.flow_control.slots import (
    SlotIndex,
    SlotKey,
    SlotLocation,
    slot_locations,
)
from node.coordinator.state.limits import Limits
from node.coordinator.state.resources.packages import StoredPackages
from node.coordinator.state.resources.payloads import PayloadTable
from node.coordinator.state.resources.vault import VaultTable
from node.coordinator.state.resources.workflows import DeletedWorkflow, WorkflowRows
from node.coordinator.state.tables import (
    Columns,
    Rows,
    SingleRowTable,
    SqliteTable,
    Table,
    TableOwner,
    encode,
)
from node.language.messages import ControlPlan
from node.schema.feature_levels import LEVEL_0_1, LEVEL_0_23


class StoredDefinition(Struct):
    """A compiled definition. `references`: live executions and registered versions that need it."""

    payload: bytes
    plan: ControlPlan
    program: Program
    references: int = 0


decode_control: Final[Callable[[bytes], ControlPlan]] = msgspec.msgpack.Decoder(ControlPlan).decode


class State(TableOwner):
    """The whole replicated state. It starts empty or is loaded from a store, and only `apply.apply` changes it."""

    __slots__ = (
        "_rules",
        "accepted",
        "access",
        "audit",
        "breakers",
        "business_keys",
        "changed",
        "children",
        "deadletters",
        "dedupe",
        "definitions",
        "deleted_workflows",
        "executions",
        "extensions",
        "frozen",
        "granted",
        "handed",
        "held",
        "images",
        "keyed",
        "level",
        "limits",
        "membership",
        "node_time",
        "now",
        "on_wake",
        "packages",
        "pause",
        "paused_queues",
        "payloads",
        "queued",
        "requests",
        "rights",
        "runs",
        "runs_maybe_waiting",
        "slots",
        "tables",
        "tenants",
        "usage",
        "vault",
        "workflows",
    )

    def __init__(self, tables: Sequence[Table[Any] | SingleRowTable], extensions: Extensions) -> None:
        """Create an empty state. Use `Schema.state` instead of calling this directly."""
        self.tables = tables
        self.extensions = extensions
        self.tenant_homes = TenantHomes()
        self.more = {each.name: each.rows() for each in tables if isinstance(each, Table) and not each.at}
        for rows in self.more.values():
            rows.link(self)
        self.now: float = 0.0  # cluster time of the last applied batch
        self.accepted: int = 0  # executions ever accepted
        self.executions = LiveExecutions()
        self.children: int = 0  # live executions that a step has started
        self.definitions: Rows[bytes, StoredDefinition] = Rows()
        self.workflows = WorkflowRows()
        self.deleted_workflows: Rows[str, DeletedWorkflow] = Rows()
        self.dedupe = IdempotencyKeys()
        self.granted: dict[str, int] = {}  # queue -> write attempts that are ACTIVE
        self.queued: dict[str, int] = {}  # queue -> write attempts that are QUEUED
        self.held: int = 0  # bytes of values in live executions
        self.tenants: dict[str, list[int]] = {}  # tenant -> [live executions, bytes of values they hold]
        self.keyed = KeyedState()
        self.slots = SlotIndex()
        self.business_keys = KeyIndex(self.executions.sleeping)
        self.runs: dict[tuple[str, str, str], dict[str, Execution]] = {}
        """The executions in memory of each trigger, by (table, tenant, name). Read it with `awake_runs_of`."""
        self.runs_maybe_waiting: dict[tuple[str, str, str], dict[str, Execution]] = {}
        """A subset of `runs` with all those that wait at a gate. Read it with `waiting_runs_of`, which prunes it."""
        self.membership = MembershipTables()
        self.handed = HandedAttempts()
        self.payloads = PayloadTable()
        self.packages = StoredPackages()
        self.deadletters = DeadLetters()
        self.breakers = Breakers()
        self.vault = VaultTable()
        self.audit = AuditChain()
        self.usage = UsageTable()
        self.node_time = NodeTime()
        self.access = AccessTables()
        self.rights = RbacTables()
        self.requests = ChangeRequests()
        self.paused_queues: Rows[str, PauseInfo] = Rows()  # their tasks are not dispatched
        self.pause: Rows[int, PauseInfo] = Rows()
        """Has the key 1 while the leader runs no task, timer or background work. From feature level 21 on."""
        self.limits: Limits = Limits()
        self.level: int = LEVEL_0_1  # the cluster feature level; never decreases
        self._rules = rules_in_force(self.level, self.limits)
        # for the store; not part of what is compared between replicas
        self.changed: dict[int, Execution] = {}  # ended ones too
        self.frozen: dict[int, Execution] = {}  # rows of the running flush that are not encoded yet
        self.images: list[tuple[int, bytes]] = []  # rows of that flush as they were at its index
        self.on_wake: Callable[[Execution], None] | None = None  # called before the execution changes

    def rules(self) -> RulesInForce:
        """Return the cached rules to record for the current feature level and limits."""
        if self._rules.level != self.level or self._rules.limits is not self.limits:
            self._rules = rules_in_force(self.level, self.limits)
        return self._rules

    def rebuild_indexes(self) -> None:
        """Compute the derived values after all tables except the executions have been loaded."""
        for part in (self.membership, self.payloads, self.deadletters, self.keyed, self.vault, self.usage):
            part.rebuild_indexes()
        for package in self.packages.values():
            self.payloads.load_references(package.payloads)
        for rows in self.more.values():
            for names in rows.referred_payloads():
                self.payloads.load_references(names)
        for workflow in self.workflows.values():
            for version in workflow.versions:
                self.definitions[version.plan].references += 1
        for group, count in self.executions.sleeping.groups():
            held = self.executions.sleeping.stored_bytes(group)
            self.definitions[group.plan].references += count
            self.held += held
            self.count_live(group.tenant, count, held, is_child=group.is_child)

    def add_loaded(self, execution: Execution) -> None:
        """Add an execution from the store. Call this after `rebuild_indexes`, in order of acceptance."""
        definition = self.definitions[execution.plan]
        definition.references += 1
        execution.plan = definition.plan.hash
        execution.workflow_id, execution.tenant = intern(execution.workflow_id), intern(execution.tenant)
        self.executions.awake[execution.id] = execution
        self.held += execution.held
        self.count_live(execution.tenant, 1, execution.held, is_child=execution.depth > 0)
        self.add_trigger_run(execution)
        self.business_keys.add(execution)
        if execution.gate != Gate.OPEN:
            self.add_waiting_run(execution)
        for index in self.extensions[ExecutionIndex]:
            index.add_loaded(self, execution)
        execution.label = intern(execution.label)
        self.payloads.load_references(execution.payloads or ())
        program = definition.program
        index_all_slots(self.slots, execution, program)
        for scope in scopes_of(execution):
            for segment, attempt in scope.attempts.items():
                if attempt.stage == Stage.BREAKER and attempt.name is not None:
                    self.breakers.park(attempt.name, (execution.number, segment, scope.path, execution.id))

                if program.writes[segment] and attempt.stage in (Stage.ACTIVE, Stage.QUEUED):
                    counts = self.granted if attempt.stage == Stage.ACTIVE else self.queued
                    queue = attempt.queue or program.queues[segment]
                    counts[queue] = counts.get(queue, 0) + 1

    def remove_loaded(self, execution: Execution) -> None:
        """Remove an execution that is in memory, without ending it. This reverses `add_loaded`."""
        definition = self.definitions[execution.plan]
        definition.references -= 1
        self.held -= execution.held
        self.count_live(execution.tenant, -1, -execution.held, is_child=execution.depth > 0)
        del self.executions.awake[execution.id]
        self.drop_trigger_run(execution)
        self.business_keys.remove(execution)
        for index in self.extensions[ExecutionIndex]:
            index.remove_loaded(self, execution)
        self.payloads.release(execution.payloads or (), 0.0)
        self.slots.forget(execution.id)
        program = definition.program
        for scope in scopes_of(execution):
            for segment, attempt in scope.attempts.items():
                if attempt.stage == Stage.BREAKER and attempt.name is not None:
                    self.breakers.unpark(attempt.name, (execution.number, segment, scope.path, execution.id))
                if program.writes[segment] and attempt.stage in (Stage.ACTIVE, Stage.QUEUED):
                    counts = self.granted if attempt.stage == Stage.ACTIVE else self.queued
                    decrement_count(counts, attempt.queue or program.queues[segment])

    def count_live(self, tenant: str, executions: int, size: int, *, is_child: bool = False) -> None:
        """Adjust a tenant's number of live executions and the bytes that they hold."""
        if is_child:
            self.children += executions
        usage = self.tenants.get(tenant)
        if usage is None:
            self.tenants[tenant] = [executions, size]
            return
        usage[0] += executions
        usage[1] += size
        if not usage[0]:
            del self.tenants[tenant]

    def add_trigger_run(self, execution: Execution) -> None:
        """Add a live execution to the index of its trigger, if it has one."""
        starter = execution.starter
        if starter is not None:
            row = (starter.table, execution.tenant, starter.name)
            self.runs.setdefault(row, {})[execution.id] = execution

    def drop_trigger_run(self, execution: Execution) -> None:
        """Remove an execution from the index of its trigger, if it has one."""
        starter = execution.starter
        if starter is not None:
            row = (starter.table, execution.tenant, starter.name)
            del self.runs[row][execution.id]
            self.runs_maybe_waiting.get(row, {}).pop(execution.id, None)
            if not self.runs[row]:
                del self.runs[row]
                self.runs_maybe_waiting.pop(row, None)

    def add_waiting_run(self, execution: Execution) -> None:
        """Record that an execution waits before its first step, if it has a trigger."""
        starter = execution.starter
        if starter is not None:
            row = (starter.table, execution.tenant, starter.name)
            self.runs_maybe_waiting.setdefault(row, {})[execution.id] = execution

    def waiting_runs_of(self, table: str, tenant: str, name: str) -> Collection[Execution]:
        """Return a trigger's executions that wait before their first step, in an order that differs between replicas.

        An execution that has started is visited only once, so the cost depends on the number of waiting ones.
        """
        runs = self.runs_maybe_waiting.get((table, tenant, name), {})
        for id in [id for id, x in runs.items() if x.gate == Gate.OPEN]:
            del runs[id]
        return runs.values()

    def awake_runs_of(self, table: str, tenant: str, name: str) -> Collection[Execution]:
        """Return a trigger's executions that are in memory.

        The runs that cannot sleep are always included, oldest first: those that have not begun, hold a slot, or belong
        to a backlog or a backfill. The others differ between replicas.
        """
        return self.runs.get((table, tenant, name), {}).values()

    def runs_of(self, table: str, tenant: str, name: str) -> Iterator[Execution]:
        """Yield all live executions that a trigger has started, oldest first."""
        return self.executions.select(
            lambda group: (group.tenant, group.trigger) == (tenant, (table, name)),
            awake=self.awake_runs_of(table, tenant, name),
        )

    def count_runs(self, table: str, tenant: str, name: str) -> int:
        """Return the number of live executions that a trigger has started."""
        row = table, tenant, name
        return len(self.awake_runs_of(*row)) + self.executions.sleeping.by_trigger[row]

    def own_usage(self) -> Mapping[UsageKey, UsageRow]:
        """Return the usage rows, without the copies that a move has made of another partition's rows."""
        copied, rows = self.tenant_homes.counted_elsewhere(), self.usage.rows
        return {key: row for key, row in rows.items() if key[1] not in copied} if copied else rows

    def why_no_child_fits(self) -> str:
        """Return why the limit `executions_max` allows no further child, or "" if it does.

        From feature level 20 on, only children count, because millions of other executions may be sleeping.
        """
        if self.level >= LEVEL_0_23:
            count, what = self.children, "child executions"
        else:
            count, what = len(self.executions), "executions"
        return (
            f"{count} {what} are live (limit executions_max)" if count >= self.limits.executions_max else ""
        )

    def evict(self, x: Execution) -> None:
        """Remove an execution from memory, after `SleepingRows.end_flush` has returned it."""
        del self.executions.awake[x.id]
        self.drop_trigger_run(x)
        if x.business_key:
            self.business_keys.remove(x)

    def _wake(self, x: Execution) -> None:
        self.executions.wake(x)
        self.add_trigger_run(x)
        self.business_keys.add(x)
        if self.on_wake is not None and x.tenant not in self.tenant_homes.fenced:
            self.on_wake(x)

    def before_change(self, execution: Execution) -> None:
        """Mark an execution as changed. Call this before modifying it.

        A running flush then writes the old content, and the next flush the new content. A sleeping execution wakes up.
        """
        if execution.id not in self.executions.awake and self.executions.sleeping.has(execution):
            self._wake(execution)
        number = execution.number
        if self.frozen and number in self.frozen:
            self.images.append((number, encode_execution(self.frozen.pop(number))))
        self.changed[number] = execution


class ExecutionIndex(Extension):
    """The extension point for a feature that derives an index from the live executions."""

    def add_loaded(self, state: State, x: Execution) -> None:
        """Index an execution from the store. The tables are already loaded."""

    def remove_loaded(self, state: State, x: Execution) -> None:
        """Reverse `add_loaded`, for an execution of a tenant that moves between partitions."""

    def check_invariants(self, state: State) -> None:
        """Raise `AssertionError` if the index disagrees with the executions."""


class _DefinitionTable(Table[Rows[bytes, StoredDefinition]]):
    """The table of definitions. Each `Program` is rebuilt on loading."""

    def pack(self, row: StoredDefinition) -> Columns:
        return row.payload, encode(row.plan)

    def unpack(self, columns: Columns) -> StoredDefinition:
        plan = decode_control(columns[1])
        return StoredDefinition(columns[0], plan, Program(plan))


EXECUTIONS: Final = SqliteTable("executions", "number INTEGER, row BLOB", home="slice")
DEFINITIONS: Final = _DefinitionTable(
    "definitions",
    "hash BLOB, payload BLOB, control BLOB",
    Rows[bytes, StoredDefinition],
    home="cluster",
    shared=False,
    at="definitions",
    is_big=True,
)
PAUSED_QUEUES: Final = Table(
    "paused_queues",
    "name TEXT, row BLOB",
    Rows[str, PauseInfo],
    home="cluster",
    shared=True,
    at="paused_queues",
)
PAUSE: Final = Table(
    "cluster_pause", "one INTEGER, row BLOB", Rows[int, PauseInfo], home="cluster", shared=False, at="pause"
)
LEVEL: Final = SingleRowTable("level", "level INTEGER", int, home="cluster", shared=False, at="level")


HOLDS_SLOT: Final = frozenset(
    {Stage.QUEUED, Stage.ACTIVE, Stage.TIMER, Stage.SIGNAL, Stage.LOOP, Stage.CHILD, Stage.RATE}
)
"""The stages in which a step holds its slot. Backoff, a dead letter, a breakpoint and a pause release it."""


def index_slots(
    slots: SlotIndex, execution: Execution, program: Program, locations: Iterable[SlotLocation]
) -> set[SlotKey]:
    """Update the slot index for these locations of an execution, and return the keys that changed."""
    return slots.refresh(execution, program, locations, HOLDS_SLOT, Stage.SLOT)


def index_all_slots(slots: SlotIndex, execution: Execution, program: Program) -> None:
    """Add all claims of an execution that is not in the slot index yet."""
    if program.has_slots or execution.starter is not None:
        index_slots(slots, execution, program, slot_locations(execution))


def executions_without_next_step(state: State) -> int:
    """Return the number of stuck executions, which must always be 0."""
    return sum(not has_next_step(execution) for execution in state.executions.awake.values())


def decrement_count(counts: dict[str, int], key: str) -> None:
    """Decrement a count, and remove its entry at zero."""
    left = counts[key] - 1
    if left:
        counts[key] = left
    else:
        del counts[key]
