"""Frozen dataclasses for executions and workflows, and the exceptions that carry an execution."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from thaiyyal._transport.decoding import decode, decode_all, json_key
from thaiyyal.errors import ClientError

Status = Literal[
    "queued", "running", "waiting", "paused", "cancelling", "completed", "failed", "cancelled", "terminated"
]
TERMINAL: Final = frozenset({"completed", "failed", "cancelled", "terminated"})


@dataclass(frozen=True, slots=True)
class ExecutionError:
    """The error that made an execution fail. `node` is the id of the step.

    Inside a loop, `place` names the item by its zero-based index (`share[137]`), and `item` is the start of its value.
    `path` holds the index in each enclosing loop.
    """

    code: str
    message: str
    node: str | None = None
    path: tuple[int, ...] = ()
    place: str = ""
    item: str = ""


@dataclass(frozen=True, slots=True)
class Usage:
    """The resource usage of attempts. Memory is the peak, and the other values are sums."""

    wall_s: float
    cpu_s: float
    memory_peak_bytes: int
    bytes_in: int
    bytes_out: int
    calls: int
    meters: Mapping[str, float] = field(default_factory=dict, hash=False)  # reported through `ctx.meter`


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """The latest `ctx.heartbeat` of a running attempt."""

    at: str
    details: Any = None


@dataclass(frozen=True, slots=True)
class LateResult:
    """The outcome of a write that arrived after its worker was declared lost. `error` is None if it succeeded."""

    at: str
    result: Any = None
    error: str | None = None
    used: bool = False


@dataclass(frozen=True, slots=True)
class Step:
    """State of one step."""

    id: str
    type: str
    status: str
    path: tuple[int, ...] = ()
    attempt: int = 0
    started_at: str | None = None
    finished_at: str | None = None
    error: ExecutionError | None = None
    waits_for: str | None = None
    usage: Usage | None = None
    child: str | None = None  # id of its child execution; set only by time travel
    in_doubt: bool = False  # it is a write that may have taken effect, although it has no result
    phase: str | None = None  # "compensation" or "finally"; None in the normal flow
    compensates: str | None = None  # the step whose compensation it belongs to
    heartbeat: Heartbeat | None = None
    late_result: LateResult | None = None


@dataclass(frozen=True, slots=True)
class CleanupStep:
    """A step that a `Cleanup` refers to, with its loop path."""

    step: str
    path: tuple[int, ...] = ()
    child: str | None = None  # in `running`: the child execution that the cleanup waits for
    error: ExecutionError | None = None  # in `failures`
    dead_letter: str | None = None  # in `failures`; None if the compensation was given up


@dataclass(frozen=True, slots=True)
class Cleanup:
    """The state of an execution's compensations and `finally` steps."""

    outcome: str | None  # how the normal flow ended: completed, failed, cancelled or restarted
    compensation: str  # none, pending, running, blocked, completed, failed or skipped
    compensated: int
    remaining: int
    running: CleanupStep | None
    in_doubt: tuple[CleanupStep, ...]  # the writes that block it, until you call `resolve`
    failures: tuple[CleanupStep, ...]
    skipped: tuple[CleanupStep, ...]  # the steps whose compensations a termination has skipped
    finally_status: str = field(metadata=json_key("finally"))
    can_retry: bool = False
    truncated: bool = False  # whether a list omits the steps after its first 100


@dataclass(frozen=True, slots=True)
class Write:
    """A write that is in doubt, or that a retry or redrive would send. It may belong to a child execution."""

    execution_id: str
    step: str
    path: tuple[int, ...]
    in_doubt: bool
    key: str | None = None  # the idempotency key under which it may have taken effect
    retry_key: str | None = None  # the key that a retry would send; None if it is not sent again
    resolve: str | None = None  # the command that supplies its result


@dataclass(frozen=True, slots=True)
class ExpectedTime:
    """An 80% prediction interval for a point in time, based on earlier executions."""

    earliest: str
    latest: str


@dataclass(frozen=True, slots=True)
class Execution:
    """One run of a workflow. `raw` is the object as the API sent it."""

    id: str
    workflow_id: str
    workflow_version: int | None
    status: Status
    node_results: Mapping[str, Any]
    final_output: Any
    error: ExecutionError | None
    created_at: str
    started_at: str | None
    finished_at: str | None
    priority: int
    tags: Mapping[str, str]
    steps_total: int
    steps_done: int
    steps: tuple[Step, ...] | None = None
    deduplicated: bool = False
    parent: str | None = None
    usage: Usage | None = None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    inputs: Any = None  # set only if requested
    workflow_label: str | None = None  # the label that it was started with
    # ETA; set when a running execution is fetched and there is enough history
    eta: ExpectedTime | None = field(default=None, metadata=json_key("expected_end"))
    waited_for_regions_s: float | None = None  # None if it has not waited for another region
    duration_s: float | None = None  # from `created_at` to `finished_at`; None until the end
    cleanup: Cleanup | None = None  # None if it has no compensations or `finally` steps
    restarted_as: str | None = None  # its successor, if it ended at a `restart` step
    restarted_from: str | None = None
    business_key: str | None = None  # a digest if it may be personal data
    starts_at: str | None = None  # set while a delayed, debounced or batched execution waits
    calls_total: int | None = None  # None unless it runs a code workflow
    warnings: tuple[str, ...] = field(default=(), compare=False)  # set by a start with an inline workflow

    @property
    def is_terminal(self) -> bool:
        """Whether the execution has ended."""
        return self.status in TERMINAL


@dataclass(frozen=True, slots=True)
class ExecutionSummary:
    """An entry in a list of executions."""

    id: str
    workflow_id: str
    status: Status
    created_at: str
    started_at: str | None
    finished_at: str | None
    tags: Mapping[str, str]
    error_message: str | None
    steps_total: int
    steps_done: int
    duration_s: float | None = None  # from `created_at` to `finished_at`; None until the end
    business_key: str | None = None  # a digest if it may be personal data
    starts_at: str | None = None  # set while a delayed, debounced or batched execution waits


@dataclass(frozen=True, slots=True)
class Page:
    """A page of executions, newest first. `cursor` fetches the next page, and is None on the last one."""

    executions: tuple[ExecutionSummary, ...]
    cursor: str | None


@dataclass(frozen=True, slots=True)
class Event:
    """An event in an execution's history. `seq` starts at 1."""

    seq: int
    time: str
    type: str
    step: str | None = None
    path: tuple[int, ...] = ()
    attempt: int | None = None
    detail: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FunctionCall:
    """A call that the function of a code workflow has made. `number` starts at 0.

    `status` is `open`, `completed`, `failed` or `cancelled`, or `registered` for `ctx.undo`. The `result` of a failed
    call is its error. `after_call` is the call after whose end the function made this one.
    """

    number: int
    step: str
    location: str
    status: str
    started_at: str
    finished_at: str | None = None
    after_event: int = 0
    after_call: int | None = None
    end_event: int | None = None
    arguments: Any = None
    result: Any = None


@dataclass(frozen=True, slots=True)
class BrokenCaller:
    """A step or schedule that a version change may break. `certain` means that it lacks a required input."""

    caller: str
    workflow_id: str | None
    step: str
    why: str
    certain: bool = True


@dataclass(frozen=True, slots=True)
class Compatibility:
    """The inputs that another version newly requires or has removed, and the callers that this breaks."""

    required: tuple[str, ...] = ()
    gone: tuple[str, ...] = ()
    callers: tuple[BrokenCaller, ...] = ()
    hidden_callers: int = 0


@dataclass(frozen=True, slots=True)
class Workflow:
    """A registered workflow. `payload` holds the definition, and is not set in lists."""

    id: str
    version: int
    name: str
    description: str
    hash: str
    created_at: str
    steps_total: int
    payload: Any = field(default=None, metadata=json_key("workflow"))
    signers: tuple[str, ...] = ()
    # The fields below describe the status of the version, not its identity, so comparisons ignore them.
    labels: tuple[str, ...] = field(default=(), compare=False)
    rolled_back: bool = field(default=False, compare=False, metadata=json_key("turned_back"))
    live_version: int | None = field(default=None, compare=False)
    newest_version: int | None = field(default=None, compare=False)
    releasing_version: int | None = field(default=None, compare=False)
    applied_version: int | None = field(default=None, compare=False)
    compatibility: Compatibility | None = field(default=None, compare=False)  # set by a registration
    # package versions; not set in lists
    packages: Mapping[str, str] = field(default_factory=dict, compare=False)
    warnings: tuple[str, ...] = field(default=(), compare=False)  # set by a registration


class ExecutionFailed(ClientError):
    """Raised by `run` if the execution does not end as `completed`. `execution` has the details."""

    def __init__(self, execution: Execution) -> None:
        error = execution.error
        where = f"{error.place} ({error.item}): " if error and error.place else ""
        super().__init__(
            where + error.message if error else f"execution {execution.id} was {execution.status}"
        )
        self.execution = execution


class WaitTimeout(ClientError):
    """Raised if the execution does not end in time. It keeps running, and `execution` is its last state."""

    def __init__(self, execution: Execution, timeout_s: float) -> None:
        super().__init__(
            f"execution {execution.id} is still {execution.status} after {timeout_s:g} s; it was not stopped"
        )
        self.execution = execution


def parse_writes(item: Mapping[str, Any]) -> tuple[Write, ...]:
    """Return the `writes` of a `why` response or a dead letter. Lists have none."""
    return decode_all(Write, item.get("writes", ()))


def parse_execution(item: Mapping[str, Any]) -> Execution:
    """Build an `Execution` from its JSON object."""
    return decode(Execution, item)


def parse_expected_time(item: Mapping[str, Any] | None) -> ExpectedTime | None:
    """Build an `ExpectedTime` from its JSON object, if there is one."""
    return None if item is None else decode(ExpectedTime, item)


def parse_event(item: Mapping[str, Any]) -> Event:
    """Build an `Event` from its JSON object."""
    return decode(Event, item)


def parse_workflow(item: Mapping[str, Any]) -> Workflow:
    """Build a `Workflow` from its JSON object."""
    return decode(Workflow, item)


def parse_compatibility(item: Mapping[str, Any]) -> Compatibility:
    """Build a `Compatibility` from its JSON object."""
    return decode(Compatibility, item)
