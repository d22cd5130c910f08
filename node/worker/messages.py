"""What passes between the scheduler and a worker pool, and between a pool and its runner processes.

`TaskFrame` goes in, `TaskOutcome`, `TaskHeartbeat` and `LogLine` come out; these four may cross the mesh unchanged.
The `To…`/`From…` messages never leave the host: node and runner are started from the same files, so they
carry no version. A runner is not trusted: what comes from it is decoded against `FromRunner` and checked by the
pool, and a runner that sends anything else is replaced.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta, Struct

from node.language.messages import ResourceSize, SegmentResult, StepError, Task
from node.language.packages.descriptions import PackageDescription
from node.language.steps.base import NamedClient
from node.values.encryption import TenantKeys
from node.values.signed_links import LinkSigner
from node.worker.http_steps.proxies import NO_PROXIES, Proxies
from node.worker.supervision.runner_user import RunnerUser

Effect = Literal["pure", "read", "write", "wait"]

Stream = Literal["log", "stdout", "stderr"]
"""Where a line came from: `ctx.log`, or one of the two standard streams."""

BrokerRequestKind = Literal["connect", "secret", "token", "certificate", "client", "fared", "rows"]
"""What a step may ask the door of its node for (door.py)."""

SECRET_NOT_READY: Final = "store_unavailable"
"""The code of the answer to an urgent ask, when the store has not given the secret at once."""

WAITING_FOR_HOST_SLOT: Final = "a place among the hosts of packages"
"""What `TaskHeartbeat.waits_for` begins with when that is no store."""

TaskKey = tuple[str, int, tuple[int, ...], int]
"""(execution id, segment, loop path, attempt): names one attempt in the whole cluster."""


class TaskKeys(Struct, frozen=True, array_like=True):
    """Of an execution with marked values. From feature level 8 on."""

    row: bytes  # its own; b"": it is about to get one
    seeds: dict[bytes, bytes]  # by row, as far as they are not erased
    classes: tuple[str, ...] = ()  # what its row says: see state/key_rows.py
    hosts: tuple[str, ...] = ()
    steps: dict[str, tuple[str, ...]] = {}

    def __repr__(self) -> str:
        return f"TaskKeys({self.row.hex()})"


class TaskFrame(Struct, frozen=True, array_like=True):
    """One attempt, handed to a worker. `effect` is the class of the strongest step in its segment."""

    task: Task
    effect: Effect = "write"
    tenant: str = "default"
    workflow: str = ""  # the id under which it is registered; "": it was sent along
    keys: TaskKeys | None = None
    size: ResourceSize | None = None  # reserved for it: it gets a runner of its own, which is held to that


LostCode = Literal[
    "runner_died",
    "out_of_memory",
    "runner_hung",
    "runner_replaced",
    "plan_unavailable",
    "pool_closed",
    "no_leader",  # the worker had no leader for so long that it stopped its writes
    "not_taken",  # it never reached the worker, or the worker refused it
]


class AttemptLoss(Struct, frozen=True, array_like=True):
    """An attempt that ended without a result, and what is known about it.

    `started=False`: it certainly did not run, re-dispatching it repeats nothing. `at_fault=True`: the runner died
    while it ran this very task, so it counts as a failed attempt; otherwise the task only shared a runner with
    whatever went wrong.
    """

    code: LostCode
    reason: str  # for people: what happened, with exit status or signal
    started: bool
    at_fault: bool


class TaskOutcome(Struct, frozen=True, array_like=True):
    """The end of an attempt: `result` (an encoded SegmentResult that was checked to decode) or `lost`, never both.

    A task that overran its time, or was cancelled, has a result with the error `timeout` or `cancelled`.
    """

    execution_id: str
    segment: int
    path: tuple[int, ...]
    attempt: int
    result: bytes | None = None
    lost: AttemptLoss | None = None
    is_io: bool = False  # it awaited, beside others, and never waited for a runner to be free


class TaskHeartbeat(Struct, frozen=True, array_like=True):
    """A running attempt's sign of life; `details` is an encoded value."""

    execution_id: str
    segment: int
    path: tuple[int, ...]
    attempt: int
    details: bytes | None
    waits_for: str | None = None  # said by its node: a store, in words for people; "": no more


class LogLine(Struct, frozen=True, array_like=True):
    """What a step logged or printed. Without `execution_id` the line could not be tied to an attempt."""

    text: str
    stream: Stream
    runner_pid: int
    execution_id: str | None = None
    segment: int = 0
    path: tuple[int, ...] = ()
    attempt: int = 0
    fields: dict[str, Any] = {}
    step: str = ""
    refusal: dict[str, Any] | None = None  # of a line of the node: what the step was refused, for `why`


# ---- node -> runner. A ticket is the pool's own number for one dispatch to one runner; it only ever grows.


class RunnerSettings(Struct, frozen=True):
    """First message to a runner: everything that it needs to know about its node."""

    parent_pid: int
    load: tuple[str, ...]
    import_path: tuple[str, ...]
    language: dict[str, Any]  # settings of the language (FORMAT §13), by field name
    address_space_bytes_max: int
    open_files_max: int
    result_bytes_max: int
    loop_bytes_max: int
    frame_bytes_max: int
    stop_grace_s: float
    log_line_bytes_max: int
    log_bytes_per_attempt_max: int
    http_clients: dict[str, NamedClient] = {}
    proxies: Proxies = NO_PROXIES
    user: RunnerUser | None = None  # whom the runner becomes
    payload_dir: str = ""  # of the payload store; "": big values are not cut out
    handoff_fd: int = msgspec.field(
        default=-1, name="hatch"
    )  # behind a wall: the descriptor by which it hands out its sockets

    @property
    def is_sandboxed(self) -> bool:
        """Then it gets clients by ToFit, and big values by asking; proxies are a matter of the door."""
        return self.handoff_fd >= 0


class ToSandboxSetup(Struct, frozen=True):
    """Second message to a walled runner, when it is known whom it will serve. Answered through the hatch."""

    ports: tuple[int, ...]
    http_clients: dict[str, NamedClient]


class ToPlan(Struct, frozen=True, array_like=True, tag=1):
    """Remember this definition under its hash; comes before the first task that uses it. Answered by FromPlan."""

    plan_hash: bytes
    definition: bytes
    packages: tuple[PackageDescription, ...] = ()  # that it names


class ToForget(Struct, frozen=True, array_like=True, tag=2):
    """Drop a plan; no task of this runner uses it any more."""

    plan_hash: bytes


class ToTasks(Struct, frozen=True, array_like=True, tag=3):
    """Run these, in this order, tickets ascending: (ticket, wall limit in seconds, time (clocks.elapsed) from which
    on it must not start, task). One that is too late is answered by FromReturned.

    `sealed`: ticket -> tenant of those whose values are sealed, by keys that came before. `secrets`: ticket -> what the
    task may read by `secrets.NAME`; it is forgotten with the task. `tenants`: ticket -> tenant, unless it is `default`.
    `links`: ticket -> what makes addresses for signals of its execution, if its steps do. `ruled`: tickets whose `http`
    step has to ask the door before it connects. `marked`: ticket -> (its tenant's key of classes, its rows).
    `hidden`: ticket -> (name, text) of the secrets of its connection, to be taken out of what its host says.
    """

    tasks: list[tuple[int, float, float, Task]]
    encrypted: dict[int, str] = msgspec.field(default={}, name="sealed")
    secrets: dict[int, dict[str, Any]] = {}
    tenants: dict[int, str] = {}
    links: dict[int, LinkSigner] = {}
    with_egress_policy: set[int] = msgspec.field(default=set(), name="ruled")
    classified: dict[int, tuple[bytes, TaskKeys]] = msgspec.field(default={}, name="marked")
    hidden: dict[int, tuple[tuple[str, str], ...]] = {}


class ToStop(Struct, frozen=True, array_like=True, tag=4):
    """Stop this task: drop it if it waits, cancel it if it runs. Answered by its result either way."""

    ticket: int
    code: Literal["cancelled", "timeout"]
    message: str


class ToReturn(Struct, frozen=True, array_like=True, tag=5):
    """Give back every CPU task that has not started: another runner is idle."""


class ToKeys(Struct, frozen=True, array_like=True, tag=6):
    """From here on these are the data keys of a tenant."""

    keys: TenantKeys


class ToResponse(Struct, frozen=True, array_like=True, tag=7):
    """To the FromAsk of this number. With a `code` the step gets an error, and `value` is its text."""

    number: int
    value: Any
    code: str = ""
    retryable: bool = False


class ToCalls(Struct, frozen=True, array_like=True, tag=8):
    """What hosts have said to the calls of these tasks: (ticket, kind, body) as in thaiyyal/host/wire.py."""

    frames: list[tuple[int, int, bytes]]


class ToCancelling(Struct, frozen=True, array_like=True, tag=9):
    """Tells a runner that the execution of a write task is cancelled. The write may finish, but must not start."""

    ticket: int


ToRunner = ToCalls | ToPlan | ToForget | ToTasks | ToStop | ToReturn | ToKeys | ToResponse | ToCancelling


# ---- runner -> node


class FromReady(Struct, frozen=True, array_like=True, tag=1):
    """Modules are loaded, limits are set: tasks may come."""

    step_types: list[str]


class FromFailed(Struct, frozen=True, array_like=True, tag=2):
    """The runner cannot work and ends: a module does not load, a limit cannot be set."""

    message: str


class FromResults(Struct, frozen=True, array_like=True, tag=3):
    """(ticket, encoded SegmentResult, wall µs)."""

    results: list[tuple[int, bytes, int]]


class FromHeartbeat(Struct, frozen=True, array_like=True, tag=4):
    ticket: int
    details: bytes | None


class FromLog(Struct, frozen=True, array_like=True, tag=5):
    ticket: int  # 0: no task
    stream: Stream
    text: str
    fields: dict[str, Any] = {}
    step: str = ""  # that has said it; "": the last one of the segment


class FromReturned(Struct, frozen=True, array_like=True, tag=6):
    """Tickets that have not started and never will, here; or have done nothing that may not be repeated."""

    tickets: list[int]


class FromStuck(Struct, frozen=True, array_like=True, tag=7):
    """An async step swallows its cancellation: only killing the runner ends it."""

    ticket: int


class SegmentKind(Struct, frozen=True, array_like=True):
    """What a pool needs to know of a segment: is it run on the event loop, and how is it called in messages."""

    is_io: bool
    step_id: str  # its last step: the one with the effect, if there is one
    step_type: str
    steps_total: int
    level: int  # of the language: level 1 words its errors as the original does
    secrets: list[str] = []  # that its steps read
    body: int | None = None  # the loop body that it runs, if it is a loop
    scope: int = 0  # the loop body that it belongs to; 0: none
    names: tuple[tuple[int, str, str], ...] = ()  # (index, id, type) of its last steps
    has_links: bool = False  # its steps make addresses for signals
    python_steps: tuple[str, ...] = ()  # ids of those that run a user's function
    http_step: str = ""  # id of the one that makes a request
    secret_reads: tuple[
        tuple[str, str], ...
    ] = ()  # (step, secret), but for a client that is chosen as it runs
    secret_hints: tuple[
        tuple[str, str], ...
    ] = ()  # (step, text): what `async def` steps may give to ctx.secret
    http_client: str = ""  # the named one of `http_step`, as it is written
    hosted: tuple[str, str, str] | None = None  # of its last step: package, connection, the type of that
    analytics_steps: tuple[str, ...] = ()  # ids of those that ask the tables of ended executions


class FromPlan(Struct, frozen=True, array_like=True, tag=8):
    """The answer to ToPlan: the segments, or why the definition cannot be run here."""

    plan_hash: bytes
    segments: list[SegmentKind]
    error: str | None = None


class FromHttpRequest(Struct, frozen=True, array_like=True, tag=9):
    """A traced step has made an HTTP request: what its span says of it. Comes before the result."""

    ticket: int
    step: str
    attributes: dict[str, str | int]


class FromBrokerRequest(Struct, frozen=True, array_like=True, tag=10):
    """A step wants something of the door. Answered by ToAnswer."""

    ticket: int
    number: int
    step: str
    what: BrokerRequestKind
    thing: str
    is_urgent: bool = False  # the runner's event loop stands still until it is answered


access_hints_max: Final = 256
"""Hints of one attempt; what it does beyond these is not told."""
access_hint_chars_max: Final = 1024
"""Of a host or a folder in one."""


class FromAccessHint(Struct, frozen=True, array_like=True, tag=20):
    """A hint: a step connects to this host, or has failed to write into this folder (watching.py)."""

    ticket: int
    step: str
    action: Literal["connect", "write"]
    thing: Annotated[str, Meta(max_length=access_hint_chars_max)]
    port: int


class FromRead(Struct, frozen=True, array_like=True, tag=30):
    """A walled runner wants the manifest or a chunk of a big value that its task names. Answered by ToAnswer."""

    ticket: int
    number: int
    digest: bytes


class FromChunk(Struct, frozen=True, array_like=True, tag=31):
    """The next chunk of a big value of `size` bytes that a walled task leaves. Answered by ToAnswer."""

    ticket: int
    number: int
    size: int
    piece: bytes


class FromCalls(Struct, frozen=True, array_like=True, tag=40):
    """For the hosts of these tasks; see ToCalls."""

    frames: list[tuple[int, int, bytes]]


FromRunner = (
    FromReady
    | FromCalls
    | FromFailed
    | FromResults
    | FromHeartbeat
    | FromLog
    | FromReturned
    | FromAccessHint
    | FromStuck
    | FromPlan
    | FromHttpRequest
    | FromBrokerRequest
    | FromRead
    | FromChunk
)

FRAME_HEADER_BYTES: Final = 4  # length of the body, little endian

__all__ = [
    "FRAME_HEADER_BYTES",
    "AttemptLoss",
    "Effect",
    "FromFailed",
    "FromHeartbeat",
    "FromHttpRequest",
    "FromLog",
    "FromPlan",
    "FromReady",
    "FromResults",
    "FromReturned",
    "FromRunner",
    "FromStuck",
    "LogLine",
    "LostCode",
    "RunnerSettings",
    "SegmentKind",
    "SegmentResult",
    "StepError",
    "Stream",
    "Task",
    "TaskFrame",
    "TaskHeartbeat",
    "TaskKey",
    "TaskOutcome",
    "ToForget",
    "ToKeys",
    "ToPlan",
    "ToReturn",
    "ToRunner",
    "ToStop",
    "ToTasks",
]
