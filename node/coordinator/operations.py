"""The operations that an operator can request on an execution, and the views of forks, waits, breakers and queues.

The structs are sent between nodes as arrays. Never reuse a tag, and add new fields at the end, with defaults.

Each operation's `reason` is stored in the execution's history, with the caller's login. `by` is the name that the
caller claims, and is stored as `claimed_by`.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import Struct, convert

from node.schema.json_fields import (
    After,
    ClaimedName,
    Convert,
    Count,
    Doc,
    JsonName,
    NullIfEmpty,
    OmitIfEmpty,
    OmitIfNone,
    Schema,
    Timestamp,
    schema_name,
)
from node.values.fields import BigValue, Plain

Status = Literal[
    "queued", "running", "waiting", "paused", "cancelling", "completed", "failed", "cancelled", "terminated"
]
BreakerState = Literal["open", "half_open", "closed"]
ForcedState = Literal["open", "closed", "auto"]
"""The states that an operator can force on a breaker. `auto` restores automatic control."""


class PauseOperation(Struct, frozen=True, array_like=True, tag=1):
    """Stop dispatching the execution's tasks. Running tasks finish normally, and timers and signals still arrive."""

    by: str = ""
    reason: str = ""


class ResumeOperation(Struct, frozen=True, array_like=True, tag=2):
    """Resume dispatching the tasks of a paused execution."""

    by: str = ""
    reason: str = ""
    resend_unknown: bool = False  # Consent to send in-doubt writes again that are not repeatable.


class TerminateOperation(Struct, frozen=True, array_like=True, tag=3):
    """End the execution and the children that it waits for at once. Running tasks are stopped, their
    results dropped.
    """

    by: str = ""
    reason: str = ""


class RetryOperation(Struct, frozen=True, array_like=True, tag=4):
    """Bring a failed execution back, and run its unfinished steps again. In-doubt writes keep their keys."""

    by: str = ""
    reason: str = ""
    resend_unknown: bool = False
    repeat_writes: bool = False  # Consent to repeat the writes of a fork.


class SkipOperation(Struct, frozen=True, array_like=True, tag=5):
    """Use the encoded `value` as the result of a waiting or failed step, and continue."""

    step: str
    path: tuple[int, ...] = ()
    value: BigValue = b"\xc0"
    by: str = ""
    reason: str = ""
    resend_unknown: bool = False
    repeat_writes: bool = False


class ResolveOperation(Struct, frozen=True, array_like=True, tag=7):
    """Resolve an in-doubt write. `value` is its encoded result, or None if it took no effect."""

    step: str
    path: tuple[int, ...] = ()
    value: BigValue | None = None
    by: str = ""
    reason: str = ""
    is_result_omitted: bool = False  # `value` is null only because the request had none


class ForkOperation(Struct, frozen=True, array_like=True, tag=6):
    """Start execution `id` with the results that the original had before `step`. The original is not changed.

    `inputs` (an encoded object) replaces the inputs, and `results` replaces the encoded results of earlier steps. If
    these are encrypted, `keys` supplies the policy keys and `digest` identifies a repeated request, as in
    `StartRequest`.
    """

    id: str
    step: str
    inputs: BigValue | None = None
    results: dict[str, BigValue] = {}
    by: str = ""
    reason: str = ""
    trace: str = ""  # The parent trace context (see trace_ids), or "" if not traced.
    keys: dict[str, str] | None = None
    digest: Plain = b""
    row: Plain = b""  # An encoded `NewDataKey`, if the original has classified values.
    at: int | None = None  # Fork after this event instead of at `step`.
    path: tuple[int, ...] = ()  # The loop iteration of `step`.
    workflow: Plain | None = None  # A replacement definition.
    version: int | None = None  # another version of its workflow
    is_paused: bool = False
    repeat_writes: bool = False  # Consent to repeat writes of the original under new idempotency keys.

    @property
    def needs_recording(self) -> bool:
        """Whether the fork certainly needs the original's recording, and not just its record."""
        return self.at is not None or bool(self.path) or self.workflow is not None or self.version is not None

    @property
    def changes(self) -> list[str]:
        """Return the parts of the original execution that the fork replaces. Any makes it a manual intervention."""
        replaced = {
            "inputs": self.inputs is not None,
            "results": bool(self.results),
            "definition": self.workflow is not None or self.version is not None,
        }
        return [name for name, is_replaced in replaced.items() if is_replaced]


InPlaceOperation = (
    PauseOperation | ResumeOperation | TerminateOperation | RetryOperation | SkipOperation | ResolveOperation
)
"""An operation that changes the execution itself. A fork creates another one."""
Operation = InPlaceOperation | ForkOperation


class ReusedResult(Struct, frozen=True, array_like=True):
    """A step result that a fork takes over.

    `stale` lists the expressions that the step read and that differ in the fork. `given` means that the caller supplied
    the result.
    """

    step: str
    path: tuple[Count, ...]
    stale: list[str]
    given: bool


class UpcomingStep(Struct, frozen=True, array_like=True):
    """A step that a fork may run.

    `certain` means that it runs unless something fails. `expected` means that it is certain, or that the original ran
    it.
    """

    step: str
    path: tuple[Count, ...]
    certain: bool
    expected: bool


class RepeatedWrite(Struct, frozen=True, array_like=True):
    """A write or child start that a fork would repeat. `event` is its event in the original's history, if known."""

    step: str
    path: tuple[Count, ...]
    event: Annotated[int | None, Schema(minimum=1)]
    in_doubt: bool = False  # the write, or a write of the child, is in doubt in the origin


class ForkCounts(Struct, frozen=True, kw_only=True):
    """The full counts of a preview, whose lists may be truncated."""

    kept: Count
    stale: Count
    runs: Count
    writes_again: Count


def _fork_counts(counts: dict[str, int]) -> ForkCounts:
    return convert(counts, ForkCounts)


class ForkPreview(Struct, frozen=True, array_like=True):
    """A preview of a fork. If `at` is None, the fork starts at a step and reuses everything not downstream of it."""

    origin: str
    at: Annotated[
        int | None,
        Schema(minimum=1),
        Doc(
            "The history event at which the fork starts. Null if it starts at a step, and reuses everything that is "
            "not downstream."
        ),
    ]
    kept: Annotated[
        list[ReusedResult],
        Doc(
            "The reused results (at most 1,000). `stale` lists the expressions that the step read and that differ in "
            "the fork."
        ),
    ]
    runs: Annotated[
        list[UpcomingStep],
        Doc(
            "The steps that the fork may run (at most 1,000). `certain`: the step runs unless something fails. "
            "`expected`: it is certain, or the original execution ran it there."
        ),
    ]
    writes_again: Annotated[
        list[RepeatedWrite],
        Doc(
            "The writes and child executions in `runs` that the original execution also had and has not compensated "
            "(at most 1,000). The fork sends them with new idempotency keys. `in_doubt`: the write, or a write of the "
            "child, is in doubt in the original."
        ),
    ]
    counts: Annotated[dict[str, int], Convert(_fork_counts)]
    lines: Annotated[list[str], Doc("The same information as human-readable text.")]


@schema_name("Heartbeat")
class HeartbeatView(Struct, frozen=True, array_like=True):
    """The latest `ctx.heartbeat` of a running attempt."""

    at: Annotated[Timestamp, Doc("The time at which the leader received it.")]
    details: Annotated[BigValue, Doc("The value that the step passed, or null.")]


@schema_name("LateResult")
class LateResultView(Struct, frozen=True, array_like=True):
    """The outcome of a write that arrived after its worker was declared lost."""

    at: Annotated[Timestamp, Doc("The time at which it arrived.")]
    result: Annotated[BigValue, Doc("The result of the write, or null if it failed.")]
    error: Annotated[str | None, Doc("The error message, or null if the write succeeded.")]
    used: Annotated[
        bool,
        Doc(
            "Whether it has ended the doubt. Otherwise, a write that was sent again may have taken effect twice."
        ),
    ] = False


class StepWaitReason(Struct, frozen=True, kw_only=True, array_like=True):
    """The reason why one step is not progressing. `code` is stable, `to_change` is the remedy, times are
    cluster time.
    """

    step: str
    code: Annotated[str, Doc("A stable code for the reason. docs/reference/api.md lists the codes.")]
    text: str
    path: Annotated[tuple[Count, ...], After("step")] = ()
    since: Annotated[Timestamp | None, After("detail")] = None
    until: Annotated[Timestamp | None, After("since")] = None
    to_change: str = ""
    detail: dict[str, Any] = {}
    heartbeat: Annotated[
        OmitIfNone[HeartbeatView], Doc("Absent unless the running attempt has sent one.")
    ] = None


@schema_name("Write")
class WriteView(Struct, frozen=True, kw_only=True, array_like=True):
    """A write that is in doubt, or that a retry would send. It may belong to a child execution."""

    execution_id: Annotated[str, Doc("The execution that contains the step. It may be a child execution.")]
    step: str
    path: Annotated[tuple[Count, ...], Doc("Loop path; empty outside loops.")]
    in_doubt: Annotated[bool, Doc("Whether the write may have taken effect.")]
    key: Annotated[NullIfEmpty[str], Doc("The idempotency key under which it may have taken effect.")] = ""
    retry_key: Annotated[
        NullIfEmpty[str],
        Doc(
            "The key that a retry or redrive would send, with * for the index of each remaining "
            "loop iteration. It is null if the write would not be sent again."
        ),
    ] = ""
    resolve: Annotated[NullIfEmpty[str], Doc("The command that supplies its result, if there is one.")] = ""


class ExecutionExplanation(Struct, frozen=True, kw_only=True, array_like=True):
    """An explanation of an execution's status. `more` counts the reasons that were omitted."""

    execution_id: str
    status: Status
    text: Annotated[str, Doc("A summary of what the execution as a whole is waiting for.")]
    reasons: list[StepWaitReason] = []
    more: Annotated[Count, Doc("The number of reasons that were omitted.")] = 0
    to_change: Annotated[str, After("text"), Doc("How to unblock the execution, often as a command.")] = ""
    writes: Annotated[
        list[WriteView],
        Doc("In-doubt writes, then the writes that a retry would send, including those of children."),
    ] = []
    has_more_writes: Annotated[
        bool, JsonName("more_writes"), Doc("Whether the list of writes was truncated.")
    ] = False
    failed_step: Annotated[
        NullIfEmpty[str],
        Doc("The step or call at which a failed execution has failed, at any depth of loops."),
    ] = ""
    failed_path: Annotated[tuple[Count, ...], Doc("The loop path or call number of `failed_step`.")] = ()


class BreakerView(Struct, frozen=True, kw_only=True, array_like=True):
    """A circuit breaker as the leader sees it. `until` is the cluster time at which a probe next starts or ends."""

    id: str
    tenant: str
    step_type: str
    destination: str
    state: BreakerState
    since: Timestamp | None = None
    until: Timestamp | None = None
    forced: bool = False
    by: str = ""
    reason: str = ""
    calls: Annotated[
        Count,
        Doc(
            "The recent calls, or those that opened the breaker. 0 for a forced breaker, and for one that opened "
            "under an earlier leader."
        ),
    ] = 0
    failures: Count = 0
    slow: Count = 0
    parked: Count = 0  # Attempts that wait for the breaker.
    claimed_by: Annotated[ClaimedName, After("by")] = ""  # The name that `by` claimed.


class QueueDemand(Struct, frozen=True, kw_only=True, array_like=True):
    """The load and capacity of a queue, or of all queues if `name` is "". See
    node/coordinator/leader/scheduling/queue_demand.py.

    Only nodes that serve the queue and currently accept tasks count. `workers` is the number of those without a vote.
    """

    name: str
    backlog: int  # tasks that wait for a runner
    oldest_age_s: float  # The wait of the oldest task.
    drain_per_s: float  # The recent mean dispatch rate.
    load: float  # The number of runners that the work would keep busy.
    slots: int
    slots_busy: float
    slots_voters: int  # The part of `slots` that is on voters.
    workers: int

    @property
    def by_region(self) -> dict[str, int]:
        """The part of `backlog` that requires a specific region, by region."""
        return {}


class QueueDemandInRegions(QueueDemand, frozen=True, kw_only=True):
    """A `QueueDemand` with a regional backlog. It is a subclass so that other responses need no extra array field."""

    by_region: dict[str, int] = {}


WaitingByRegion = Annotated[
    OmitIfEmpty[dict[str, Count]],
    Doc(
        "The number of waiting attempts that can run only in one region, by region. Absent if there are none."
    ),
]


class QueueView(Struct, frozen=True, kw_only=True, array_like=True):
    """A queue as the leader sees it.

    `paused_since` and `waiting_since` (of the oldest attempt) are cluster times. `handed_out` counts dispatches, and
    keeps growing while the queue has work. `unfit` counts waiting attempts whose labels no worker of the queue has.
    """

    name: str
    waiting: Count
    workers: Count  # Workers that serve the queue, whatever their labels.
    slots: Count  # The capacity of those workers.
    paused_since: Timestamp | None = None
    paused_by: str = ""
    reason: str = ""
    waiting_since: Annotated[Timestamp | None, Doc("When the oldest waiting attempt started to wait.")] = None
    handed_out: Annotated[
        Count, Doc("The number of attempts dispatched. It resets after a long idle period.")
    ] = 0
    unfit: Annotated[Count, Doc("The number of waiting attempts that require labels that no worker has.")] = 0
    claimed_by: Annotated[ClaimedName, After("paused_by")] = ""  # The name that `paused_by` claimed.

    json_properties = ("paused", "by_region")

    @property
    def paused(self) -> Annotated[bool, After("slots")]:
        """Whether the queue is paused."""
        return self.paused_since is not None

    @property
    def by_region(self) -> Annotated[WaitingByRegion, JsonName("waiting_by_region")]:
        """The part of `waiting` that requires a specific region, by region."""
        return {}


class QueueViewInRegions(QueueView, frozen=True, kw_only=True):
    """A `QueueView` with a regional backlog. See `QueueDemandInRegions`."""

    by_region: dict[str, int] = {}
