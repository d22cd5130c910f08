"""Statistics of a worker pool."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class PoolStats:
    """The pool's current task and runner counts, and its totals since it started."""

    slots: int
    runners_ready: int
    runner_pids: tuple[int, ...]
    backlog: int
    waiting_for_plan: int
    running_cpu: int  # CPU tasks assigned to runners
    running_io: int
    finished: int
    lost: int
    handed_again: int  # moved from a busy or lost runner to another
    runners_started: int
    runners_lost: int
    garbage: int  # messages that broke the protocol
    outstanding_peak: int
    start_error: str | None  # why the last runner could not start
    busy_s: float = 0.0  # total time that runners spent on CPU tasks
    walled: int = 0  # sandboxed runners, excluding spares
    hosts: int = 0  # package hosts
    held: int = 0  # runners of steps with `resources`
