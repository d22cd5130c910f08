"""Restarts a node's failed services and partitions with backoff, and records their failures for operators."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Final

from node.system import clocks
from node.telemetry.logs import logged_partition
from thaiyyal._backoff import Backoff

log = logging.getLogger(__name__)

RESTART_S: Final = 1.0
"""The delay before a failed service or partition is restarted. It doubles up to `RESTART_S_MAX`."""
RESTART_S_MAX: Final = 60.0
"""Longest delay before a failed service or partition is restarted."""
STABLE_S: Final = 60.0
"""The time that a service must run without an error before it no longer counts as failing."""
PARTITION: Final = "partition"
"""The name under which a failure of a whole partition is recorded."""
_ERROR_CHARS_MAX: Final = 500

Service = Callable[[], Coroutine[Any, Any, object]]
_running_service: Final[ContextVar[tuple[Supervisor, str] | None]] = ContextVar("service", default=None)


@dataclass(slots=True)
class Failure:
    """The consecutive failures of one service or partition."""

    name: str
    partition: str  # "" for `default` and for the node
    since: float  # Unix seconds
    error: str = ""  # the latest
    restarts: int = 0
    until: float = math.inf  # the `clocks.elapsed` time at which it counts as recovered


class Supervisor:
    """Supervises the services and partitions of one node. The partition is taken from `logged_partition`."""

    def __init__(self, is_fatal: Callable[[Exception], bool] = lambda error: False) -> None:
        """Create the supervisor. `is_fatal` selects the errors with which a service deliberately stops its owner."""
        self._is_fatal = is_fatal
        self._failures: dict[tuple[str, str], Failure] = {}
        self._totals: Counter[tuple[str, str]] = Counter()

    async def run_service(self, name: str, run: Service) -> None:
        """Run a service until cancelled, and restart it whenever it raises or returns."""

        async def run_once() -> None:
            _running_service.set((self, name))
            try:
                # It gets its own task, because a failed `TaskGroup` can leave its parent task marked as cancelled.
                await asyncio.create_task(run(), name=f"service {name}")
            except asyncio.CancelledError as error:
                if _is_being_cancelled():
                    raise
                raise RuntimeError("the service awaited a task that was cancelled") from error
            raise RuntimeError("the service returned")

        def report(error: Exception) -> str:
            if self._is_fatal(error):
                raise error
            return _log_failure(name, error)

        await self.keep_running(name, run_once, report, asyncio.Event())

    async def keep_running(
        self,
        name: str,
        run: Callable[[], Awaitable[object]],
        report: Callable[[Exception], str],
        stop: asyncio.Event,
    ) -> None:
        """Call `run` repeatedly, with backoff, until `stop` is set. `report` logs an error and describes it."""
        backoff = Backoff(RESTART_S, RESTART_S_MAX)
        while not stop.is_set():
            started_at, failure = clocks.elapsed(), None
            try:
                await run()
            except Exception as error:
                failure = self.record(name, report(_first_leaf(error)))
            if _is_being_cancelled():  # An error in the cleanup has replaced the cancellation.
                raise asyncio.CancelledError
            if clocks.elapsed() - started_at >= STABLE_S:
                backoff.reset()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(backoff.advance()):
                    await stop.wait()
            if failure is not None:
                failure.restarts += 1
                failure.until = clocks.elapsed() + STABLE_S

    def record(self, name: str, error: str) -> Failure:
        """Record that a service or partition has stopped. It is listed until it has been restarted."""
        key = (name, logged_partition.get())
        failure = self._failures.get(key)
        if failure is None or failure.until <= clocks.elapsed():
            failure = self._failures[key] = Failure(*key, time.time())
        failure.error, failure.until = error[:_ERROR_CHARS_MAX], math.inf
        self._totals[key] += 1
        return failure

    def record_fault(self, name: str, error: Exception, *, is_logged: bool = False) -> None:
        """Log and record an exception after which the service continues. It is listed for `STABLE_S`."""
        known = self._failures.get((name, logged_partition.get()))
        is_stopped = known is not None and known.until == math.inf
        failure = self.record(name, describe_error(error) if is_logged else _log_failure(name, error))
        if not is_stopped:
            failure.until = clocks.elapsed() + STABLE_S

    def forget(self, partition: str) -> None:
        """Drop the records of a partition that this node no longer runs."""
        for key in [key for key in self._failures if key[1] == partition]:
            del self._failures[key], self._totals[key]

    def failures(self) -> list[Failure]:
        """Return the services and partitions that are stopped or have failed recently, oldest first."""
        now = clocks.elapsed()
        return sorted((each for each in self._failures.values() if now < each.until), key=lambda f: f.since)

    def figures(self) -> dict[str, Any]:
        """Return the values for the metrics, by name and partition."""
        now = clocks.elapsed()
        failing = {key: now < each.until for key, each in self._failures.items()}
        return {"failing": failing, "failures_total": dict(self._totals)}


class FaultTrap:
    """Turns exceptions in callbacks, which belong to no task, into failures of a supervised service."""

    def __init__(self, recover: Callable[[], None]) -> None:
        """Create the trap. `recover` discards the in-memory state that a failed callback may have damaged."""
        self._recover = recover
        self._errors: asyncio.Queue[Exception] = asyncio.Queue(1)

    def report(self, error: Exception) -> None:
        """Report an exception. All that arrive during the supervisor's backoff lead to a single recovery."""
        with contextlib.suppress(asyncio.QueueFull):
            self._errors.put_nowait(error)

    async def run(self) -> None:
        """Wait for an exception, recover, and raise it."""
        error = await self._errors.get()
        self._recover()
        raise error


def report_fault(error: Exception) -> None:
    """Count the failure of one item, such as a schedule, against the running service, which continues with the others.

    The caller logs the error, with the name of the item.
    """
    if (running := _running_service.get()) is not None:
        supervisor, name = running
        supervisor.record_fault(name, error, is_logged=True)


def _log_failure(name: str, error: Exception) -> str:
    log.error("a service has failed", exc_info=error, extra={"event": "node.service_failed", "service": name})
    return describe_error(error)


def describe_error(error: BaseException) -> str:
    """Return the type and the message of an exception."""
    return f"{type(error).__name__}: {error}".removesuffix(": ")


def _first_leaf(error: Exception) -> Exception:
    while isinstance(error, ExceptionGroup):
        error = error.exceptions[0]
    return error


def _is_being_cancelled() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0
