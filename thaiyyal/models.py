"""What a node answers about executions and workflows, as frozen dataclasses; and the errors that carry one."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Literal, TypeVar

from thaiyyal.errors import ClientError

Status = Literal[
    "queued", "running", "waiting", "paused", "cancelling", "completed", "failed", "cancelled", "terminated"
]
TERMINAL: Final = frozenset({"completed", "failed", "cancelled", "terminated"})

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ExecutionError:
    """Why an execution failed; `node` is the id of the step.

    In a loop `place` says for which item, from 0 (`share[137]`), `item` how that begins, and `path` has its place in
    each loop around.
    """

    code: str
    message: str
    node: str | None = None
    path: tuple[int, ...] = ()
    place: str = ""
    item: str = ""


@dataclass(frozen=True, slots=True)
class Usage:
    """What attempts have used, summed; of memory the highest."""

    wall_s: float
    cpu_s: float
    memory_peak_bytes: int
    bytes_in: int
    bytes_out: int
    calls: int
    meters: Mapping[str, float] = field(default_factory=dict, hash=False)  # what steps have told `ctx.meter`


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
    child: str | None = None  # the execution that it has started; only in a moment
    in_doubt: bool = False  # it is a write that may have taken effect, although it has no result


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
    """80 of 100 come between these two times, by those of earlier ones."""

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
    inputs: Any = None  # where they were asked for
    workflow_label: str | None = None  # by which it was started
    expected_end: ExpectedTime | None = None  # of one under way that is read, where enough is known
    waited_for_regions_s: float | None = None  # None: it has not waited for another region
    duration_s: float | None = None  # from `created_at` to `finished_at`; None until the end

    @property
    def is_terminal(self) -> bool:
        """Whether it has ended."""
        return self.status in TERMINAL


@dataclass(frozen=True, slots=True)
class ExecutionSummary:
    """A line of a list."""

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


@dataclass(frozen=True, slots=True)
class Page:
    """Newest first; `cursor` continues, None at the end."""

    executions: tuple[ExecutionSummary, ...]
    cursor: str | None


@dataclass(frozen=True, slots=True)
class Event:
    """One line of an execution's history; `seq` counts from 1."""

    seq: int
    time: str
    type: str
    step: str | None = None
    path: tuple[int, ...] = ()
    attempt: int | None = None
    detail: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class BrokenCaller:
    """A workflow's step, or a schedule. `certain`: it lacks a required input."""

    caller: str
    workflow_id: str | None
    step: str
    why: str
    certain: bool = True


@dataclass(frozen=True, slots=True)
class Compatibility:
    """Inputs that another version requires or has no more, and whom that breaks."""

    required: tuple[str, ...] = ()
    gone: tuple[str, ...] = ()
    callers: tuple[BrokenCaller, ...] = ()
    hidden_callers: int = 0


@dataclass(frozen=True, slots=True)
class Workflow:
    """A registered workflow; `payload` only when one was asked for."""

    id: str
    version: int
    name: str
    description: str
    hash: str
    created_at: str
    steps_total: int
    payload: Any = None
    signers: tuple[str, ...] = ()
    # Where it stands among the other versions is no part of what it is.
    labels: tuple[str, ...] = field(default=(), compare=False)
    turned_back: bool = field(default=False, compare=False)
    live_version: int | None = field(default=None, compare=False)
    newest_version: int | None = field(default=None, compare=False)  # None: the cluster knows no labels
    releasing_version: int | None = field(default=None, compare=False)
    applied_version: int | None = field(default=None, compare=False)
    compatibility: Compatibility | None = field(default=None, compare=False)  # of a registration
    packages: Mapping[str, str] = field(default_factory=dict, compare=False)  # their versions; not in lists
    warnings: tuple[str, ...] = field(default=(), compare=False)  # of a registration


class ExecutionFailed(ClientError):
    """`run` ended in another way than `completed`; `execution` has the details."""

    def __init__(self, execution: Execution) -> None:
        error = execution.error
        where = f"{error.place} ({error.item}): " if error and error.place else ""
        super().__init__(
            where + error.message if error else f"execution {execution.id} was {execution.status}"
        )
        self.execution = execution


class WaitTimeout(ClientError):
    """The execution has not ended within the time to wait; it goes on. `execution` is its last state."""

    def __init__(self, execution: Execution, timeout_s: float) -> None:
        super().__init__(f"execution {execution.id} is {execution.status} after {timeout_s:g} s; it goes on")
        self.execution = execution


def parse_dataclass(kind: type[T], item: Mapping[str, Any]) -> T:
    """The dataclass from an object; fields of a newer server are left out."""
    names = kind.__dataclass_fields__  # type: ignore[attr-defined]
    return kind(**{name: value for name, value in item.items() if name in names})


def parse_writes(item: Mapping[str, Any]) -> tuple[Write, ...]:
    """Return the `writes` of a `why` response or a dead letter. Lists and nodes of release 0.22.0 have none."""
    return tuple(
        parse_dataclass(Write, {**write, "path": tuple(write["path"])}) for write in item.get("writes", ())
    )


def parse_execution(item: Mapping[str, Any]) -> Execution:
    """From the object that the API sent."""
    steps = item.get("steps")
    changed = {
        **item,
        "error": _parse_error(item.get("error")),
        "steps": None if steps is None else tuple(_parse_step(step) for step in steps),
        "usage": _parse_usage(item.get("usage")),
        "expected_end": parse_expected_time(item.get("expected_end")),
        "raw": item,
    }
    return parse_dataclass(Execution, changed)


def parse_expected_time(item: Mapping[str, Any] | None) -> ExpectedTime | None:
    """From the object that the API sent, if any."""
    return None if item is None else parse_dataclass(ExpectedTime, item)


def parse_event(item: Mapping[str, Any]) -> Event:
    """From the object that the API sent."""
    return parse_dataclass(Event, {**item, "path": tuple(item.get("path", ()))})


def parse_workflow(item: Mapping[str, Any]) -> Workflow:
    """From the object that the API sent."""
    found = item.get("compatibility")
    changed = {
        **item,
        "payload": item.get("workflow"),
        "signers": tuple(item.get("signers", ())),
        "labels": tuple(item.get("labels", ())),
        "warnings": tuple(item.get("warnings", ())),
        "compatibility": found and parse_compatibility(found),
    }
    return parse_dataclass(Workflow, changed)


def parse_compatibility(item: Mapping[str, Any]) -> Compatibility:
    """From the object that the API sent."""
    callers = tuple(parse_dataclass(BrokenCaller, each) for each in item["callers"])
    return Compatibility(tuple(item["required"]), tuple(item["gone"]), callers, item["hidden_callers"])


def _parse_error(item: Mapping[str, Any] | None) -> ExecutionError | None:
    return (
        None
        if item is None
        else parse_dataclass(ExecutionError, {**item, "path": tuple(item.get("path", ()))})
    )


def _parse_step(item: Mapping[str, Any]) -> Step:
    path, error, usage = (
        tuple(item.get("path", ())),
        _parse_error(item.get("error")),
        _parse_usage(item.get("usage")),
    )
    return parse_dataclass(Step, {**item, "path": path, "error": error, "usage": usage})


def _parse_usage(item: Mapping[str, Any] | None) -> Usage | None:
    return None if item is None else parse_dataclass(Usage, item)
