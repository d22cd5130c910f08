"""Schedules analyses and experiments while this node is the leader.

While no experiment is running, the loop wakes once a minute, and waking needs no analytics query.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from node.authorization.caller import acting_as
from node.authorization.tenants import name_of
from node.errors import Conflict, Overloaded, ThaiyyalError, Unavailable
from node.features.optimizer import analysis
from node.features.optimizer.experiments import auto_mode
from node.features.optimizer.experiments.monitor import ExperimentMonitor
from node.features.optimizer.state import SUGGESTIONS, suggestions_row
from node.supervision.supervisor import report_fault
from node.system.beat import BEAT_S, until_beat

if TYPE_CHECKING:
    from node.api.shared.analytics import AnalyticsQueryService
    from node.coordinator.coordinator import Coordinator

log: Final = logging.getLogger(__name__)

IDLE_INTERVAL_S: Final = 60.0
DUE_CHECK_INTERVAL_S: Final = 300.0
"""The interval between checks for workflows that are due for their hourly analysis."""
looks_waiting_max: Final = 20
"""The most workflows of one tenant that may wait for a requested analysis.

They are analyzed one at a time. Further requests get 429.
"""
_FINISHED_REQUESTS_MAX: Final = 1000


class _AnalysisRequest(NamedTuple):
    """An analysis that a user requested. The task's result is the error, if the analysis failed."""

    at: float
    task: asyncio.Task[ThaiyyalError | None]


class OptimizerManager:
    """Owns the running analyses and experiment rounds of one coordinator."""

    def __init__(
        self, leader: Coordinator, tables: AnalyticsQueryService, has_spare_cpu: Callable[[], Awaitable[bool]]
    ) -> None:
        self.leader, self.tables = leader, tables
        self.counts: Counter[str] = Counter()
        self.monitor = ExperimentMonitor(leader, tables, self.counts)
        self._has_spare_cpu = has_spare_cpu
        self._wake = asyncio.Event()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._busy: dict[str, asyncio.Future[None]] = {}
        self._requests: dict[str, _AnalysisRequest] = {}
        self._changed: set[str] = set()  # Workflows that auto mode has yet to check.
        # The time of each hourly analysis. The state is not enough: an analysis may fail, or its row may be evicted.
        self._analyzed_at: dict[str, float] = {}
        self._tenant_locks: dict[str, asyncio.Lock] = {}
        self._hourly: asyncio.Task[None] | None = None
        _MANAGERS[leader] = self

    async def run(self) -> None:
        """Schedule analyses and advance experiments until cancelled."""
        leader, swept_at, due_at = self.leader, 0.0, 0.0
        while True:
            await leader.wait_leading()
            self._wake.clear()
            table, now = SUGGESTIONS.of(leader.state), leader.cluster_clock.now()
            autos, self._changed = self._changed, set()
            if now >= swept_at + IDLE_INTERVAL_S - BEAT_S:
                swept_at, autos = now, set(table.with_auto_mode)
                if now >= due_at and (self._hourly is None or self._hourly.done()):
                    due_at = now + DUE_CHECK_INTERVAL_S - IDLE_INTERVAL_S / 2
                    self._hourly = self._spawn(self._guarded(self.analyze_due()))
            self.monitor.keep_only(table.with_experiment)
            for key in sorted((table.with_experiment | (autos & table.with_auto_mode)) - self._busy.keys()):
                self._spawn(self._guarded(self.advance(key, may_start=key in autos)))
            await until_beat(BEAT_S if table.with_experiment else IDLE_INTERVAL_S, unless=self._wake)

    async def close(self) -> None:
        """Cancel all tasks that the manager started, and wait for them."""
        _MANAGERS.pop(self.leader, None)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def wake(self, key: str) -> None:
        """Tell the loop that something has changed for the workflow."""
        self._changed.add(key)
        self._wake.set()

    async def wait_free(self, key: str) -> None:
        """Wait until the workflow is unclaimed. Call `claim` next, with no `await` in between."""
        while key in self._busy:
            await asyncio.shield(self._busy[key])

    @contextmanager
    def claim(self, key: str) -> Iterator[None]:
        """Reserve the workflow, so that only one operation runs on it at a time."""
        self._busy[key] = done = asyncio.get_running_loop().create_future()
        try:
            yield
        finally:
            del self._busy[key]
            done.set_result(None)

    async def advance(self, key: str, *, may_start: bool = True) -> None:
        """Advance the workflow's auto mode and its experiment. Errors that this raises may be transient."""
        if not self.leader.serves(name_of(key)[0]):
            return
        await self.wait_free(key)
        with self.claim(key):
            had_experiment = suggestions_row(self.leader.state, key).trying is not None
            await auto_mode.advance(self.leader, key, may_start=may_start)
            await self.monitor.advance(key)
            if not had_experiment and suggestions_row(self.leader.state, key).trying is not None:
                self._wake.set()

    async def analyze_due(self) -> None:
        """Analyze the due workflows one at a time, while there is spare CPU."""
        now = self.leader.cluster_clock.now()
        self._analyzed_at = {
            key: at for key, at in self._analyzed_at.items() if now < at + analysis.ANALYSIS_INTERVAL_S
        }
        for key in await analysis.workflows_due(self.leader):
            if key in self._analyzed_at or suggestions_row(self.leader.state, key).looked_at > now:
                continue
            if not self.leader.serves(name_of(key)[0]):
                continue
            if self._tenant_lock(key).locked():
                continue  # Other tenants must not wait for this tenant's requests.
            try:
                await self._analyze(key, self._has_spare_cpu)
            except analysis.NoSpareCpu:
                self.counts["put_off_total"] += 1
                return
            except ThaiyyalError as error:
                if not self.leader.is_leading:
                    return
                log_fields = dict(zip(("tenant", "workflow"), name_of(key), strict=True), error=error.message)
                log.warning(
                    "a workflow could not be analyzed for suggestions",
                    extra={"event": "optimizing.unseen", **log_fields},
                )
            self._analyzed_at[key] = now

    async def request_analysis(self, key: str, since: float, wait_s: float) -> bool:
        """Start or join an analysis requested at or after `since`, and return whether it has finished.

        Raises the error with which the analysis failed.
        """
        request = self._requests.get(key)
        if request is None or (request.task.done() and request.at < since):
            tenant = name_of(key)[0]
            own = [each for name, each in self._requests.items() if name_of(name)[0] == tenant]
            if sum(not each.task.done() for each in own) >= looks_waiting_max:
                text = (
                    f"{looks_waiting_max} workflows of this tenant are already waiting to be analyzed; try "
                    "again in a minute"
                )
                raise Overloaded(text, limit="looks_waiting_max")
            for name in [name for name, each in self._requests.items() if each.task.done()][
                :-_FINISHED_REQUESTS_MAX
            ]:
                del self._requests[name]
            task = self._spawn(self._analyze_on_request(key))
            request = self._requests[key] = _AnalysisRequest(self.leader.cluster_clock.now(), task)
        await asyncio.wait([request.task], timeout=wait_s)
        if not request.task.done():
            return False
        if request.task.cancelled():
            raise Unavailable("the leader is stopping; try again in a moment")
        if (failure := request.task.result()) is not None:
            raise failure
        return request.at >= since

    async def _analyze_on_request(self, key: str) -> ThaiyyalError | None:
        try:
            try:
                await self._analyze(key, None)
            except Conflict:  # another version has become live
                await self._analyze(key, None)
        except ThaiyyalError as error:
            return error
        return None

    def _tenant_lock(self, key: str) -> asyncio.Lock:
        return self._tenant_locks.setdefault(name_of(key)[0], asyncio.Lock())

    async def _analyze(self, key: str, has_spare_cpu: Callable[[], Awaitable[bool]] | None) -> None:
        async with self._tenant_lock(key):
            row, workflow = suggestions_row(self.leader.state, key), self.leader.state.workflows.get(key)
            if (
                row.trying is not None
                and workflow is not None
                and workflow.current.version != row.seen.version
            ):
                await self.advance(key, may_start=False)  # Record the experiment's end first.
            await analysis.WorkflowAnalysis(self.leader, self.tables, self.counts, key, has_spare_cpu).run()
        self.wake(key)

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        with acting_as(None):
            task = asyncio.create_task(work, name="optimizing")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _guarded(self, work: Coroutine[Any, Any, None]) -> None:
        """Run the work and log any error, so that the work for other workflows continues."""
        try:
            await work
        except ThaiyyalError as error:  # The next pass or the next leader retries.
            log.debug(
                "background work for suggestions was postponed",
                extra={"event": "optimizing.put_off", "error": error.message},
            )
        except Exception as error:
            report_fault(error)
            log.exception(
                "background work for suggestions failed with an internal error",
                extra={"event": "optimizing.fault"},
            )


_MANAGERS: Final[dict[Coordinator, OptimizerManager]] = {}


def optimizer_of(leader: Coordinator) -> OptimizerManager:
    """Return the leader's optimizer manager. Raises `Unavailable` if the node runs without analytics."""
    if leader not in _MANAGERS:
        raise Unavailable("suggestions require the analytics tables, but the leader is running without them")
    return _MANAGERS[leader]
