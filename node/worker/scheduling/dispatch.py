"""A task's way through a pool, and the errors that a pool gives to tasks by itself."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import msgspec

from node.language.messages import Usage
from node.worker.messages import (
    AttemptLoss,
    LostCode,
    SegmentKind,
    StepError,
    TaskFrame,
    TaskKey,
    TaskOutcome,
    ToStop,
)
from node.worker.task_errors import error_result, make_task_error, stop_error

if TYPE_CHECKING:
    from node.worker.broker.access_broker import AccessSession
    from node.worker.hosts.tasks import HostedTask
    from node.worker.scheduling.assignment import TaskBacklog
    from node.worker.supervision.supervisor import RunnerSlot

_encode: Final = msgspec.msgpack.Encoder().encode


UNKNOWN_COST_US: Final = 1000.0  # of a segment that has not run yet: spread its tasks rather than queue them
OVERHEAD_US: Final = 10.0  # of a task beside its steps
COST_DECAY: Final = 0.9  # of the old estimate when a task took less; one that took more counts at once


@dataclass(slots=True, eq=False)
class SegmentProfile:
    """A segment of a plan, and what one of its tasks is likely to take."""

    kind: SegmentKind
    cost_us: float = UNKNOWN_COST_US

    def learn_cost(self, wall_us: int) -> None:
        cost_us = wall_us + OVERHEAD_US
        if cost_us < self.cost_us:
            cost_us += (self.cost_us - cost_us) * COST_DECAY
        self.cost_us = cost_us


@dataclass(slots=True, eq=False)
class Dispatch:
    """One task in a pool, from submit to outcome. Owned by the pool."""

    frame: TaskFrame
    key: TaskKey
    wall_s: float
    profile: SegmentProfile | None = None  # once the plan is known
    backlog: TaskBacklog | None = None  # in which it waits, or waited last
    runner: RunnerSlot | None = None  # that has it now
    ticket: int = 0  # there; 0: with none
    assigned_at: float = 0.0  # monotonic
    cost_us: float = 0.0  # what it was expected to take when it was handed out
    times_assigned: int = 0
    stop: ToStop | None = None  # once its end was asked for
    gently: bool = False  # … but not at the price of its runner
    returns_to_leader: bool = False  # If its runner does not start it, it returns to the leader.
    requests: dict[str, dict[str, str | int]] | None = None  # step -> what its span says of its HTTP request
    access_session: AccessSession | None = None  # if its steps may want something of the door
    linked_secrets: dict[str, Any] | None = (
        None  # the linked secrets that its templates read, once they are fetched
    )
    hosted: HostedTask | None = None  # if its last step is a package's

    @property
    def is_io(self) -> bool:
        assert self.profile is not None
        return self.profile.kind.is_io

    @property
    def allowed_s(self) -> float:
        """How long it may take, with what it has waited for stores."""
        return self.wall_s if self.access_session is None else self.wall_s + self.access_session.waited_s

    def has_started(self, cpu_last_started: int) -> bool:
        """False only if it certainly has not. I/O tasks start as soon as their runner reads them."""
        return self.is_io or self.ticket <= cpu_last_started

    def error(self, code: str, message: str, *, retryable: bool = True) -> StepError:
        """An error from outside the step, in the form of the language's own."""
        kind = self.profile.kind if self.profile is not None else None
        return make_task_error(kind, code, message, retryable=retryable)

    def stop_error(self, stop: ToStop) -> StepError:
        return stop_error(self.profile.kind if self.profile is not None else None, stop)

    def overrun_message(self) -> str:
        return f"the step took longer than {self.wall_s:g} s"

    def failed(self, error: StepError, *, ran_s: float | None = None) -> TaskOutcome:
        """The outcome of a task that ended with this error, without results. `ran_s`: for so long, about."""
        result = error_result(error)
        if ran_s is not None:
            result = msgspec.structs.replace(result, usage=Usage(wall_us=int(ran_s * 1e6)))
        return TaskOutcome(*self.key, _encode(result))

    def lost(self, code: LostCode, reason: str, *, started: bool, at_fault: bool = False) -> TaskOutcome:
        return TaskOutcome(*self.key, None, AttemptLoss(code, reason, started, at_fault))
