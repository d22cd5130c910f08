"""What an operator asks of one execution. Carried from the API to the leader as they are.

The structs travel between nodes as arrays: tags are never reused, new fields go to the end, with defaults. Every one
says why; that is kept in the history of the execution, with the login of who asks. `by` is who they claim to be: kept
beside it, as `claimed_by`.
"""

from __future__ import annotations

from typing import Any, Literal

from msgspec import Struct

from node.values.fields import BigValue, Plain

Status = Literal[
    "queued", "running", "waiting", "paused", "cancelling", "completed", "failed", "cancelled", "terminated"
]
BreakerState = Literal["open", "half_open", "closed"]
ForcedState = Literal["open", "closed", "auto"]
"""What an operator may ask of a breaker; `auto`: it decides by itself again."""


class PauseOperation(Struct, frozen=True, array_like=True, tag=1):
    """Hand out nothing more of it. What runs goes on, and its results count; timers and signals are taken."""

    by: str = ""
    reason: str = ""


class ResumeOperation(Struct, frozen=True, array_like=True, tag=2):
    """Hand out again."""

    by: str = ""
    reason: str = ""


class TerminateOperation(Struct, frozen=True, array_like=True, tag=3):
    """End it at once, with the executions that it waits for. What runs is stopped, and its results are dropped."""

    by: str = ""
    reason: str = ""


class RetryOperation(Struct, frozen=True, array_like=True, tag=4):
    """Bring a failed execution back, and run its unfinished steps again. In-doubt writes keep their keys."""

    by: str = ""
    reason: str = ""


class SkipOperation(Struct, frozen=True, array_like=True, tag=5):
    """Take `value` (encoded) as the result of a step that waits or has failed, and go on."""

    step: str
    path: tuple[int, ...] = ()
    value: BigValue = b"\xc0"
    by: str = ""
    reason: str = ""


class ForkOperation(Struct, frozen=True, array_like=True, tag=6):
    """Start execution `id` with the results that another one had before `step`. The other one is kept as it is.

    `inputs` (an encoded object) replaces its inputs, `results` results of steps before (encoded, by step). `keys` and
    `digest` stand for sealed ones where policies' keys are computed and repetitions compared (as in StartRequest).
    """

    id: str
    step: str
    inputs: BigValue | None = None
    results: dict[str, BigValue] = {}
    by: str = ""
    reason: str = ""
    trace: str = ""  # below which it is told (trace_ids); "": it is not traced
    keys: dict[str, str] | None = None
    digest: Plain = b""
    row: Plain = b""  # an encoded NewKey, where the other one has marked values
    at: int | None = (
        None  # the state after this event, in the place of `step`; from feature level 15 on, as the rest
    )
    path: tuple[int, ...] = ()  # the round of `step`
    workflow: Plain | None = None  # another definition
    version: int | None = None  # another version of its workflow
    is_paused: bool = False

    @property
    def needs_recording(self) -> bool:
        """Is it certain that the record of the other one will not do?"""
        return self.at is not None or bool(self.path) or self.workflow is not None or self.version is not None

    @property
    def needs_recording_level(self) -> bool:
        """Does it say anything that members below feature level 15 would pass over?"""
        return self.needs_recording or self.is_paused

    @property
    def changes(self) -> list[str]:
        """Return the parts of the original execution that the fork replaces. Any makes it a manual intervention."""
        replaced = {
            "inputs": self.inputs is not None,
            "results": bool(self.results),
            "definition": self.workflow is not None or self.version is not None,
        }
        return [name for name, is_replaced in replaced.items() if is_replaced]


Operation = (
    PauseOperation | ResumeOperation | TerminateOperation | RetryOperation | SkipOperation | ForkOperation
)


class ReusedResult(Struct, frozen=True, array_like=True):
    """`stale`: what it has read, and the fork has otherwise, as expressions. `given`: by whoever forks."""

    step: str
    path: tuple[int, ...]
    stale: list[str]
    given: bool


class UpcomingStep(Struct, frozen=True, array_like=True):
    """`certain`: it runs unless something fails. `expected`: that, or the origin has run it there."""

    step: str
    path: tuple[int, ...]
    certain: bool
    expected: bool


class RepeatedWrite(Struct, frozen=True, array_like=True):
    """A write, or the start of a child. `event`: of the origin; None: its history does not tell it."""

    step: str
    path: tuple[int, ...]
    event: int | None
    in_doubt: bool = False  # the write, or a write of the child, is in doubt in the origin


class ForkPreview(Struct, frozen=True, array_like=True):
    """What a fork would do. `at` None: it is from a step, with all that does not follow that."""

    origin: str
    at: int | None
    kept: list[ReusedResult]
    runs: list[UpcomingStep]
    writes_again: list[RepeatedWrite]
    counts: dict[str, int]
    lines: list[str]


class StepWaitReason(Struct, frozen=True, kw_only=True, array_like=True):
    """Why one step does not go on. `code` is stable; times are cluster time; `to_change` is what would change it."""

    step: str
    code: str
    text: str
    path: tuple[int, ...] = ()
    since: float | None = None
    until: float | None = None
    to_change: str = ""
    detail: dict[str, Any] = {}


class WriteView(Struct, frozen=True, kw_only=True, array_like=True):
    """A write that is in doubt, or that a retry would send. It may belong to a child execution."""

    execution_id: str
    step: str
    path: tuple[int, ...]
    in_doubt: bool
    key: str = ""  # the idempotency key under which it may have taken effect
    retry_key: str = (
        ""  # the key that a retry would send, with * for a loop index; empty if it is not sent again
    )
    resolve: str = ""  # the command with which a person supplies its result, if there is one


class ExecutionExplanation(Struct, frozen=True, kw_only=True, array_like=True):
    """Why an execution is where it is. `more`: reasons that were left out."""

    execution_id: str
    status: Status
    text: str
    reasons: list[StepWaitReason] = []
    more: int = 0
    to_change: str = ""
    writes: list[WriteView] = []  # those in doubt come first
    has_more_writes: bool = False


class BreakerView(Struct, frozen=True, kw_only=True, array_like=True):
    """A circuit breaker as the leader sees it. Times are cluster time; `until`: the next probe, or the end of one."""

    id: str
    tenant: str
    step_type: str
    destination: str
    state: BreakerState
    since: float | None = None
    until: float | None = None
    forced: bool = False
    by: str = ""
    reason: str = ""
    calls: int = 0  # within the window, since it has closed
    failures: int = 0
    slow: int = 0
    parked: int = 0  # attempts that it holds
    claimed_by: str = ""  # who else `by` said to be


class QueueDemand(Struct, frozen=True, kw_only=True, array_like=True):
    """How much work a queue has for how many runners (node/coordinator/leader/demand.py); name "": all queues together.

    Of `workers` (nodes without a vote) and voters those are counted that take the queue and get tasks now.
    """

    name: str
    backlog: int  # tasks that wait for a runner
    oldest_age_s: float  # how long the first of them has waited
    drain_per_s: float  # tasks handed out, in the mean of the last seconds
    load: float  # how many runners would be busy all the time
    slots: int
    slots_busy: float
    slots_voters: int  # of `slots`
    workers: int

    @property
    def by_region(self) -> dict[str, int]:
        """Of `backlog`: those that may run in one region only."""
        return {}


class QueueDemandInRegions(QueueDemand, frozen=True, kw_only=True):
    """Sent where something waits for a region: an array has all its fields, and others are to have no byte more."""

    by_region: dict[str, int] = {}


class QueueView(Struct, frozen=True, kw_only=True, array_like=True):
    """A queue as the leader sees it. `paused_since`: cluster time since which nothing of it is handed out;
    `waiting_since`: of what waits longest; `handed_out`: attempts, ever counting up while there is work; `unfit`: of
    those that wait, how many require labels that no worker of this queue has."""

    name: str
    waiting: int
    workers: int  # that take it, with labels or without
    slots: int  # of these
    paused_since: float | None = None
    paused_by: str = ""
    reason: str = ""
    waiting_since: float | None = None
    handed_out: int = 0
    unfit: int = 0
    claimed_by: str = ""  # who else `paused_by` said to be

    @property
    def by_region(self) -> dict[str, int]:
        """Of `waiting`: those that may run in one region only."""
        return {}


class QueueViewInRegions(QueueView, frozen=True, kw_only=True):
    """As `QueueDemandInRegions`."""

    by_region: dict[str, int] = {}
