"""The `Engine` interface, and the views of executions and workflows that the API receives.

`Engine` covers only the fast paths: starting, reading and following executions. Everything else is a query to the
leader (node/cluster/rpc/queries.py).

Values (`inputs`, step results, final outputs) are encoded with `node.language.codec` and are opaque here. Only the API
converts them to JSON. All times are Unix seconds of cluster time (node/coordinator/clock.py).

The structs are also sent between nodes as arrays, so add new fields at the end, with defaults.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from typing import Annotated, Any, Final, Literal, Protocol, runtime_checkable

import msgspec
from msgspec import Struct

from node.authorization.caller import Caller
from node.coordinator.operations import HeartbeatView, LateResultView
from node.coordinator.operations import Status as Status
from node.coordinator.state.executions.start_options import KeyedSignal as KeyedSignal
from node.coordinator.state.executions.start_options import StartOptions as StartOptions
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.errors import ThaiyyalError
from node.language.messages import NewDataKey, StepError, Usage, WorkflowClassification
from node.language.v2.steps.tags import TEST_RUN_TAG as TEST_RUN_TAG
from node.schema.json_fields import Count, Doc, Internal, JsonName, NullIfEmpty, schema_name
from node.values.fields import BigValue, Plain
from thaiyyal.api.workflows.names import VersionPin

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
"""The suffix of the `workflow_id` of an inline workflow that uses a registered id but matches none of its versions.

Such executions are listed, limited and counted separately. No registered id can have this suffix.
"""

DRAFT_SUFFIX: Final = " (draft)"
"""The suffix for an inline draft of a workflow, sent by a user who may register that workflow.

Access rules treat the draft as the workflow itself. Its version is `DRAFT_VERSION`.
"""
DRAFT_VERSION: Final = 0

FULL_TEST_RUN: Final = "*"


def is_test_run(workflow_id: str, tags: Mapping[str, str]) -> bool:
    """Return whether an execution is a test run, rather than one with a user's own tag of the same name.

    The test run of a single step is recognized by having no workflow id, or that of a draft.
    """
    return TEST_RUN_TAG in tags and (
        not workflow_id or workflow_id.endswith(DRAFT_SUFFIX) or tags[TEST_RUN_TAG] == FULL_TEST_RUN
    )


class StartRequest(Struct, frozen=True, kw_only=True, array_like=True):
    """One execution to be started. Exactly one of `workflow` (raw JSON payload) and `workflow_id` is set."""

    execution_id: str
    workflow: bytes | None = None
    workflow_id: str | None = None
    version: VersionPin = None  # May be a label.
    inputs: bytes | None = None
    priority: int = 5
    tags: dict[str, str] = {}
    idempotency_key: str | None = None
    tenant: str = "default"
    by: Caller | None = None
    """The caller. Starts are batched, so this cannot be taken from the current task."""
    digest: bytes = b""
    """A digest of the inputs before encryption. It identifies a retry, whose ciphertext differs."""
    keys: dict[str, str] | None = (
        None  # For encrypted inputs: the value to use for each policy key expression.
    )
    trace: str = ""
    """The parent trace context (see trace_ids), or "" if the execution is not traced."""
    starter: TriggerOrigin | None = None  # The trigger that starts it.
    claim: Plain = b""  # see `commands.Start`
    slot: str | None = None  # The key of the trigger's concurrency limit, if any. See `TriggerOrigin.key`.
    is_literal: bool = False  # The inputs are untrusted, so apparent payload references are plain data.
    # With `workflow`: the workflow whose permissions the steps should get (leader/admission/inline_workflow.py).
    draft_of: str = ""
    marks: WorkflowClassification | None = None  # Used to encrypt the inputs under `row`.
    row: NewDataKey | None = None
    # Applies in addition to the workflow's.
    extra_classification: WorkflowClassification | None = msgspec.field(default=None, name="more_marks")
    sources: tuple[Plain, ...] = ()  # Key rows that the inputs came from. Their data subjects are inherited.
    slot_of: str = ""  # The expression that produced `slot`.
    known_as: tuple[Plain, ...] = ()  # Other digests that match its idempotency key. They are never stored.
    failed_keys: tuple[str, ...] = ()  # Keys that fail on the encrypted inputs. See `failing_keys`.
    refused: str = ""  # See `commands.Start` for this field and the next.
    passes_budgets: bool = False
    owner: str = ""  # The user on whose behalf an alert starts (leader/admission/deferred_starts.py).
    options: StartOptions | None = None  # Its business key is plain text.
    is_failure_handler: bool = False  # `owner` then becomes its initiator.
    refuses_mistakes: bool = False  # With `workflow`: it is a new definition, and not from the original API.

    @property
    def signal(self) -> KeyedSignal | None:
        """The signal that the request sends by key."""
        return None if self.options is None else self.options.signal

    @property
    def only_signals(self) -> bool:
        """Whether the request starts nothing, even if its signal has no receiver. It then has no inputs."""
        return self.options is not None and self.options.signal is not None and not self.options.signal.starts


def usage_object(usage: Usage) -> dict[str, Any]:
    """Return the usage as the API's JSON object."""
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


class StepView(Struct, frozen=True, kw_only=True, array_like=True, gc=False):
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
    usage: Usage | None = None  # The total of all attempts, including other steps of the same task.
    in_doubt: bool = False  # it is a write that may have taken effect, although it has no result
    phase: str = ""  # compensation | finally; "" in the normal flow
    compensates: str = ""  # The step whose compensation it belongs to.
    heartbeat: HeartbeatView | None = None
    late_result: LateResultView | None = None


class StepPlace(Struct, frozen=True, array_like=True):
    """A step in one loop iteration."""

    step: str
    path: tuple[int, ...]


class RunningCompensation(StepPlace, frozen=True):
    """The step that is being compensated. `child` is the child execution that the cleanup waits for."""

    child: str | None = None


class CleanupFailure(StepPlace, frozen=True):
    """A step whose compensation has failed, or a failed `finally` step. Without a dead letter, it was given up."""

    error: StepError
    dead_letter: str | None = None


class CleanupView(Struct, frozen=True, kw_only=True, array_like=True):
    """The state of an execution's compensations and `finally` steps. docs/reference/api.md describes the fields."""

    outcome: str | None
    compensation: str
    compensated: int
    remaining: int
    running: RunningCompensation | None
    in_doubt: list[StepPlace]
    failures: list[CleanupFailure]
    skipped: list[StepPlace]
    finally_status: str
    can_retry: bool
    truncated: bool = False  # whether a list omits steps


class SignalView(Struct, frozen=True, array_like=True):
    """The outcome of a signal. `taken` is true if a waiting step received it, and false if it is buffered."""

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
    """The total usage of all attempts if `steps` is set. Otherwise it holds only the total of a `PathMeter`."""
    signal: SignalView | None = None  # Set in the response to a signal.
    starter: TriggerOrigin | None = None  # The trigger that started it.
    label: str = ""  # The version label by which it was started.
    expected_end: tuple[float, float] | None = (
        None  # An 80% prediction interval. Only the leader's `get` sets it.
    )
    cleanup: CleanupView | None = None
    restarted_as: str = ""  # Its successor, if it has ended at a `restart` step.
    restarted_from: str = ""

    business_key: str = ""  # As it is stored, so a personal key is a digest.
    starts_at: float | None = (
        None  # The earliest time at which a delayed, debounced or batched execution starts.
    )
    combines_starts: bool = False  # It may hold the inputs of other callers.
    calls_total: int | None = None  # None unless it runs a workflow function.
    warnings: tuple[str, ...] = ()  # Set in the response to a start with an inline workflow.


class ExecutionSummary(Struct, frozen=True, kw_only=True, array_like=True):
    """An execution as it appears in a list."""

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
    number: int = 0  # Its position for pagination, or 0 if the leader does not send it.
    business_key: str = ""
    starts_at: float | None = None


class ExecutionEvent(Struct, frozen=True, kw_only=True, array_like=True):
    """One event in an execution's history. `seq` counts from 1 without gaps.

    The values of `type` are stable: execution_paused, execution_resumed, execution_terminating, execution_accepted,
    execution_started, step_scheduled, step_started, step_completed, step_failed, step_skipped, step_waiting,
    attempt_failed, execution_cancelling, execution_completed, execution_failed, execution_cancelled,
    execution_terminated, signal_received, decision_counted, timer_fired, step_dead_lettered, dead_letter_redriven,
    dead_letter_resolved, dead_letter_purged, dead_letter_refused, question_reminded, question_escalated,
    question_handed_on, question_asked_back, question_replied, task_cut_off, signals_unread, write_in_doubt,
    update_accepted.

    In addition, loop_progress summarizes a loop whose iterations do not fit into the history.
    """

    seq: int
    time: float
    type: str
    step: str | None = None
    path: tuple[int, ...] = ()
    attempt: int | None = None
    detail: dict[str, Any] = {}


class BrokenCaller(Struct, frozen=True, array_like=True):
    """A caller that a version change breaks. `workflow_id` is the calling workflow, or "" for a row such as
    a schedule.
    """

    caller: str
    workflow_id: NullIfEmpty[str]
    step: str
    why: str
    is_certain: Annotated[bool, JsonName("certain")] = True


@schema_name("Compatibility")
class Compatibility(Struct, frozen=True, array_like=True):
    """The effect of a version change on a workflow's callers. `hidden` counts broken callers that are not listed."""

    required: Annotated[tuple[str, ...], Doc("Inputs that are now required, and were not before.")] = ()
    gone: Annotated[tuple[str, ...], Doc("Inputs that are no longer declared.")] = ()
    callers: Annotated[
        tuple[BrokenCaller, ...],
        Doc(
            "Workflows and schedules that may break. `certain` means that the caller omits a required input."
        ),
    ] = ()
    hidden: Annotated[
        Count,
        JsonName("hidden_callers"),
        Doc(
            "The number of other broken callers: those beyond the first 100, and those that you may not see."
        ),
    ] = 0


class VersionStatus(Struct, frozen=True, array_like=True):
    """A version's labels, and the notable version numbers of its workflow. 0 means that there is no such version."""

    labels: Annotated[tuple[str, ...], Doc("The labels that point to this version.")]
    is_rolled_back: Annotated[
        bool,
        JsonName("turned_back"),
        Doc("Whether this version was rolled back. Only a release can make it live again."),
    ] = msgspec.field(name="is_turned_back")
    live: Annotated[NullIfEmpty[Count], JsonName("live_version")]
    oldest: Internal[int]
    newest: Annotated[Count, JsonName("newest_version")]
    releasing: Annotated[NullIfEmpty[Count], JsonName("releasing_version")]
    applied: Annotated[
        NullIfEmpty[Count],
        JsonName("applied_version"),
        Doc("The most recent version that was registered with `from_file`."),
    ]


class RegistrationOptions(Struct, frozen=True, array_like=True):
    """Options of a registration, such as whether and how it moves the `live` label."""

    hold: bool = False
    reason: str = ""
    from_file: bool = False
    check_callers: bool = False
    refuses_mistakes: bool = False  # It is a new definition, and not from the original API.


class WorkflowView(Struct, frozen=True, kw_only=True, array_like=True):
    """A registered definition. Versions count from 1, and an equivalent definition keeps its version."""

    id: str
    version: int
    name: str
    description: str
    hash: str
    created_at: float
    payload: Plain | None = None
    steps_total: int = 0
    signers: tuple[str, ...] = ()
    standing: VersionStatus | None = None  # None if the leader does not support labels.
    compatibility: Compatibility | None = None  # Set in the response to a registration.
    warnings: tuple[str, ...] = ()  # Set in the response to a registration.

    @property
    def newest(self) -> int:
        """The workflow's highest version number, provided that the request named no version."""
        return self.version if self.standing is None else self.standing.newest


class ReplicaFreshness(Struct, frozen=True, kw_only=True):
    """The progress of a replica. `age_s` is the age of its newest entry."""

    applied_index: int
    age_s: float


class LeaderStats(Struct, frozen=True, kw_only=True):
    """The leader's statistics as this node has fetched them. If `stats` is None, `problem` explains why."""

    leader_id: str | None
    term: int
    stats: dict[str, Any] | None
    problem: str = ""


class Engine(Protocol):
    """The interface that a node offers to its API. Every method may raise `ThaiyyalError`."""

    async def start(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> list[ExecutionView | ThaiyyalError]:
        """Start executions, and return a view or an error for each request, in order. A view means a durable start.

        With `wait_s`, the views are taken when the executions end or the wait times out.
        """
        ...

    async def get(
        self, execution_id: str, *, steps: bool = False, wait_s: float = 0.0, stale: bool = False
    ) -> ExecutionView:
        """Return an execution's view. With `stale`, read the local replica at once. `freshness()` gives its age."""
        ...

    async def together[T](self, works: Sequence[Callable[[], Coroutine[Any, Any, T]]]) -> list[T]:
        """Run several reads, sending their `get` calls and queries to the leader as one request.

        Returns their results in order. None of them may wait for long.
        """
        ...

    def events(self, execution_id: str, *, after: int = 0) -> AsyncIterator[ExecutionEvent]:
        """Yield the events with `seq > after` and then new ones, up to the execution's terminal event."""
        ...

    def freshness(self) -> ReplicaFreshness | None:
        """Return the progress of this node's replica, or None if it has none and so serves no stale reads."""
        ...

    def stats(self) -> dict[str, Any]:
        """Return this node's counters and gauges for `/v1/status` and the metrics. This is cheap and does no I/O."""
        ...


@runtime_checkable
class ForwardingEngine(Protocol):
    """An engine in a cluster, where another node may be the leader."""

    async def leader_stats(self) -> LeaderStats:
        """Fetch the leader's `stats()` with a short timeout. A failure is reported in the result, and is
        not raised.
        """
        ...
