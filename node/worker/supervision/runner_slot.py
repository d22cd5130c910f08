"""The state of one slot of a pool: its runner process, its assigned tasks and its busy time."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from node.system import clocks
from node.worker.messages import LostCode, StepError
from node.worker.scheduling.dispatch import Dispatch
from node.worker.shared_page import CPU_TICKET, CPU_WRITING, LAST_STARTED, LOOP_TICKET
from node.worker.supervision.runner_process import RunnerProcess

if TYPE_CHECKING:
    from node.worker.supervision.supervisor import RunnerSupervisor


@dataclass(frozen=True, slots=True)
class KillReason:
    """The reason why a runner was killed. If a task (`ticket`) was at fault, it fails with `error`."""

    code: LostCode
    reason: str
    ticket: int = 0
    error: StepError | None = None


@dataclass(frozen=True, slots=True)
class LostRunner:
    """The last known state of a runner that has exited. `tasks` are its assigned tasks, by ticket."""

    pid: int
    status: int
    kill_reason: KillReason | None
    tasks: dict[int, Dispatch]
    running: int  # ticket of the running task; 0 if idle or waiting for I/O
    last_started: int
    cpu_writing: int  # ticket of the newest CPU task whose write had started


class BusyTime:
    """Tracks how long one runner has run CPU tasks since the last reading."""

    __slots__ = ("_ended_s", "_since")

    def __init__(self, now: float) -> None:
        self._since = now  # time of the last reading
        self._ended_s = 0.0

    def ended(self, ran_s: float, now: float) -> None:
        """Count a task that ran for `ran_s`, except for the part that the last reading already covered."""
        self._ended_s += min(ran_s, now - self._since)

    def take(self, now: float, runs_since: float | None) -> float:
        """Return the busy fraction of the time since the last reading, and start a new interval.

        `runs_since` is the earliest time at which the running task can have started.
        """
        span = now - self._since
        busy = self._ended_s
        if runs_since is not None:
            busy += now - max(runs_since, self._since)
        self._since, self._ended_s = now, 0.0
        return min(busy / span, 1.0) if span > 0 else 0.0


@dataclass(slots=True, eq=False)
class RunnerSlot:
    """A runner of the pool, with its process and its assigned tasks.

    The supervisor owns `process`, `is_ready` and `kill_reason`. The pool owns the rest.
    """

    is_io: bool = False  # It runs I/O tasks concurrently. Otherwise it runs CPU tasks, one at a time.
    supervisor: RunnerSupervisor | None = None  # None for a sandboxed or dedicated runner
    is_sandboxed: bool = False  # A sandboxed runner is not restarted, and is owned by a `SandboxedRunner`.
    process: RunnerProcess | None = None
    is_ready: bool = False
    kill_reason: KillReason | None = None
    is_leaving: bool = False  # It gets no new tasks, and exits after its last one.
    is_worn: bool = False  # It has a stuck step or too little memory, so it is leaving for good.
    is_retired: bool = False  # Its process was stopped because it is no longer needed.

    is_slow: bool = False  # Its CPU task is slow, or its event loop is blocked, so it gets no more tasks.
    loop_load: float = 0.0  # the recent share of time in which its event loop ran steps
    tasks: dict[int, Dispatch] = field(default_factory=dict)  # by ticket, ascending
    cpu: int = 0  # number of CPU tasks in `tasks`
    cpu_cost_us: float = 0.0  # their estimated total duration
    pending_plans: set[bytes] = field(default_factory=set)  # plans that it has not responded to yet
    busy: BusyTime = field(default_factory=lambda: BusyTime(clocks.awake()))

    @property
    def io(self) -> int:
        return len(self.tasks) - self.cpu

    @property
    def can_be_used(self) -> bool:
        return (
            self.is_ready
            and self.process is not None
            and self.kill_reason is None
            and not self.is_leaving
            and not self.is_worn
            and not self.is_retired
        )

    def kill(self, kill_reason: KillReason) -> None:
        """Kill the runner, unless it is already being killed. `on_lost` is called later."""
        if self.process is None or self.kill_reason is not None:
            return
        self.kill_reason = kill_reason
        self.process.kill()

    def record_exit(self, status: int) -> LostRunner:
        """Clear the slot after its process has exited, and return the runner's last known state."""
        assert self.process is not None
        words = self.process.page.words
        running = words[CPU_TICKET] or words[LOOP_TICKET]
        lost = LostRunner(
            self.process.pid,
            status,
            self.kill_reason,
            self.tasks,
            running,
            words[LAST_STARTED],
            words[CPU_WRITING],
        )
        self.process = self.kill_reason = None
        self.is_ready = self.is_slow = self.is_retired = False
        self.tasks, self.cpu, self.cpu_cost_us = {}, 0, 0.0
        self.pending_plans.clear()
        return lost
