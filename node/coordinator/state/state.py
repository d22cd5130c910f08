"""What the state machine keeps: live executions, definitions, workflows, dedupe keys, members, cluster time.

Structs of msgspec: compact, compared by value, and encoded as they are into rows and snapshots. Only commands
write to them. What can be computed from the rest (`State.granted`, `Execution.active`, reference counts) is
kept for speed and compared by `check_invariants`. Field order is the format on disk: new fields go to the end, with
defaults.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import IntEnum
from sys import intern
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.coordinator.state.audit.audit_chain import AuditChain
from node.coordinator.state.audit.audit_segments import AuditSegments
from node.coordinator.state.auth.access import AccessTables
from node.coordinator.state.auth.change_requests import ChangeRequests
from node.coordinator.state.auth.rbac import RbacTables
from node.coordinator.state.cluster.members import MembershipTables
from node.coordinator.state.cluster.members import PauseInfo as PauseInfo
from node.coordinator.state.cluster.regions import RegionTables
from node.coordinator.state.cost.budgets import BudgetQueueKey, Budgets
from node.coordinator.state.cost.node_time import NodeTime
from node.coordinator.state.cost.usage import UsageTable
from node.coordinator.state.executions.approval_request import ApprovalRequest
from node.coordinator.state.executions.breakpoints import Breakpoints, BreakpointStop
from node.coordinator.state.executions.deadletters import AttemptFailure, DeadLetters
from node.coordinator.state.executions.journal import JournalEntry, Steps, Waits
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.recordings import RulesInForce, rules_in_force
from node.coordinator.state.executions.retry_state import RetryState
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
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
from node.coordinator.state.privacy.data_classes import DataClasses
from node.coordinator.state.privacy.key_rows import KeyRows
from node.coordinator.state.privacy.legal_holds import LegalHolds
from node.coordinator.state.resources.packages import StoredPackages
from node.coordinator.state.resources.payloads import PayloadTable
from node.coordinator.state.resources.releases import CountsKey, ReleaseCounts
from node.coordinator.state.resources.vault import VaultTable
from node.coordinator.state.resources.workflows import NO_DRAW, DeletedWorkflow, WorkflowRows
from node.coordinator.state.tables import Columns, Rows, SingleRowTable, SqliteTable, Table, encode
from node.language.messages import ControlPlan, ResourceSize, Spawn, StepError, WorkflowClassification

ScopeKey = tuple[int, tuple[int, ...]]  # (body, loop path)
AttemptKey = tuple[str, int, tuple[int, ...], int]  # (execution, segment, loop path, attempt)


class SegmentPhase(IntEnum):
    """What has become of a segment in its scope. Bit 4 of the same byte: a live flow edge has arrived."""

    UNRESOLVED = 0
    OPEN = 1  # has an Attempt
    DONE = 2
    SKIPPED = 3
    FAILED = 4


LIVE = 0x10
PHASE_MASK = 0x0F


class Stage(IntEnum):
    """Where the current attempt of an open segment stands."""

    QUEUED = 0  # a write above the grant window: not to be dispatched before a Grant is committed
    ACTIVE = 1  # may be dispatched, may be running
    TIMER = 2
    SIGNAL = 3
    BACKOFF = 4
    LOOP = 5  # bodies run
    CHILD = 6  # another execution runs; `Attempt.name` is its id
    HELD = 7  # ready, but its execution is paused, or about to migrate
    SLOT = 20  # ready, and waits for a slot of its `concurrency` (slots.py)
    RATE = 21  # ready, and waits for its moment by its `rate`: `due`
    BREAKER = 22  # ready, and held by the open breaker of its destination: `Attempt.name` is that one's id
    BREAKPOINT = 23  # before a step of its task: see `Attempt.stop`. From feature level 17 on
    DEAD = 10  # failed for good, and waits as a dead letter; `Attempt.dead` is its number


_RECORDED_WAIT_STAGES: Final = frozenset(
    {Stage.SIGNAL, Stage.CHILD, Stage.HELD, Stage.SLOT, Stage.RATE, Stage.BREAKER, Stage.BREAKPOINT}
)
WAITS_MAX: Final = 16
"""Of one attempt. It decides inside `apply`: another number is another rule."""


class Gate(IntEnum):
    """What an execution waits for before its first step, by the policy of its whole workflow; before that, by a
    budget; before that, by what has started it."""

    OPEN = 0
    SLOT = 1
    RATE = 2
    TURN = 3  # a slot of its starter
    AFTER = 4  # what its starter says
    BUDGET = 5  # one is used up (budgets.py); from feature level 14 on


class LoopState(Struct, array_like=True):
    """Bodies that a loop step asked for; `results[i]` is b"" until item i is done."""

    items: list[bytes]
    results: list[bytes]
    started: int
    running: int
    done: int
    failed: int
    max_concurrency: int
    tolerated_failures: int
    last_error: StepError | None = None
    carry: bytes | None = None  # the loop step's own, given back with the results
    broken: StepError | None = None  # more failed than are tolerated: ends when those that run have ended
    digest: bytes = b""  # of its items, where it may go on after it has failed
    failed_at: list[int] | None = None  # items that failed, where it may
    begun: dict[int, LoopBody] | None = None  # what items have done that did not end well, for another try
    is_summed: bool = False  # the history has no room for its rounds (run/rounds.py)
    size: int = 0  # bytes of its results
    is_bare: bool = False  # items are without their `outer`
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
    begun: dict[int, LoopBody] | None = None  # of the missing ones: those that have done something
    outcome: bytes | None = (
        None  # all ended, and the step failed afterwards: what it is given in place of another run
    )
    begun_bytes: int = 0  # of values in `begun`
    spawn: Spawn | None = (
        None  # of a fork's origin: it goes on with these items; from level 15 on, as the next three
    )
    items_before: int = 0  # see `Attempt`
    failed_at: list[int] | None = None  # items whose failure was tolerated: they count as ended
    last_error: StepError | None = None
    is_fallback: bool = False  # a retry that computes other items uses `spawn` or `outcome`; from level 20


class InheritedProgress(Struct, array_like=True, frozen=True):
    """What a segment had behind it at the event that its execution was forked from: see run/brought.py."""

    given: tuple[int, ...] = ()  # its first steps that have their results: a task gets them
    left_s: float | None = None  # of its wait
    until: float | None = None  # wall time
    expires_s: float | None = None  # left of its timeout_s
    failures: int = 0
    backoff_s: float | None = None
    resume: bytes | None = None  # as the next two: see `Attempt`
    edited: bytes | None = None
    items_before: int = 0


class ApprovalVote(Struct, array_like=True, frozen=True):
    """Somebody has agreed to an approval that needs more people."""

    by: str  # their login
    value: bytes  # encoded: see run/counting.py
    choice: str = ""  # of an approval that has choices


class Attempt(Struct, array_like=True):
    """The current try of an open segment. `number` is the fence: it grows with every dispatch that follows a commit."""

    segment: int
    number: int = 1
    stage: int = Stage.ACTIVE
    since: float = 0.0  # cluster time of the last change of stage
    failures: int = 0
    losses: int = 0  # times that a pure or read task took its runner with it
    due: float = 0.0  # of TIMER, SIGNAL with a time limit, BACKOFF; 0: none
    wall: bool = False  # `due` is wall time
    name: str | None = None  # of the signal, or the child's id
    resume: bytes | None = None
    loop: LoopState | None = None
    heartbeat: bytes | None = None
    expires: float = 0.0  # cluster time at which a step that waits has used up its timeout_s; 0: no limit
    lost: int = 0  # times that a pure or read task was lost, by whosever fault
    dead: int = 0  # number of its dead letter; 0: none
    generation: int = 0  # of its idempotency key: grows with each redrive
    edited: bytes | None = (
        None  # the value that it gets in place of the one result, or the item, that it sees
    )
    errors: list[AttemptFailure] | None = None  # the last failures, where the policy makes dead letters
    used: bytes | None = None  # encoded Usage of its reports, until an entry of the journal takes it
    items_before: int = (
        0  # of earlier rounds of its loop: each round has paths, and so fences and keys, of its own
    )
    approvers: bytes | None = None  # while it waits: who may decide, where that is computed; encoded texts
    digest: bytes = b""  # of the loop whose outcome `resume` is, where that counts for another try
    is_unsure: bool = False  # its earlier tries may have taken effect under the same idempotency key
    decided: list[ApprovalVote] | None = None  # while it waits: who has agreed so far, in their order
    asked: ApprovalRequest | None = None  # while an approval waits that has more to it than yes or no
    node: str | None = None  # that has reported last; from feature level 13 on, as the next
    waits: Waits | None = None  # both until an entry of the journal takes them
    memory: int = (
        0  # that it gets after `out_of_memory`; 0: what its policy asks for. From feature level 14 on
    )
    stop: BreakpointStop | None = None  # from feature level 17 on

    def take_used(self) -> bytes | None:
        """For an entry of the journal that tells of its end."""
        used, self.used = self.used, None
        return used

    def take_node(self) -> str | None:
        """The same."""
        node, self.node = self.node, None
        return node

    def take_waits(self) -> Waits | None:
        """The same."""
        waits, self.waits = self.waits, None
        return waits

    def note_wait(self, now: float) -> None:
        """It leaves its stage. Above WAITS_MAX the time is added to the last wait of the same kind."""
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
    """One run of a set of segments: the root, or a loop body for one item. New fields go to both kinds: what is here
    comes first in each of them."""

    body: int
    path: tuple[int, ...]
    phases: bytearray  # Phase | LIVE by local segment number
    unresolved: int
    joins: dict[int, int]  # segment with several incoming edges -> how many are still unresolved
    outputs: dict[int, bytes]  # step -> encoded result
    attempts: dict[int, Attempt]  # by segment
    item: bytes | None
    failed: StepError | None = None  # a loop body that waits for its last active attempts to report


class LoopBody(_ScopeBase, array_like=True):
    """A loop's body for one item. `chosen`, `kept` and `doubts` are what an Execution has for the root; `doubts` has
    the keys of what was certainly written, too."""

    chosen: list[int] | None = None
    kept: dict[int, SavedLoopProgress] | None = None
    doubts: dict[int, str] | None = None
    is_summed: bool = False  # its steps leave no entries in the history when all goes well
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
    """Of an execution that has moved to another version of its workflow."""

    times: int  # a command that names its steps by number says under which count it was made
    given: tuple[int, ...] = ()  # steps that have a result, of segments that were not done: a task gets them
    unkept: str = ""  # a step that has changed the shared state when nothing was to read that


class Execution(_ScopeBase, array_like=True, kw_only=True):
    """A live execution; as a Scope it is its own root."""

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
    shared: bytes | None = None  # level 1: shared state of the steps
    started_at: float = 0.0
    finished_at: float = 0.0
    deadline: float = 0.0  # cluster time at which it fails; 0: none
    timeout_s: float = 0.0
    status: str = ""  # empty while live; then the terminal one
    ending: str = ""  # terminal status that follows when the last active attempt has reported
    error: StepError | None = None
    signals: dict[str, list[bytes]] | None = None  # received, not yet waited for
    signal_ids: dict[str, None] | None = None
    held: int = 0  # bytes of values kept
    generation: int = 0  # of idempotency keys: grows with a redrive
    parent: ParentAttempt | None = None
    depth: int = 0  # of nested executions; 0: nobody's child
    payloads: dict[bytes, None] | None = None  # those that a value of it has named, by hash
    paused: PauseInfo | None = None
    operations: list[str] | None = None  # keys of the last operations on it: a repetition changes nothing
    deadline_left: float = 0.0  # of its time limit, which stands still while a step waits for a person
    chosen: list[int] | None = None  # at the root: see run/resolving.py
    origin: str | None = None  # the execution that it was forked from
    keys: list[str] | None = None  # what the key expressions of its policies gave at the start
    gate: int = Gate.OPEN
    gate_due: float = 0.0  # of Gate.RATE, in cluster time
    trace: str = ""  # of what started it (trace_ids); "": it is not traced
    loops_again: int = 0  # how often a loop began anew: with the paths and keys of before, and higher numbers
    error_chars: int = 0  # of error texts in the journal that are whole
    kept: dict[int, SavedLoopProgress] | None = (
        None  # of loops that failed, by segment: a retry goes on at what is missing
    )
    doubts: dict[int, str] | None = (
        None  # segments that may have written, and the key's end: see run/doubts.py
    )
    starter: TriggerOrigin | None = None  # nobody asked for it: what has started it, and is told of its end
    late_at: float = 0.0  # wall time from which it is late by its starter; 0: never, or it was told
    started_by: tuple[str, ...] | None = (
        None  # logins, see run/askers.py; None: it began below feature level 5
    )
    by_admin: bool = False  # one of them may make API tokens, and so be several logins
    closed: list[ApprovalRequest] | None = None  # its last questions that are not open any more, oldest first
    key_rows: list[bytes] | None = (
        None  # its own, then those of what it was forked from; None: nothing is marked
    )
    label: str = ""  # by which it was started; from feature level 10 on, as the next two
    draw: int = NO_DRAW  # its side in releases, and that of its children; without one it is that of its id
    release: int = 0  # number of the release of its workflow that has yet to count it (run/judged.py)
    is_migrating: bool = False  # nothing is handed out, as in a pause; from level 10 on, as the next
    migrated: MigrationState | None = None
    recording: int = 0  # the number that it was accepted under; 0: none. From level 15 on, as all below
    moves: int = 0  # in its recording
    told: int = 0  # reports since the last of them that its journal tells in full (run/moves.py)
    rules: int = 0  # mark of those that its recording has noted last
    brought: dict[int, InheritedProgress] | None = (
        None  # by segment; None: it is no fork that passes gates as a start does
    )
    has_new_inputs: bool = False  # `shared` was begun with others, by the execution that it was forked from
    times_stopped: int = 0  # its tasks, at breakpoints: each goes on under a higher number. From level 17 on
    retry_state: RetryState | None = None  # from feature level 20, like the next two fields
    has_retry_state: bool = False  # False: it started at an earlier level (see run/legacy_retries.py)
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
    """What a start under an idempotency key led to. `digest` tells a repetition from another request."""

    execution_id: str
    digest: bytes
    at: float
    number: int  # keys are forgotten in this order


SENDER_KEY_SUFFIX: Final = "\n"
"""Behind the tenant of a key that a sender has made, and no client: no tenant is called so (run/request_keys.py)."""

encode_execution: Final = msgspec.msgpack.Encoder().encode
decode_execution: Final = msgspec.msgpack.Decoder(Execution).decode
decode_control: Final[Callable[[bytes], ControlPlan]] = msgspec.msgpack.Decoder(ControlPlan).decode


class State:
    """Everything that is replicated. Made empty, or by a store; changed only by `apply.apply`."""

    __slots__ = (
        "_rules",
        "accepted",
        "access",
        "audit",
        "audit_segments",
        "breakers",
        "breakpoints",
        "budgets",
        "canary_pending",
        "changed",
        "classes",
        "deadletters",
        "dedupe",
        "dedupe_counts",
        "dedupe_order",
        "definitions",
        "deleted_workflows",
        "executions",
        "frozen",
        "granted",
        "held",
        "holds",
        "images",
        "key_rows",
        "keyed",
        "level",
        "limits",
        "marks",
        "membership",
        "more",
        "node_time",
        "now",
        "packages",
        "paused_queues",
        "payloads",
        "queued",
        "regions",
        "release_counts",
        "requests",
        "rights",
        "runs",
        "sent",
        "slots",
        "tenants",
        "usage",
        "vault",
        "workflows",
    )

    def __init__(self, tables: Iterable[Table[Any] | SingleRowTable] = ()) -> None:
        """`tables`: those of features are among them; `Table.of` finds their rows."""
        self.more: dict[str, Rows[Any, Any]] = {
            each.name: each.rows() for each in tables if isinstance(each, Table) and not each.at
        }
        self.now: float = 0.0  # cluster time of the last applied batch
        self.accepted: int = 0  # executions ever accepted
        self.executions: dict[str, Execution] = {}  # in order of acceptance
        self.definitions: Rows[bytes, StoredDefinition] = Rows()
        self.workflows = WorkflowRows()
        self.deleted_workflows: Rows[str, DeletedWorkflow] = Rows()
        self.release_counts: Rows[CountsKey, ReleaseCounts] = Rows()
        self.canary_pending: dict[tuple[str, str, int, int | None], dict[str, Execution]] = {}
        """(tenant, workflow, release, version) -> live executions that it has yet to count, in order of acceptance."""
        self.dedupe: Rows[tuple[str, str], DedupeRecord] = Rows()
        self.dedupe_order: deque[tuple[str, str]] = deque()  # of clients' keys, oldest first
        self.dedupe_counts: dict[str, int] = {}
        self.sent: dict[str, deque[tuple[str, str]]] = {}  # the other ones, by tenant and SENT
        self.granted: dict[str, int] = {}  # queue -> write attempts that are ACTIVE
        self.queued: dict[str, int] = {}  # queue -> write attempts that are QUEUED
        self.held: int = 0  # of values held by live executions
        self.tenants: dict[str, list[int]] = {}  # tenant -> [live executions, bytes of values they hold]
        self.keyed = KeyedState()
        self.slots = SlotIndex()
        self.runs: dict[tuple[str, str, str], dict[str, Execution]] = {}
        """(table, tenant, name) of a starter -> its live executions, in order of acceptance."""
        self.membership = MembershipTables()
        self.regions = RegionTables()
        self.payloads = PayloadTable()
        self.packages = StoredPackages()
        self.deadletters = DeadLetters()
        self.breakers = Breakers()
        self.breakpoints = Breakpoints()
        self.vault = VaultTable()
        self.key_rows = KeyRows()
        self.holds = LegalHolds(self.key_rows)
        self.classes = DataClasses()
        self.marks: Rows[tuple[str, str], WorkflowClassification] = Rows()
        self.audit = AuditChain()
        self.audit_segments = AuditSegments()
        self.usage = UsageTable()
        self.node_time = NodeTime()
        self.access = AccessTables()
        self.budgets = Budgets()
        self.rights = RbacTables()
        self.requests = ChangeRequests()
        self.paused_queues: Rows[str, PauseInfo] = Rows()  # nothing of them is handed out
        self.limits = Limits()
        self.level: int = 1  # feature level of the cluster (levels.py); never falls
        self._rules = rules_in_force(self.level, self.limits)
        # for the store; not part of what is compared between replicas
        self.changed: dict[int, Execution] = {}  # ended ones too
        self.frozen: dict[int, Execution] = {}  # rows of a flush under way that are not encoded yet
        self.images: list[tuple[int, bytes]] = []  # rows of that flush as they were at its index

    def rules(self) -> RulesInForce:
        """Of its level and limits."""
        if self._rules.level != self.level or self._rules.limits is not self.limits:
            self._rules = rules_in_force(self.level, self.limits)
        return self._rules

    def rebuild_indexes(self) -> None:
        """The rows of all tables are in, but for those of executions: compute what is kept beside them."""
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
        """One from the store, in order of acceptance, after `loaded`."""
        definition = self.definitions[execution.plan]
        definition.references += 1
        execution.plan = definition.plan.hash
        execution.workflow_id, execution.tenant = intern(execution.workflow_id), intern(execution.tenant)
        self.executions[execution.id] = execution
        self.held += execution.held
        self.count_live(execution.tenant, 1, execution.held)
        self.add_trigger_run(execution)
        if execution.gate == Gate.BUDGET:
            self.budgets.add_waiting(budget_queue_key(execution), execution.id, execution.number)
        execution.label = intern(execution.label)
        if execution.release:
            self.add_canary_pending(execution)
        self.payloads.load_references(execution.payloads or ())
        program = definition.program
        index_all_slots(self.slots, execution, program)
        for scope in scopes_of(execution):
            for segment, attempt in scope.attempts.items():
                if attempt.stage == Stage.BREAKER and attempt.name is not None:
                    self.breakers.park(attempt.name, (execution.number, segment, scope.path, execution.id))
                if attempt.stop is not None and attempt.stop.by:
                    self.breakpoints.add_paused(
                        execution.tenant, attempt.stop.by, execution.id, (segment, scope.path)
                    )
                if program.writes[segment] and attempt.stage in (Stage.ACTIVE, Stage.QUEUED):
                    counts = self.granted if attempt.stage == Stage.ACTIVE else self.queued
                    queue = program.queues[segment]
                    counts[queue] = counts.get(queue, 0) + 1

    def count_live(self, tenant: str, executions: int, size: int) -> None:
        """A tenant has more live executions (or fewer), and bytes in them."""
        usage = self.tenants.get(tenant)
        if usage is None:
            self.tenants[tenant] = [executions, size]
            return
        usage[0] += executions
        usage[1] += size
        if not usage[0]:
            del self.tenants[tenant]

    def add_trigger_run(self, execution: Execution) -> None:
        """It is live."""
        starter = execution.starter
        if starter is not None:
            row = (starter.table, execution.tenant, starter.name)
            self.runs.setdefault(row, {})[execution.id] = execution

    def drop_trigger_run(self, execution: Execution) -> None:
        """It is not any more."""
        starter = execution.starter
        if starter is not None:
            row = (starter.table, execution.tenant, starter.name)
            del self.runs[row][execution.id]
            if not self.runs[row]:
                del self.runs[row]

    def add_canary_pending(self, x: Execution) -> None:
        """Its release waits for what becomes of it."""
        self.canary_pending.setdefault((x.tenant, x.workflow_id, x.release, x.workflow_version), {})[x.id] = x

    def drop_canary_pending(self, x: Execution) -> None:
        """It does not any more."""
        side = x.tenant, x.workflow_id, x.release, x.workflow_version
        waiting = self.canary_pending[side]
        del waiting[x.id]
        if not waiting:
            del self.canary_pending[side]

    def runs_of(self, table: str, tenant: str, name: str) -> Mapping[str, Execution]:
        """Live executions that this row has started, oldest first."""
        return self.runs.get((table, tenant, name), {})

    def unheld_payloads(self, names: Iterable[bytes]) -> Iterator[bytes]:
        """Those of them that are there, and that no hold keeps."""
        for name in names:
            row = self.payloads.rows.get(name)
            if row is not None and not self.holds.may_retain_payload(row.tenant, name):
                yield name

    def before_change(self, execution: Execution) -> None:
        """Call before an execution changes: a flush under way gets it as it was, the next one as it will be."""
        number = execution.number
        if self.frozen and number in self.frozen:
            self.images.append((number, encode_execution(self.frozen.pop(number))))
        self.changed[number] = execution


class _DefinitionTable(Table[Rows[bytes, StoredDefinition]]):
    """Their programs are made anew."""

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
"""Stages in which a step is under way: BACKOFF, a dead letter, a breakpoint and a pause give its slot to others."""


def index_slots(
    slots: SlotIndex, execution: Execution, program: Program, locations: Iterable[SlotLocation]
) -> set[SlotKey]:
    """Bring the index of slots up to these places of an execution. The keys for which something has changed."""
    return slots.refresh(execution, program, locations, HOLDS_SLOT, Stage.SLOT)


def index_all_slots(slots: SlotIndex, execution: Execution, program: Program) -> None:
    """An execution that the index has not seen."""
    if program.has_slots or execution.starter is not None:
        index_slots(slots, execution, program, slot_locations(execution))


def budget_queue_key(execution: Execution) -> BudgetQueueKey:
    """In which a budget would hold it."""
    return BudgetQueueKey(execution.tenant, execution.workflow_id, execution.priority)


def scopes_of(execution: Execution) -> Iterator[Scope]:
    """The root, then the loop bodies under way."""
    yield execution
    if execution.scopes:
        yield from execution.scopes.values()


def scope_at(execution: Execution, program: Program, segment: int, path: tuple[int, ...]) -> Scope | None:
    """The scope that `segment` runs in under this loop path, None if there is none (any more)."""
    if not 0 <= segment < len(program.segments):
        return None
    body = program.scope_of[segment]
    if body == 0:
        return execution if path == () else None
    return execution.scopes.get((body, path)) if execution.scopes else None


def parent_scope(execution: Execution, program: Program, scope: Scope) -> Scope | None:
    """The scope that a loop body's loop runs in; None if that is gone. Not for the root."""
    body = program.scope_of[program.loop_of[scope.body]]
    if body == 0:
        return execution
    return execution.scopes.get((body, scope.path[:-1])) if execution.scopes else None


def is_doomed(execution: Execution, program: Program, scope: Scope) -> bool:
    """Is this scope, or one around it, failed and only waiting for its last reports?"""
    enclosing: Scope | None = scope
    while enclosing is not None and enclosing.body:
        if enclosing.failed is not None:
            return True
        enclosing = parent_scope(execution, program, enclosing)
    return False


def times_migrated(execution: Execution) -> int:
    """Numbers of its steps and segments mean the same for as long as this does not change."""
    return 0 if execution.migrated is None else execution.migrated.times


def steps_given(execution: Execution, scope: Scope, segment: int) -> tuple[int, ...]:
    """Steps that have their result, by a migration or a fork, though their segment is not done: those of this one are
    among them."""
    given = execution.migrated.given if execution.migrated is not None else ()
    return given + scope.brought[segment].given if scope.brought and segment in scope.brought else given


def steps_left(execution: Execution, program: Program, scope: Scope, segment: int) -> Steps | None:
    """For an entry of the journal: those of a segment that run, where they are not all."""
    given = steps_given(execution, scope, segment)
    if program.step_sets[segment].isdisjoint(given):
        return None
    ids = program.plan.step_ids
    return tuple([(step, ids[step]) for step in program.segments[segment].steps if step not in given])


def size_of(program: Program, attempt: Attempt) -> ResourceSize | None:
    """What is reserved for an attempt; None: it takes a slot."""
    requested = program.resources[attempt.segment]
    if requested is None:
        return None
    if attempt.memory <= requested.size.memory:
        return requested.size
    return msgspec.structs.replace(requested.size, memory=min(attempt.memory, requested.memory_max))


def has_next_step(execution: Execution) -> bool:
    """A queued task, a running task, a timer or a declared wait."""
    return execution.active > 0 or (execution.parked > 0 and not execution.ending)


def executions_without_next_step(state: State) -> int:
    """Must be 0 at all times."""
    return sum(not has_next_step(execution) for execution in state.executions.values())


def values_of(execution: Execution) -> Iterator[bytes]:
    """Every value that an execution without open attempts holds."""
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
    """The values of its spawn."""
    return () if progress.spawn is None else (*progress.spawn.items, progress.spawn.carry or b"")


def _saved_values(scope: Scope) -> Iterator[bytes]:
    for inherited in scope.brought.values() if scope.brought else ():
        yield from filter(None, (inherited.resume, inherited.edited))
    for progress in (scope.kept or {}).values():
        yield from filter(None, (*progress.results, *spawn_values(progress)))
        if progress.outcome is not None:
            yield progress.outcome
        for begun in (progress.begun or {}).values():
            yield from begun.outputs.values()
            yield from _saved_values(begun)


def decrement_count(counts: dict[str, int], key: str) -> None:
    """One less; those at zero have no entry."""
    left = counts[key] - 1
    if left:
        counts[key] = left
    else:
        del counts[key]


def held_bytes(execution: Execution) -> int:
    """Bytes of values that an execution holds, counted anew."""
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
    """Bytes of values of a body that has nothing open."""
    return sum(map(len, scope.outputs.values())) + sum(map(len, _saved_values(scope)))
