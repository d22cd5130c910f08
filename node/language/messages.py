"""What passes between a coordinator and a runner, and the part of a plan that a coordinator reads.

Frozen msgspec structs, arrays on the wire. Values (`bytes` fields named result, inputs, state …) are
encoded by workflow.codec and opaque to whoever only routes them. New fields go to the end and have defaults.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

USAGE_AMOUNT_MAX: Final = 2**53
"""Of anything that is measured: more is nonsense, or the sum of much nonsense."""
UsageAmount = Annotated[int, Meta(ge=0, le=USAGE_AMOUNT_MAX)]

TRY_BITS: Final = 20
"""Of an attempt's number: which try it is. What is above them grows when a loop, an execution or a held task begins
again, so that late reports of what ran before stay fenced."""


def try_number_of(attempt: int) -> int:
    """Which try an attempt is, from 1: what people and steps are told of its number."""
    return attempt & ((1 << TRY_BITS) - 1)


class ResourceSize(Struct, frozen=True, array_like=True, gc=False):
    """What an attempt reserves, or a node has: see workflow/resources.py."""

    millicpu: UsageAmount  # thousandths of a processor
    memory: UsageAmount  # bytes
    counts: tuple[tuple[str, UsageAmount], ...] = ()  # (name, how many), sorted


BREAKPOINT: Final = "breakpoint"
"""The kind of a wait before a step. Its `name` has the ids of the breakpoints, with spaces between them."""


class TaskBreakpoint(Struct, frozen=True, array_like=True):
    """A breakpoint, as a task has it."""

    id: str
    step: int
    when: str  # "": always
    classes: tuple[str, ...] = ()  # of marked values that the condition may see


class TaskBreakpoints(Struct, frozen=True, array_like=True):
    """What breakpoints do to a task (workflow/breakpoints.py). All values are among those of the task, so that they
    are fetched and opened as these are."""

    before: tuple[TaskBreakpoint, ...] = ()
    edited: dict[
        int, int
    ] = {}  # step -> whose result, -1: the item, it sees replaced by that under `given_key`
    skipped: tuple[int, ...] = ()  # steps that do not run: their results are under that key
    lent: tuple[int, ...] = ()  # results among `inputs` that are for conditions alone
    is_state_lent: bool = False  # the same of `state`


def override_key(step: int) -> int:
    """Under which a task's `inputs` have what a person has given to a step: no step has this number."""
    return ~step


class Task(Struct, frozen=True, array_like=True):
    """A segment handed out: everything a runner needs beside the plan."""

    execution_id: str
    segment: int
    path: tuple[int, ...]  # loop path, () at the root
    attempt: int  # its number: see try_of
    plan_hash: bytes  # sha256 of the canonical definition
    inputs: dict[int, bytes]  # step index -> encoded result of the steps in SegmentPlan.needs that ran
    state: bytes | None  # level 1: shared state (variables, counter …), opaque
    context: bytes | None  # encoded `inputs` object of the execution
    item: bytes | None  # loop item or while state, encoded
    resume: (
        bytes | None
    )  # set when a wait of this segment has ended: encoded value (payload; null for a timer)
    idempotency_key: str
    deadline_s: float | None  # start to close, relative seconds
    heartbeat: bytes | None = None  # details of the previous attempt's last heartbeat
    trace: str = ""  # of the execution, a text of the cluster's own; "": it is not traced
    level: int = 1  # feature level of the cluster: below 2, results are for release 0.1.0 too
    has_new_inputs: bool = False  # of a fork: `state` was begun with others; from feature level 15 on
    stops: TaskBreakpoints | None = None  # from feature level 17 on


def steps_to_run(task: Task, steps: tuple[int, ...]) -> tuple[int, ...]:
    """Of the steps of its segment. After a migration it may bring the results of the first ones: these have run."""
    if len(steps) == 1 or task.inputs.keys().isdisjoint(steps):
        return steps
    return steps[1 + max(at for at, step in enumerate(steps) if step in task.inputs) :]


class StepError(Struct, frozen=True, array_like=True):
    """Why a step failed. `node` is the step's id; `message` the full text that a user sees.

    Of what failed in a loop, in the log from feature level 2 on: `item`, how the item begins; `path`, its place in each
    loop around; and `place`, the same with the steps' names: `share[137]`, `orders[2].share[7]`.
    """

    code: str
    message: str
    node: str | None
    retryable: bool = True
    type: str = ""
    item: str = ""
    path: tuple[int, ...] = ()
    place: str = ""
    in_doubt: bool | None = None  # whether a write may have taken effect; None: `code` decides. From level 20


class ApprovalPrompt(Struct, frozen=True, array_like=True):
    """What an approval shows to people, as it was when it began to wait, and whom it tells when. Values are encoded."""

    title: bytes | None
    values: list[bytes]  # its text, then what it shows
    names: tuple[str, ...]  # of what it shows
    remind_s: float = 0.0  # 0: never
    escalate_s: float = 0.0
    deputies: tuple[str, ...] = ()  # who may answer too after `escalate_s`; (): nobody


BUILT_IN_CLASSES: Final = ("health", "payment", "personal")


class WorkflowClassification(Struct, frozen=True, array_like=True):
    """What a workflow says of the people in its values. Classes are sorted."""

    subjects: tuple[str, ...] = ()  # expressions of `inputs`; `context` is the same
    inputs: dict[str, tuple[str, ...]] = {}  # by name; "*": of every input
    steps: dict[
        str, tuple[str, ...]
    ] = {}  # by id: what a step brings in, also by the signal that it waits for
    hosts: dict[str, str] = {}  # by id: where a step sends something marked to, if the host is written out
    is_sure: bool = True  # False: only steps have a `class`; those that the tenant lacks are an editor's keys


class NewDataKey(Struct, frozen=True, array_like=True, gc=False):
    """A row of keys, from whoever has sealed the first values under it."""

    id: bytes
    seed: bytes
    subjects: bytes = b""  # digests, joined
    classes: tuple[str, ...] = ()
    uploads: tuple[bytes, ...] = ()  # payloads that its values came as
    follows: bytes = b""  # the row that its inputs were under, if they may be about all who are in that

    def __repr__(self) -> str:
        return f"NewKey({self.id.hex()})"


class ClassifiedDataUse(Struct, frozen=True, array_like=True):
    """What a task has done with marked values, where the rows of its execution do not say so yet."""

    classes: tuple[str, ...] = ()  # that it has sealed with
    hosts: tuple[str, ...] = ()  # that it has sent them to
    items: list[tuple[bytes, bytes]] = []  # (row, subjects) of the items of its loop
    seed: bytes = b""  # for an execution that has no row, and is about to start one that has


class Wait(Struct, frozen=True, array_like=True):
    """A step that cannot go on before something outside happens."""

    step: int
    kind: str  # timer | signal | until | child | cache_get | cache_set | cache_delete | rate | breakpoint
    duration_s: float | None = None
    until: float | None = None  # unix seconds
    name: str | None = None
    data: bytes | None = None
    ask: ApprovalPrompt | None = None  # of an approval; in the log from feature level 6 on
    key: NewDataKey | None = None  # of the execution that it starts; from feature level 8 on


class Spawn(Struct, frozen=True, array_like=True):
    """A loop step asks for its body to run once per item."""

    step: int
    items: list[bytes]
    max_concurrency: int
    tolerated_failures: int
    carry: bytes | None = (
        None  # given back with the results: `resume` is [carry, results, failed count, last error]
    )
    digest: bytes = (
        b""  # of items that may go on where a failed loop ended; in the log from feature level 2 on
    )
    is_bare: bool = (
        False  # items are without their `outer`, which is the item of the loop around; from level 3 on
    )
    keys: dict[str, list[str]] | None = None  # each item's policy keys, by expression; from level 20 on


class AttemptOccupancy(Struct, frozen=True, array_like=True, gc=False):
    """What an attempt kept from others. The coordinator says so, and no runner."""

    kind: str  # the label `class` of its node
    held_us: (
        UsageAmount  # without `size`: a slot's time; of a step that awaits beside others, its processor time
    )
    size: ResourceSize | None = None
    is_lost: bool = False  # it ended without a result


REGION_WAIT_METER: Final = "=regions"
"""Among meters, from feature level 19 on: microseconds that the attempt has waited for other regions. The coordinator
says so, and no step can give the name."""


class Usage(Struct, frozen=True, array_like=True, gc=False):
    """What an attempt used, as its runner measured it."""

    wall_us: UsageAmount = 0
    cpu_us: UsageAmount = 0  # of a step that awaits: its own turns on the event loop, not what it waited
    memory_peak_bytes: UsageAmount = (
        0  # of its runner's process meanwhile; 0: it was too short to be measured
    )
    bytes_in: UsageAmount = 0  # of the values that it was given, encoded
    bytes_out: UsageAmount = 0  # of its results
    calls: UsageAmount = 0  # requests of `http` steps
    meters: tuple[tuple[str, float], ...] = ()  # what it bought elsewhere; from level 14 on, as the next
    occupied: tuple[AttemptOccupancy, ...] = ()  # in the journal; several where it is a sum
    input_hash: str = ""  # in hex, of what a step that reads has asked for (asked.py); from level 18 on

    @property
    def metered(self) -> tuple[tuple[str, float], ...]:
        """The meters that steps have told."""
        return tuple([each for each in self.meters if each[0] != REGION_WAIT_METER])


class SegmentResult(Struct, frozen=True, array_like=True):
    """What came of a task. With `error`, and at a breakpoint, outputs has the steps that finished before it."""

    outputs: dict[int, bytes]  # step index -> encoded result of every step that ran
    live: tuple[int, ...]  # indices of live edges that leave the segment
    state: bytes | None
    timings: dict[int, tuple[int, int]]  # step -> (start offset us, duration us)
    error: StepError | None = None
    wait: Wait | None = None
    spawn: Spawn | None = None
    usage: Usage | None = None
    retry_after_s: int = (
        0  # with `error`: no sooner, says whoever refused; in the log from feature level 2 on
    )
    marked: ClassifiedDataUse | None = None  # from feature level 8 on
    problems: tuple[
        tuple[str, str], ...
    ] = ()  # (breakpoint, why its condition has no answer); never in the log


class Edge(Struct, frozen=True, array_like=True):
    """An edge between two segments. `order` edges delay the target and never activate it."""

    index: int
    source_segment: int
    target_segment: int
    live_by_default: bool
    kind: str = "flow"  # flow | order


class RetryPolicy(Struct, frozen=True, array_like=True):
    """How a failed attempt is followed by another one."""

    max_attempts: int = 1
    initial_interval_s: float = 1.0
    max_interval_s: float = 60.0
    multiplier: float = 2.0
    jitter: float = 1.0  # share of the delay that is random, 0 to 1
    non_retryable: tuple[str, ...] = ()
    retry_on: tuple[
        str, ...
    ] = ()  # parts of codes or texts; when there are any, only such errors are retried
    backoff: str = "exponential"  # exponential | linear


class Fairness(Struct, frozen=True, array_like=True):
    """Whose share of a queue a step takes. `key`: an expression; None: that of the tenant."""

    key: str | None = None
    weight: float = 1.0


class Concurrency(Struct, frozen=True, array_like=True):
    """How many steps with one key may be under way at once in the cluster. `key` None: this step of this workflow."""

    max: int
    key: str | None = None
    on_full: str = "queue"  # queue | cancel_oldest | reject
    scope: str | None = None  # workflow | tenant; from feature level 20 on


class RateLimit(Struct, frozen=True, array_like=True):
    """How often attempts with one key may begin: `per_second` in the long run, `burst` at once."""

    per_second: float
    key: str | None = None
    burst: int = 1


class Resources(Struct, frozen=True, array_like=True):
    """What a step asks for. It has a runner to itself."""

    size: ResourceSize
    memory_max: int  # up to which its memory is doubled after `out_of_memory`; at least that of `size`


class StepPolicy(Struct, frozen=True, array_like=True):
    """The `policy` object of a step: how it is dispatched and what follows a failure."""

    retry: RetryPolicy | None = None
    timeout_s: float | None = None
    schedule_to_start_s: float | None = None
    heartbeat_s: float | None = None
    queue: str | None = None
    labels: dict[str, str] = {}
    priority: int | None = None
    effect: str | None = None
    on_exhausted: str = (
        "fail"  # fail | pause | dead_letter; with the last two it waits until somebody decides
    )
    fairness: Fairness | None = None
    concurrency: Concurrency | None = None
    rate: RateLimit | None = None
    hedge: bool = False  # a second worker may get it when it takes unusually long; never for a write
    resources: Resources | None = None  # from feature level 14 on


class SegmentPlan(Struct, frozen=True, array_like=True):
    """One unit of dispatch."""

    index: int
    steps: tuple[int, ...]
    effect: str  # pure | read | write | wait: class of the strongest step in it
    edges_in: tuple[int, ...]
    edges_out: tuple[int, ...]
    needs: tuple[int, ...]  # indices of steps outside this segment whose outputs are sent along
    shared_state: bool  # level 1: the blob of the previous segment is passed on
    body: int | None = None  # index of the body that this segment's Spawn runs, or its approval's reminders
    scope: int = 0  # 0 = root, else the body it belongs to
    policy: StepPolicy | None = None
    error_edges: tuple[int, ...] = ()  # go live when the last step has finally failed, which is then handled
    package: str = ""  # the pin of its last step, which alone can have one; from level 11 on
    repeatable: bool = False  # the other side recognises the key of its write; from level 11 on


class BodyPlan(Struct, frozen=True, array_like=True):
    """The steps behind a loop's item port: a scope of its own that runs once per item."""

    index: int
    segments: tuple[int, ...]
    result_step: int | None = (
        None  # the step whose output is an item's result; None: the body's terminals decide
    )
    terminals: tuple[int, ...] = ()


class ApproverRequirements(Struct, frozen=True, array_like=True):
    """Who has to decide an `approval` step, beside what its approvers say."""

    needed: int = 1  # so many different people have to agree
    not_starter: bool = False  # none of them has started the execution


class ControlPlan(Struct, frozen=True, array_like=True):
    """What a coordinator needs of a plan; holds no step data."""

    hash: bytes
    level: int
    step_ids: tuple[str, ...]
    step_types: tuple[str, ...]
    segments: tuple[SegmentPlan, ...]
    edges: tuple[Edge, ...]
    bodies: tuple[BodyPlan, ...]
    terminals: tuple[int, ...]  # final output = that of the first of these that has one
    max_execution_time_s: float | None
    concurrency: Concurrency | None = None  # of whole executions
    rate: RateLimit | None = None
    deciders: dict[
        int, ApproverRequirements
    ] = {}  # by step: approvals that ask for more than one decision; from level 5 on
    marks: WorkflowClassification | None = None  # None: it has no `class` and no `subject`; from level 8 on
    packages: tuple[str, ...] = ()  # pins, sorted; from level 11 on
    connections: tuple[str, ...] = ()  # that steps name, also as the `client` of `http`; from level 11 on
