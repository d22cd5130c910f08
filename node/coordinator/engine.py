"""What the API gets of executions and workflows, and the part of the engine that has a fast way of its own: starting
executions, looking at one, following it. All else is a question (node/cluster/questions.py).

Values (`inputs`, step results, final outputs) are encoded with `workflow.codec` and stay opaque here; JSON
exists only at the API's edge. All times are Unix seconds of cluster time (node/coordinator/clock.py).

The structs also travel between nodes, as arrays: new fields go to the end, with defaults.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from typing import Any, Final, Literal, Protocol, TypeVar, runtime_checkable

import msgspec
from msgspec import Struct

from node.caller import Caller
from node.coordinator.operations import Status as Status
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.errors import ThaiyyalError
from node.language.messages import NewDataKey, StepError, Usage, WorkflowClassification
from node.values.fields import BigValue, Plain
from thaiyyal.api.workflows.names import VersionPin

T = TypeVar("T")

TERMINAL: frozenset[str] = frozenset({"completed", "failed", "cancelled", "terminated"})

StepStatus = Literal[
    "pending",
    "queued",
    "running",
    "waiting",
    "completed",
    "failed",
    "skipped",
    "cancelled",
    "outcome_unknown",
]


INLINE_SUFFIX: Final = " (inline)"
"""Behind the `workflow_id` of an execution whose workflow was sent along under the id of a registered one, and is none
of its versions: it is listed, limited and counted apart. No registered id can end so."""

DRAFT_SUFFIX: Final = " (draft)"
"""The same of one that was sent along as a draft of that workflow, by somebody who may register it: rules take it for
that one. Its version is DRAFT_VERSION."""
DRAFT_VERSION: Final = 0

TEST_RUN_TAG: Final = "trial"
"""The tag of a trial: the id of the step that is tried, or WHOLE_TRIAL."""
FULL_TEST_RUN: Final = "*"


def is_test_run(workflow_id: str, tags: Mapping[str, str]) -> bool:
    """That of one step has no workflow's id; people's own tags of this name are told apart by that."""
    return TEST_RUN_TAG in tags and (
        not workflow_id or workflow_id.endswith(DRAFT_SUFFIX) or tags[TEST_RUN_TAG] == FULL_TEST_RUN
    )


class StartRequest(Struct, frozen=True, kw_only=True, array_like=True):
    """One execution to be started. Exactly one of `workflow` (raw JSON payload) and `workflow_id` is set."""

    execution_id: str
    workflow: bytes | None = None
    workflow_id: str | None = None
    version: VersionPin = None  # a label from feature level 10 on
    inputs: bytes | None = None
    priority: int = 5
    tags: dict[str, str] = {}
    idempotency_key: str | None = None
    tenant: str = "default"
    by: Caller | None = None
    """Who asked for it: starts share batches, so the caller is not that of the running task."""
    digest: bytes = b""  # of the inputs where these are sealed: a repetition is sealed otherwise
    keys: dict[str, str] | None = (
        None  # where inputs are sealed: key expressions of policies -> what stands for them
    )
    trace: str = ""
    """Below which it is told (trace_ids); "": it is not traced."""
    starter: TriggerOrigin | None = None  # what starts it by itself
    claim: Plain = b""  # see `commands.Start`
    slot: str | None = None  # the key by which the starter's turns are shared, if it has one: see Starter.key
    is_literal: bool = False  # the inputs are a stranger's: what looks like the name of a payload is none
    draft_of: str = ""  # with `workflow`: whose rights its steps are to have (leader/sent_along.py)
    marks: WorkflowClassification | None = None  # by which its inputs are sealed, under `row`
    row: NewDataKey | None = None
    extra_classification: WorkflowClassification | None = msgspec.field(
        default=None, name="more_marks"
    )  # they count together with those of its workflow
    sources: tuple[Plain, ...] = ()  # rows that its inputs were under: it is about the same people
    slot_of: str = ""  # the expression that has given `slot`
    known_as: tuple[Plain, ...] = ()  # what else its idempotency key may stand for; compared, never stored
    failed_keys: tuple[str, ...] = ()  # of its sealed inputs: see policy_keys.failing_keys
    refused: str = ""  # see `commands.Start`, as the next
    passes_budgets: bool = False
    owner: str = ""  # the user on whose behalf an alert starts (leader/deferred_starts.py)


def usage_object(usage: Usage) -> dict[str, Any]:
    """As the API shows it."""
    shown: dict[str, Any] = {
        "wall_s": usage.wall_us / 1e6,
        "cpu_s": usage.cpu_us / 1e6,
        "memory_peak_bytes": usage.memory_peak_bytes,
        "bytes_in": usage.bytes_in,
        "bytes_out": usage.bytes_out,
        "calls": usage.calls,
    }
    if usage.meters and usage.metered:
        shown["meters"] = {name: int(each) if each % 1 == 0 else each for name, each in sorted(usage.metered)}
    return shown


class StepView(Struct, frozen=True, kw_only=True, array_like=True):
    """State of one step of an execution; `path` is its loop path, () outside loops."""

    id: str
    type: str
    status: StepStatus
    path: tuple[int, ...] = ()
    attempt: int = 0
    started_at: float | None = None
    finished_at: float | None = None
    error: StepError | None = None
    waits_for: str | None = None
    usage: Usage | None = None  # of all its attempts, and of the steps that ran in one task with it
    in_doubt: bool = False  # it is a write that may have taken effect, although it has no result


class SignalView(Struct, frozen=True, array_like=True):
    """What has become of a signal. `taken`: by a step that waited for it; else it is kept until one does."""

    taken: bool
    waits: list[str]  # names of the signals that steps of the execution wait for now


class ExecutionView(Struct, frozen=True, kw_only=True, array_like=True):
    """An execution as a reader sees it at one applied index."""

    id: str
    workflow_id: str
    workflow_version: int | None
    status: Status
    created_at: float
    started_at: float | None
    finished_at: float | None
    node_results: dict[str, BigValue]
    final_output: BigValue | None
    error: StepError | None
    priority: int = 5
    tags: dict[str, str] = {}
    tenant: str = "default"
    steps_total: int = 0
    steps_done: int = 0
    steps: list[StepView] | None = None
    deduplicated: bool = False
    parent: str | None = None  # the execution whose sub_workflow step started this one
    origin: str | None = None  # the execution that this one was forked from
    usage: Usage | None = None
    """With `steps`: of all attempts. Also without them it tells what it has waited for other regions, if anything."""
    signal: SignalView | None = None  # in the answer to a signal
    starter: TriggerOrigin | None = None  # what has started it by itself
    label: str = ""  # by which it was started
    expected_end: tuple[float, float] | None = (
        None  # 80 of 100 end between these; in the leader's `get` alone
    )


class ExecutionSummary(Struct, frozen=True, kw_only=True, array_like=True):
    """A line of a list."""

    id: str
    workflow_id: str
    status: Status
    created_at: float
    started_at: float | None
    finished_at: float | None
    tags: dict[str, str] = {}
    error_message: str | None = None
    steps_total: int = 0
    steps_done: int = 0
    number: int = 0  # the list goes on below it; 0: the leader does not tell that


class ExecutionPage(Struct, frozen=True, kw_only=True, array_like=True):
    """Newest first; `cursor` continues after the last item, None at the end."""

    items: list[ExecutionSummary]
    cursor: str | None


class ExecutionEvent(Struct, frozen=True, kw_only=True, array_like=True):
    """One line of an execution's history. `seq` counts from 1 without gaps; `type` is stable:

    loop_progress: how far a loop is whose rounds are summed up, as they do not fit into the history.

    execution_paused, execution_resumed, execution_terminating,
    execution_accepted, execution_started, step_scheduled, step_started, step_completed, step_failed, step_skipped,
    step_waiting, attempt_failed, execution_cancelling, execution_completed, execution_failed, execution_cancelled,
    execution_terminated, signal_received, decision_counted, timer_fired, step_dead_lettered, dead_letter_redriven,
    dead_letter_resolved, dead_letter_purged, dead_letter_refused, question_reminded, question_escalated,
    question_handed_on, question_asked_back, question_replied.
    """

    seq: int
    time: float
    type: str
    step: str | None = None
    path: tuple[int, ...] = ()
    attempt: int | None = None
    detail: dict[str, Any] = {}


class BrokenCaller(Struct, frozen=True, array_like=True):
    """A call that another version breaks. `workflow_id`: the caller's own, "" for a row such as a schedule."""

    caller: str
    workflow_id: str
    step: str
    why: str
    is_certain: bool = True


class Compatibility(Struct, frozen=True, array_like=True):
    """What another version asks of those who start a workflow. `hidden`: broken calls that are not named."""

    required: tuple[str, ...] = ()
    gone: tuple[str, ...] = ()
    callers: tuple[BrokenCaller, ...] = ()
    hidden: int = 0


class VersionStatus(Struct, frozen=True, array_like=True):
    """A version among the others of its workflow; 0 for none."""

    labels: tuple[str, ...]
    is_rolled_back: bool = msgspec.field(name="is_turned_back")
    live: int
    oldest: int
    newest: int
    releasing: int
    applied: int


class RegistrationOptions(Struct, frozen=True, array_like=True):
    """What a registration says of `live`."""

    hold: bool = False
    reason: str = ""
    from_file: bool = False
    check_callers: bool = False


class WorkflowView(Struct, frozen=True, kw_only=True, array_like=True):
    """A registered definition; versions count from 1, the same meaning gives the same version again."""

    id: str
    version: int
    name: str
    description: str
    hash: str
    created_at: float
    payload: Plain | None = None
    steps_total: int = 0
    signers: tuple[str, ...] = ()
    standing: VersionStatus | None = None  # None: the leader knows no labels
    compatibility: Compatibility | None = None  # in the answer to a registration
    warnings: tuple[str, ...] = ()  # there too

    @property
    def newest(self) -> int:
        """The highest number of its workflow, if it was asked for without one."""
        return self.version if self.standing is None else self.standing.newest


class ReplicaFreshness(Struct, frozen=True, kw_only=True):
    """How far a replica is. `age_s`: since its newest entry was made; nothing newer than that is in it."""

    applied_index: int
    age_s: float


class LeaderStats(Struct, frozen=True, kw_only=True):
    """What this node knows of the node that leads. `stats` is None when `problem` says why there are none."""

    leader_id: str | None
    term: int
    stats: dict[str, Any] | None
    problem: str = ""


class Engine(Protocol):
    """What a node offers to its API. Every method may raise `ThaiyyalError`."""

    async def start(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> list[ExecutionView | ThaiyyalError]:
        """Accept executions: an answer means that the start is durable. One answer per request, in order.

        With `wait_s` the views are those at the end of the executions, or at the end of the wait.
        """
        ...

    async def get(
        self, execution_id: str, *, steps: bool = False, wait_s: float = 0.0, stale: bool = False
    ) -> ExecutionView:
        """`stale`: what this node's own replica knows, at once; `freshness()` says how old that may be."""
        ...

    async def together(self, works: Sequence[Callable[[], Coroutine[Any, Any, T]]]) -> list[T]:
        """Many reads at once: what these ask of the leader, by `get` and by questions, goes there in one call. None of
        them may wait for long. What each gives, in order."""
        ...

    def events(self, execution_id: str, *, after: int = 0) -> AsyncIterator[ExecutionEvent]:
        """Events with `seq > after`, then live ones; ends after the execution's terminal event."""
        ...

    def freshness(self) -> ReplicaFreshness | None:
        """Of this node's own replica; None when it has none: then nothing is read stale."""
        ...

    def stats(self) -> dict[str, Any]:
        """Counts and gauges of this node for `/v1/status` and the metrics; cheap, no I/O."""
        ...


@runtime_checkable
class ForwardingEngine(Protocol):
    """An engine that is one of several: another node may lead."""

    async def leader_stats(self) -> LeaderStats:
        """`stats()` of the node that leads, asked for briefly. Raises nothing: a silent leader is an answer."""
        ...
