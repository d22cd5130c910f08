"""The figures of a pool."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class PoolStats:
    """Where tasks are now, and what has happened since the pool started."""

    slots: int
    runners_ready: int
    runner_pids: tuple[int, ...]
    backlog: int
    waiting_for_plan: int
    running_cpu: int  # handed to runners, CPU tasks
    running_io: int
    finished: int
    lost: int
    handed_again: int  # moved from a busy or lost runner to another
    runners_started: int
    runners_lost: int
    garbage: int  # messages that broke the protocol
    outstanding_peak: int
    start_error: str | None  # why the last runner could not start
    busy_s: float = 0.0  # that runners spent on CPU tasks, all together
    walled: int = 0  # runners behind walls, without those in reserve
    hosts: int = 0  # of step packages
    held: int = 0  # runners of steps with `resources`
