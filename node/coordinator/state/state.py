"""The replicated state: live executions, definitions, workflows, idempotency keys, members and cluster time.

The data is held in msgspec Structs, which are compact, compare by value, and are encoded directly into rows and
snapshots. Only commands modify them. Derived values (`State.granted`, `Execution.active`, reference counts) are cached
for speed and verified by `check_invariants`.

Field order is the on-disk format, so add new fields at the end, with defaults.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import IntEnum
from sys import intern
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.coordinator.state.audit.audit_chain import AuditChain
from node.coordinator.state.auth.access import AccessTables
from node.coordinator.state.auth.change_requests import ChangeRequests
from node.coordinator.state.auth.rbac import RbacTables
from node.coordinator.state.cluster.members import MembershipTables
from node.coordinator.state.cluster.members import PauseInfo as PauseInfo
from node.coordinator.state.cost.node_time import NodeTime
from node.coordinator.state.cost.usage import UsageTable
from node.coordinator.state.executions.approval_request import ApprovalRequest
from node.coordinator.state.executions.deadletters import AttemptFailure, DeadLetters
from node.coordinator.state.executions.journal import JournalEntry, Steps, Waits
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.recordings import RulesInForce, rules_in_force
from node.coordinator.state.executions.retry_state import RetryState
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.extensions import Extension, Extensions
from node.coordinator.state.flow_control.breakers import Breakers
from node.coordinator.state.flow_control.keyed_state import KeyedState
from node.coordinator.state.flow_control.slots import (
    Ancestor,
    SlotIndex,
    SlotKey,
    SlotLocation,
    slot_locations,
)
from node.coordinator.state.limits import Limits
from node.coordinator.state.resources.packages import StoredPackages
from node.coordinator.state.resources.payloads import PayloadTable
from node.coordinator.state.resources.vault import VaultTable
from node.coordinator.state.resources.workflows import NO_DRAW, DeletedWorkflow, WorkflowRows
from node.coordinator.state.tables import (
    Columns,
    Rows,
    SingleRowTable,
    SqliteTable,
    Table,
    TableOwner,
    encode,
)
from node.feature_levels import BASE_LEVEL
from node.language.messages import ControlPlan, ResourceSize, Spawn, StepError

ScopeKey = tuple[int, tuple[int, ...]]  # (body, loop path)
AttemptKey = tuple[str, int, tuple[int, ...], int]  # (execution, segment, loop path, attempt)


class SegmentPhase(IntEnum):
    """The progress of a segment in its scope. The `LIVE` bit of the same byte means that a live flow edge
    has arrived.
    """

    UNRESOLVED = 0
    OPEN = 1  # has an Attempt
    DONE = 2
    SKIPPED = 3
    FAILED = 4


LIVE = 0x10
PHASE_MASK = 0x0F


class Stage(IntEnum):
    """The status of an open segment's current attempt."""

    QUEUED = 0  # a write beyond the grant window; needs a committed grant before dispatch
    ACTIVE = 1  # may be dispatched, may be running
    TIMER = 2
    SIGNAL = 3
    BACKOFF = 4
    LOOP = 5  # bodies run
    CHILD = 6  # another execution runs; `Attempt.name` is its id
    HELD = 7  # ready, but its execution is paused, or about to migrate
    SLOT = 20  # ready, and waits for a `concurrency` slot
    RATE = 21  # ready, and delayed by its `rate` until `due`
    BREAKER = 22  # ready, and blocked by the circuit breaker whose id is `Attempt.name`
    BREAKPOINT = 23  # paused before a step; see `Attempt.stop`. From feature level 17 on
    DEAD = 10  # failed permanently; `Attempt.dead` is its dead letter's number


_RECORDED_WAIT_STAGES: Final = frozenset(
    {Stage.SIGNAL, Stage.CHILD, Stage.HELD, Stage.SLOT, Stage.RATE, Stage.BREAKER, Stage.BREAKPOINT}
)
WAITS_MAX: Final = 16
"""The maximum number of waits recorded per attempt. Changing it changes the rules of `apply`."""


class Gate(IntEnum):
    """The condition that an execution waits for before its first step.

    It passes its trigger's conditions first, then extensions, and then its workflow's concurrency and rate limits.
    """

    OPEN = 0
    SLOT = 1
    RATE = 2
    TURN = 3  # a concurrency slot of its trigger
    AFTER = 4  # a dependency that its trigger defines
    BUDGET = 5  # a budget is used up; from feature level 14 on


class LoopState(Struct, array_like=True):
    """The state of a running loop. `results[i]` is b"" until item i is done."""

    items: list[bytes]
    results: list[bytes]
    started: int
    running: int
    done: int
    failed: int
    max_concurrency: int
    tolerated_failures: int
    last_error: StepError | None = None
    carry: bytes | None = None  # the loop step's own state, returned to it with the results
    broken: StepError | None = None  # too many items failed; the loop ends when the running ones do
    digest: bytes = b""  # of the items, if the loop can resume after a failure
    failed_at: list[int] | None = None  # the failed items, if the loop can resume
    begun: dict[int, LoopBody] | None = None  # partial progress of unsuccessful items, for a retry
    is_summed: bool = False  # iterations are summarized because the journal cannot hold them
    size: int = 0  # bytes of its results
    is_bare: bool = False  # items are stored without their `outer`
    begun_bytes: int = 0  # of values in `begun`
    keys: dict[str, list[str]] | None = None  # see `Spawn`; from level 20 on


def spawn_of(loop: LoopState) -> Spawn:
    """Return the request that starts this loop again. Its `step` is 0, and the caller replaces it."""
    return Spawn(
        0,
        loop.items,
        loop.max_concurrency,
        loop.tolerated_failures,
        loop.carry,
        loop.digest,
        loop.is_bare,
        loop.keys,
    )


class SavedLoopProgress(Struct, array_like=True):
    """The progress of a loop that failed: the results by item, with b"" for the missing ones.

    From feature level 20, an empty `digest` marks the progress of a `while_loop` (`spawn` is its unfinished round), or
    an `outcome` that the step receives as soon as it is ready again, such as a signal that it had not yet read.
    """

    digest: bytes
    results: list[bytes]
    begun: dict[int, LoopBody] | None = None  # partial progress of the missing items
    outcome: bytes | None = (
        None  # if the step failed after all items ended: what it receives instead of running them again
    )
    begun_bytes: int = 0  # of values in `begun`
    spawn: Spawn | None = (
        None  # the items to continue with, from a fork's origin; this and the next three need level 15
    )
    items_before: int = 0  # see `Attempt`
    failed_at: list[int] | None = None  # items whose failure was tolerated: they count as ended
    last_error: StepError | None = None
    is_fallback: bool = False  # a retry that computes other items uses `spawn` or `outcome`; from level 20


class InheritedProgress(Struct, array_like=True, frozen=True):
    """A segment's progress at the event that its execution was forked from. See
    node/coordinator/run/interventions/fork_state.py.
    """

    given: tuple[int, ...] = ()  # leading steps that already have results, which the task receives
    left_s: float | None = None  # remaining time of its wait
    until: float | None = None  # wall time
    expires_s: float | None = None  # remaining part of its `timeout_s`
    failures: int = 0
    backoff_s: float | None = None
    resume: bytes | None = None  # for this and the next two, see `Attempt`
    edited: bytes | None = None
    items_before: int = 0


class BreakpointStop(Struct, array_like=True, frozen=True):
    """The breakpoint state of an attempt, stored with the execution.

    The task's steps up to and including `step` are not paused again.
    """

    step: str  # the step before which the attempt is, or was last, paused
    by: tuple[str, ...] = ()  # the breakpoints that pause it; empty once resumed
    inputs: dict[str, bytes] = {}  # input overrides, by step
    results: dict[str, bytes] = {}  # result overrides, by step; these steps do not run

    def values(self) -> Iterator[bytes]:
        """Yield the inputs and results that users have supplied."""
        yield from self.inputs.values()
        yield from self.results.values()


class ApprovalVote(Struct, array_like=True, frozen=True):
    """One person's vote on an approval that needs several."""

    by: str  # their login
    value: bytes  # encoded; see node/coordinator/run/approvals/approval_quorum.py
    choice: str = ""  # only if the approval has choices


class Attempt(Struct, array_like=True):
    """The current attempt of an open segment.

    `number` is the fencing token. It increases with every dispatch that follows a commit.
    """

    segment: int
    number: int = 1
    stage: int = Stage.ACTIVE
    since: float = 0.0  # cluster time of the last change of stage
    failures: int = 0
    losses: int = 0  # times that a pure or read task crashed its runner
    due: float = 0.0  # end of a TIMER, a BACKOFF or a timed SIGNAL wait; 0: none
    wall: bool = False  # `due` is wall time
    name: str | None = None  # of the signal, or the child's id
    resume: bytes | None = None
    loop: LoopState | None = None
    heartbeat: bytes | None = None
    expires: float = 0.0  # cluster time at which a waiting step exceeds `timeout_s`; 0: no limit
    lost: int = 0  # times that a pure or read task was lost for any reason
    dead: int = 0  # number of its dead letter; 0: none
    generation: int = 0  # part of the idempotency key; increases with each redrive
    edited: bytes | None = None  # an edited input, which replaces the upstream result or the loop item
    errors: list[AttemptFailure] | None = None  # recent failures, if the policy creates dead letters
    used: bytes | None = None  # encoded `Usage` of its reports, until moved to the journal
    items_before: int = (
        0  # items in earlier rounds of its loop, so that each round has its own paths, fences and keys
    )
    approvers: bytes | None = None  # the computed approvers of a waiting approval, encoded
    digest: bytes = b""  # of the loop whose outcome is in `resume`, if a retry can reuse that
    is_unsure: bool = False  # its earlier tries may have taken effect under the same idempotency key
    decided: list[ApprovalVote] | None = None  # the votes so far, in order
    asked: ApprovalRequest | None = None  # set while an approval waits that is more than yes or no
    node: str | None = None  # the last node to report; this and `waits` need feature level 13
    waits: Waits | None = None  # like `node`, held until moved to the journal
    memory: int = 0  # raised after `out_of_memory`; 0: as in the policy. From feature level 14 on
    stop: BreakpointStop | None = None  # from feature level 17 on

    def take_used(self) -> bytes | None:
        """Return and clear `used`, for the journal entry that ends the attempt."""
        used, self.used = self.used, None
        return used

    def take_node(self) -> str | None:
        """Return and clear `node`, for the journal entry that ends the attempt."""
        node, self.node = self.node, None
        return node

    def take_waits(self) -> Waits | None:
        """Return and clear `waits`, for the journal entry that ends the attempt."""
        waits, self.waits = self.waits, None
        return waits

    def note_wait(self, now: float) -> None:
        """Record the wait in the stage that the attempt is leaving.

        Beyond `WAITS_MAX`, the time is added to the last wait in the same stage.
        """
        stage, waits = int(self.stage), self.waits or ()
        if stage not in _RECORDED_WAIT_STAGES or now <= self.since:
            return
        same = [at for at, wait in enumerate(waits) if wait[0] == stage]
        if same and len(waits) >= WAITS_MAX:
            _, since, until = waits[same[-1]]
            self.waits = (
                *waits[: same[-1]],
                (stage, since, until + now - self.since),
                *waits[same[-1] + 1 :],
            )
        else:
            self.waits = (*waits, (stage, self.since, now))


class _ScopeBase(Struct, array_like=True):
    """The fields shared by both kinds of scope: an execution's root, and a loop body for one item.

    These fields come first in both encodings, so add new fields to the subclasses instead.
    """

    body: int
    path: tuple[int, ...]
    phases: bytearray  # `SegmentPhase | LIVE`, by local segment number
    unresolved: int
    joins: dict[int, int]  # segment with several incoming edges -> how many are still unresolved
    outputs: dict[int, bytes]  # step -> encoded result
    attempts: dict[int, Attempt]  # by segment
    item: bytes | None
    failed: StepError | None = None  # set while a failed loop body waits for its active attempts


class LoopBody(_ScopeBase, array_like=True):
    """The scope of one loop iteration.

    `chosen`, `kept` and `doubts` mean the same as in `Execution`, except that `doubts` also has the keys of writes that
    certainly took effect.
    """

    chosen: list[int] | None = None
    kept: dict[int, SavedLoopProgress] | None = None
    doubts: dict[int, str] | None = None
    is_summed: bool = False  # its successful steps leave no journal entries
    brought: dict[int, InheritedProgress] | None = None  # by segment; from feature level 15 on
    loop_edits: int = 0  # `RetryState.loop_edits` when it started; part of its keys. From level 20
    item_keys: dict[str, str] | None = None  # its item's policy keys, by expression; from level 20 on


class ParentAttempt(Struct, array_like=True, frozen=True):
    """The attempt that started this execution and waits for its end."""

    id: str
    segment: int
    path: tuple[int, ...]
    attempt: int
    on_cancel: str  # cancel | abandon: what the parent's early end does to this execution
    active_offset_us: int = 0  # the parent's active time minus this execution's; from feature level 20 on


class Stopwatch(Struct, array_like=True, gc=False):
    """The active time of an execution that has had a declared wait (see active_time.py)."""

    active_us: int = 0
    updated_us: int = 0  # cluster time up to which `active_us` is complete
    waits: int = 0  # attempts that are in a declared wait
    children: int = 0  # how many of them wait for a child


class MigrationState(Struct, array_like=True, frozen=True):
    """The state of an execution that has migrated to another version of its workflow."""

    times: int  # commands that refer to steps by number must carry the same count
    given: tuple[int, ...] = ()  # steps of unfinished segments that have results, which tasks receive
    unkept: str = ""  # a step whose change to the shared state was not stored, as nothing read it


class Execution(_ScopeBase, array_like=True, kw_only=True):
    """A live execution, which is also its own root scope."""

    id: str
    number: int  # order of acceptance in the cluster, from 1
    plan: bytes  # hash of the definition
    workflow_id: str
    workflow_version: int | None
    created_at: float
    context: bytes | None
    priority: int
    tags: dict[str, str]
    tenant: str
    journal: list[JournalEntry]
    active: int = 0  # attempts that are ACTIVE, and children whose writes a cancellation waits for
    parked: int = 0  # attempts in every other stage but LOOP
    scopes: dict[ScopeKey, LoopBody] | None = None
    shared: bytes | None = None  # the steps' shared state (language version 1)
    started_at: float = 0.0
    finished_at: float = 0.0
    deadline: float = 0.0  # cluster time at which it fails; 0: none
    timeout_s: float = 0.0
    status: str = ""  # empty while live; then the terminal one
    ending: str = ""  # terminal status that follows when the last active attempt has reported
    error: StepError | None = None
    signals: dict[str, list[bytes]] | None = None  # received, not yet waited for
    signal_ids: dict[str, None] | None = None
    held: int = 0  # total bytes of its values
    generation: int = 0  # part of idempotency keys; increases with a redrive
    parent: ParentAttempt | None = None
    depth: int = 0  # nesting depth; 0: not a child
    payloads: dict[bytes, None] | None = None  # hashes of the payloads that its values have referred to
    paused: PauseInfo | None = None
    operations: list[str] | None = None  # idempotency keys of recent operations
    deadline_left: float = 0.0  # remaining timeout, which is suspended while a step waits for a person
    chosen: list[int] | None = None  # for the root scope; see node/coordinator/run/lifecycle/resolution.py
    origin: str | None = None  # the execution that it was forked from
    keys: list[str] | None = None  # values of its policies' key expressions at the start
    gate: int = Gate.OPEN
    gate_due: float = 0.0  # of Gate.RATE, in cluster time
    trace: str = ""  # the caller's trace context; "": not traced
    loops_again: int = 0  # loop restarts, which reuse paths and keys with higher attempt numbers
    error_chars: int = 0  # length of the untruncated error messages in the journal
    kept: dict[int, SavedLoopProgress] | None = (
        None  # progress of failed loops, by segment; a retry runs only the missing items
    )
    doubts: dict[int, str] | None = None  # segment that may have written -> suffix of its idempotency key
    starter: TriggerOrigin | None = None  # the trigger that started it and is notified of its end
    late_at: float = 0.0  # wall time from which its trigger counts it as late; 0: never, or reported
    started_by: tuple[str, ...] | None = (
        None  # logins of its initiators; None if it started below feature level 5
    )
    by_admin: bool = False  # an initiator can create API tokens, and so may have several logins
    closed: list[ApprovalRequest] | None = None  # its most recent closed approval requests, oldest first
    key_rows: list[bytes] | None = None  # its own, then those of its fork origins; None if it needs no keys
    label: str = ""  # the label it was started by; this and the next two need feature level 10
    draw: int = NO_DRAW  # selects its and its children's version in releases; default: from its id
    release: int = 0  # number of the canary release that has not counted it yet
    is_migrating: bool = False  # suspends dispatching; this and the next need level 10
    migrated: MigrationState | None = None
    recording: int = 0  # its number when first accepted; 0: not recorded. This and all below need level 15
    moves: int = 0  # number of events in its recording
    told: int = 0  # reports since the last recorded event that the journal describes fully
    rules: int = 0  # checksum of the rules that were last recorded
    brought: dict[int, InheritedProgress] | None = (
        None  # by segment; None unless it is a fork that is admitted like a start
    )
    has_new_inputs: bool = False  # `shared` was built from the different inputs of the fork's origin
    times_stopped: int = 0  # breakpoint stops, each of which raises an attempt number. From level 17 on
    retry_state: RetryState | None = None  # from feature level 20, like the next two fields
    has_retry_state: bool = False  # False if it started at an earlier level
    stopped_by_parent: bool = False  # it was cancelled because its parent stopped waiting for it
    ancestors: tuple[Ancestor, ...] | None = None  # can lend their slots to this child; from level 20 on
    evicted_approvals: list[str] | None = (
        None  # ids of the approval steps that had a round dropped from `closed`; from feature level 20 on
    )
    is_timed: bool = False  # its declared waits are measured; from feature level 20 on, like the next field
    stopwatch: Stopwatch | None = None  # None until its first declared wait


Scope = Execution | LoopBody


class StoredDefinition(Struct):
    """A compiled definition. `references`: live executions and registered versions that need it."""

    payload: bytes
    plan: ControlPlan
    program: Program
    references: int = 0


class DedupeRecord(Struct, array_like=True, frozen=True, gc=False):
    """The execution that an idempotency key started. `digest` distinguishes a repetition from a different request."""

    execution_id: str
    digest: bytes
    at: float
    number: int  # keys expire in this order


SENDER_KEY_SUFFIX: Final = "\n"
"""The suffix added to the tenant for keys that come from a sender of events, and not from an API client.

No tenant name contains it. See node/coordinator/run/lifecycle/idempotency_keys.py.
"""

encode_execution: Final = msgspec.msgpack.Encoder().encode
decode_execution: Final = msgspec.msgpack.Decoder(Execution).decode
decode_control: Final[Callable[[bytes], ControlPlan]] = msgspec.msgpack.Decoder(ControlPlan).decode


class State(TableOwner):
    """The whole replicated state. It starts empty or is loaded from a store, and only `apply.apply` changes it."""

    __slots__ = (
        "_rules",
        "accepted",
        "access",
        "audit",
        "breakers",
        "changed",
        "deadletters",
        "dedupe",
        "dedupe_counts",
        "dedupe_order",
        "definitions",
        "deleted_workflows",
        "executions",
        "extensions",
        "frozen",
        "granted",
        "held",
        "images",
        "keyed",
        "level",
        "limits",
        "membership",
        "node_time",
        "now",
        "packages",
        "paused_queues",
        "payloads",
        "queued",
        "requests",
        "rights",
        "runs",
        "sent",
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
        self.more = {each.name: each.rows() for each in tables if isinstance(each, Table) and not each.at}
        for rows in self.more.values():
            rows.link(self)
        self.now: float = 0.0  # cluster time of the last applied batch
        self.accepted: int = 0  # executions ever accepted
        self.executions: dict[str, Execution] = {}  # in order of acceptance
        self.definitions: Rows[bytes, StoredDefinition] = Rows()
        self.workflows = WorkflowRows()
        self.deleted_workflows: Rows[str, DeletedWorkflow] = Rows()
        self.dedupe: Rows[tuple[str, str], DedupeRecord] = Rows()
        self.dedupe_order: deque[tuple[str, str]] = deque()  # of clients' keys, oldest first
        self.dedupe_counts: dict[str, int] = {}
        self.sent: dict[str, deque[tuple[str, str]]] = {}  # senders' keys, by tenant with `SENDER_KEY_SUFFIX`
        self.granted: dict[str, int] = {}  # queue -> write attempts that are ACTIVE
        self.queued: dict[str, int] = {}  # queue -> write attempts that are QUEUED
        self.held: int = 0  # bytes of values in live executions
        self.tenants: dict[str, list[int]] = {}  # tenant -> [live executions, bytes of values they hold]
        self.keyed = KeyedState()
        self.slots = SlotIndex()
        self.runs: dict[tuple[str, str, str], dict[str, Execution]] = {}
        """The live executions of each trigger, oldest first, by (table, tenant, name)."""
        self.membership = MembershipTables()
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
        self.limits = Limits()
        self.level: int = BASE_LEVEL  # the cluster feature level; never decreases
        self._rules = rules_in_force(self.level, self.limits)
        # for the store; not part of what is compared between replicas
        self.changed: dict[int, Execution] = {}  # ended ones too
        self.frozen: dict[int, Execution] = {}  # rows of the running flush that are not encoded yet
        self.images: list[tuple[int, bytes]] = []  # rows of that flush as they were at its index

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
        for key in self.dedupe:
            if key[0].endswith(SENDER_KEY_SUFFIX):
                self.sent.setdefault(key[0], deque()).append(key)
                continue
            self.dedupe_order.append(key)
            self.dedupe_counts[key[0]] = self.dedupe_counts.get(key[0], 0) + 1

    def add_loaded(self, execution: Execution) -> None:
        """Add an execution from the store. Call this after `rebuild_indexes`, in order of acceptance."""
        definition = self.definitions[execution.plan]
        definition.references += 1
        execution.plan = definition.plan.hash
        execution.workflow_id, execution.tenant = intern(execution.workflow_id), intern(execution.tenant)
        self.executions[execution.id] = execution
        self.held += execution.held
        self.count_live(execution.tenant, 1, execution.held)
        self.add_trigger_run(execution)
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
                    queue = program.queues[segment]
                    counts[queue] = counts.get(queue, 0) + 1

    def count_live(self, tenant: str, executions: int, size: int) -> None:
        """Adjust a tenant's number of live executions and the bytes that they hold."""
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
            if not self.runs[row]:
                del self.runs[row]

    def runs_of(self, table: str, tenant: str, name: str) -> Mapping[str, Execution]:
        """Return the live executions that a trigger has started, oldest first."""
        return self.runs.get((table, tenant, name), {})

    def before_change(self, execution: Execution) -> None:
        """Mark an execution as changed. Call this before modifying it.

        A running flush then writes the old content, and the next flush the new content.
        """
        number = execution.number
        if self.frozen and number in self.frozen:
            self.images.append((number, encode_execution(self.frozen.pop(number))))
        self.changed[number] = execution


class ExecutionIndex(Extension):
    """The extension point for a feature that derives an index from the live executions."""

    def add_loaded(self, state: State, x: Execution) -> None:
        """Index an execution from the store. The tables are already loaded."""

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
    at="definitions",
    is_big=True,
)
DEDUPE: Final = Table(
    "dedupe",
    "tenant TEXT, key TEXT, execution_id TEXT, digest BLOB, at REAL, number INTEGER",
    Rows[tuple[str, str], DedupeRecord],
    home="slice",
    at="dedupe",
    order="number",
)
PAUSED_QUEUES: Final = Table(
    "paused_queues", "name TEXT, row BLOB", Rows[str, PauseInfo], home="cluster", at="paused_queues"
)
LEVEL: Final = SingleRowTable("level", "level INTEGER", int, home="cluster", at="level")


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


def scopes_of(execution: Execution) -> Iterator[Scope]:
    """Yield the root scope, and then the running loop bodies."""
    yield execution
    if execution.scopes:
        yield from execution.scopes.values()


def scope_at(execution: Execution, program: Program, segment: int, path: tuple[int, ...]) -> Scope | None:
    """Return the scope in which `segment` runs under this loop path, or None if it does not exist."""
    if not 0 <= segment < len(program.segments):
        return None
    body = program.scope_of[segment]
    if body == 0:
        return execution if path == () else None
    return execution.scopes.get((body, path)) if execution.scopes else None


def parent_scope(execution: Execution, program: Program, scope: Scope) -> Scope | None:
    """Return the scope that contains a body's loop, or None if that is gone. Do not call this for the root."""
    body = program.scope_of[program.loop_of[scope.body]]
    if body == 0:
        return execution
    return execution.scopes.get((body, scope.path[:-1])) if execution.scopes else None


def is_doomed(execution: Execution, program: Program, scope: Scope) -> bool:
    """Return whether this scope or an enclosing one has failed and only waits for its last reports."""
    enclosing: Scope | None = scope
    while enclosing is not None and enclosing.body:
        if enclosing.failed is not None:
            return True
        enclosing = parent_scope(execution, program, enclosing)
    return False


def times_migrated(execution: Execution) -> int:
    """Return the number of migrations. Step and segment numbers are stable while it is unchanged."""
    return 0 if execution.migrated is None else execution.migrated.times


def steps_given(execution: Execution, scope: Scope, segment: int) -> tuple[int, ...]:
    """Return the steps that have a result from a migration or a fork, although their segment is not done.

    The result covers `segment`, and may include steps of other segments.
    """
    given = execution.migrated.given if execution.migrated is not None else ()
    return given + scope.brought[segment].given if scope.brought and segment in scope.brought else given


def steps_left(execution: Execution, program: Program, scope: Scope, segment: int) -> Steps | None:
    """Return the steps of a segment that still run, for a journal entry. Return None if all of them run."""
    given = steps_given(execution, scope, segment)
    if program.step_sets[segment].isdisjoint(given):
        return None
    ids = program.plan.step_ids
    return tuple([(step, ids[step]) for step in program.segments[segment].steps if step not in given])


def size_of(program: Program, attempt: Attempt) -> ResourceSize | None:
    """Return the resources to reserve for an attempt, or None if it uses a worker slot."""
    requested = program.resources[attempt.segment]
    if requested is None:
        return None
    if attempt.memory <= requested.size.memory:
        return requested.size
    return msgspec.structs.replace(requested.size, memory=min(attempt.memory, requested.memory_max))


def has_next_step(execution: Execution) -> bool:
    """Return whether the execution has a queued task, a running task, a timer or a declared wait."""
    return execution.active > 0 or (execution.parked > 0 and not execution.ending)


def executions_without_next_step(state: State) -> int:
    """Return the number of stuck executions, which must always be 0."""
    return sum(not has_next_step(execution) for execution in state.executions.values())


def values_of(execution: Execution) -> Iterator[bytes]:
    """Yield every value of an execution that has no open attempts."""
    yield from execution.outputs.values()
    for value in (execution.context, execution.shared):
        if value is not None:
            yield value
    for queue in (execution.signals or {}).values():
        yield from queue
    for approval in execution.closed or ():
        yield from approval.values()
    yield from _saved_values(execution)


def spawn_values(progress: SavedLoopProgress) -> tuple[bytes, ...]:
    """Return the items and the carry of a saved loop's `spawn`."""
    return () if progress.spawn is None else (*progress.spawn.items, progress.spawn.carry or b"")


def _saved_values(scope: Scope) -> Iterator[bytes]:
    for inherited in scope.brought.values() if scope.brought else ():
        yield from filter(None, (inherited.resume, inherited.edited))
    for progress in (scope.kept or {}).values():
        yield from filter(None, (*progress.results, *spawn_values(progress)))
        if progress.outcome is not None:
            yield progress.outcome
        for started in (progress.begun or {}).values():
            yield from started.outputs.values()
            yield from _saved_values(started)


def decrement_count(counts: dict[str, int], key: str) -> None:
    """Decrement a count, and remove its entry at zero."""
    left = counts[key] - 1
    if left:
        counts[key] = left
    else:
        del counts[key]


def held_bytes(execution: Execution) -> int:
    """Recompute the total size of an execution's values."""
    total = len(execution.context or b"") + len(execution.shared or b"")
    total += sum(len(payload) for queue in (execution.signals or {}).values() for payload in queue)
    total += sum([approval.size for approval in execution.closed or ()])
    for scope in scopes_of(execution):
        total += sum(map(len, scope.outputs.values())) + sum(map(len, _saved_values(scope)))
        for attempt in scope.attempts.values():
            total += len(attempt.resume or b"") + len(attempt.edited or b"") + len(attempt.approvers or b"")
            total += sum([len(each.value) for each in attempt.decided or ()])
            total += sum(map(len, attempt.stop.values())) if attempt.stop is not None else 0
            total += attempt.asked.size if attempt.asked is not None else 0
            if attempt.loop is not None:
                total += sum(map(len, attempt.loop.items)) + sum(map(len, attempt.loop.results))
                total += len(attempt.loop.carry or b"")
                total += attempt.loop.begun_bytes
    return total


def partial_body_bytes(scope: LoopBody) -> int:
    """Return the total size of the values in a loop body that has no open attempts."""
    return sum(map(len, scope.outputs.values())) + sum(map(len, _saved_values(scope)))


def paused_attempts_of(x: Execution) -> Iterator[tuple[Scope, Attempt, BreakpointStop]]:
    """Yield the attempts of an execution that an `AttemptPause` has paused before a step."""
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            if attempt.stop is not None and attempt.stop.by:
                yield scope, attempt, attempt.stop
