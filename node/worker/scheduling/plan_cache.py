"""Caches a pool's workflow definitions and their segments, and queues the tasks that wait for them.

A definition is fetched once. It stays cached while the limits allow, and always while tasks wait for it. One runner
compiles it and reports the kinds of its segments. Its tasks wait here until then.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from node.language.packages.descriptions import PackageDescription
from node.language.packages.pins import pins_in
from node.worker.messages import FromPlan
from node.worker.scheduling.dispatch import Dispatch, SegmentProfile
from node.worker.settings import WorkerSettings
from node.worker.supervision.runner_process import RunnerProcess
from node.worker.supervision.runner_slot import RunnerSlot

log = logging.getLogger("thaiyyal.worker")

FetchPlan = Callable[[bytes], Awaitable[bytes]]
"""A function that returns the canonical JSON for a plan hash. If it raises, the waiting tasks are lost."""


@dataclass(slots=True)
class PoolPlan:
    """A cached definition. `segments` and `error` are both None until a runner has compiled it."""

    definition: bytes
    packages: tuple[PackageDescription, ...] = ()
    segments: list[SegmentProfile] | None = None
    error: str | None = None


class PoolPlanCache:
    """The plans of one pool."""

    def __init__(
        self,
        settings: WorkerSettings,
        runners: list[RunnerSlot],
        fetch_plan: FetchPlan,
        on_unavailable: Callable[[list[Dispatch], str], None],
        describe_package: Callable[[str], Awaitable[PackageDescription]] | None = None,
        is_needed: Callable[[bytes], bool] = lambda plan_hash: False,
    ) -> None:
        """Create the cache. A plan for which `is_needed` is true has tasks elsewhere, and is never evicted."""
        self._describe_package = describe_package
        self._is_needed = is_needed
        self._settings = settings
        self._runners = runners
        self._fetch_plan = fetch_plan
        self._on_unavailable = on_unavailable
        self._known: OrderedDict[bytes, PoolPlan] = OrderedDict()  # least recently used first
        self._bytes = 0
        self._waiting: dict[bytes, list[Dispatch]] = {}
        self._fetching: dict[bytes, asyncio.Task[None]] = {}

    @property
    def waiting(self) -> int:
        """The number of tasks that wait for a plan."""
        return sum(map(len, self._waiting.values()))

    def compiled(self, plan_hash: bytes) -> PoolPlan | None:
        """Return the plan if a runner has reported its segments or a compile error."""
        plan = self._known.get(plan_hash)
        if plan is None or (plan.segments is None and plan.error is None):
            return None
        self._known.move_to_end(plan_hash)
        return plan

    def wait(self, dispatch: Dispatch) -> None:
        """Queue the task until its plan is compiled, and start fetching or compiling the plan."""
        plan_hash = dispatch.frame.task.plan_hash
        self._waiting.setdefault(plan_hash, []).append(dispatch)
        if plan_hash in self._known:
            self._request_compile(plan_hash)
        elif plan_hash not in self._fetching:
            name = f"fetch plan {plan_hash.hex()[:12]}"
            self._fetching[plan_hash] = asyncio.get_running_loop().create_task(
                self._fetch(plan_hash), name=name
            )

    def forget(self, dispatch: Dispatch) -> bool:
        """Remove a waiting task. Return False if it was not waiting."""
        waiting = self._waiting.get(dispatch.frame.task.plan_hash, [])
        if dispatch not in waiting:
            return False
        waiting.remove(dispatch)
        return True

    def on_compiled(self, message: FromPlan) -> list[Dispatch]:
        """Record a runner's response, and return the tasks that waited for it."""
        plan = self._known.get(message.plan_hash)
        if plan is None:  # Evicted in the meantime. The next task that needs it fetches it again.
            return []
        if message.error is not None:
            plan.error = message.error
        elif plan.segments is None:  # Each runner that loads the plan responds.
            plan.segments = [SegmentProfile(kind) for kind in message.segments]
        return self._waiting.pop(message.plan_hash, [])

    def forget_package(self, pin: str, runners: list[RunnerSlot]) -> None:
        """Evict the plans that use a removed package, which may be added again with different steps."""
        for plan_hash, plan in list(self._known.items()):
            if plan_hash not in self._waiting and any(each.pin == pin for each in plan.packages):
                self._bytes -= len(self._known.pop(plan_hash).definition)
                for process in filter(None, (runner.process for runner in runners)):
                    process.forget_plan(plan_hash)

    def request_pending(self) -> None:
        """Request the awaited plans that no runner is compiling. Call when a runner starts or exits."""
        for plan_hash in list(self._waiting):
            if plan_hash in self._known:
                self._request_compile(plan_hash)

    def frames_for(self, process: RunnerProcess, plan_hash: bytes) -> bytearray | None:
        """Return the frames that load the plan into a runner, or None if neither side has it any more.

        The caller must follow up with `frames_to_forget`.
        """
        plan = self._known.get(plan_hash)
        if plan is None:
            return bytearray() if plan_hash in process.plans else None
        return process.frames_for_plan(plan_hash, plan.definition, plan.packages)

    def frames_to_forget(self, process: RunnerProcess) -> bytearray:
        """Return the frames that evict a runner's excess plans. Send them after the tasks that use the plans."""
        return process.frames_to_forget(
            plans_max=self._settings.plans_max, bytes_max=self._settings.plan_bytes_max
        )

    async def close(self) -> None:
        """Stop fetching."""
        fetching = list(self._fetching.values())
        for background in fetching:
            background.cancel()
        await asyncio.gather(*fetching, return_exceptions=True)

    async def _fetch(self, plan_hash: bytes) -> None:
        try:
            definition = await self._fetch_plan(plan_hash)
            describe_package = self._describe_package
            packages = (
                []
                if describe_package is None
                else [await describe_package(pin) for pin in pins_in(definition)]
            )
        except Exception as error:  # Any failure is reported to the waiting tasks.
            log.warning(
                "plan not available",
                extra={"event": "worker.plan_unavailable", "plan": plan_hash.hex(), "error": str(error)},
            )
            self._on_unavailable(self._waiting.pop(plan_hash, []), str(error))
            return
        finally:
            del self._fetching[plan_hash]
        self._known[plan_hash] = PoolPlan(definition, tuple(packages))
        self._bytes += len(definition)
        self._evict()
        self._request_compile(plan_hash)

    def _evict(self) -> None:
        """Evict the least recently used plans until the cache is within its limits.

        Awaited plans stay, because the runner that compiles one responds only once.
        """
        settings = self._settings
        for plan_hash in list(self._known):
            if len(self._known) <= settings.plans_max and self._bytes <= settings.plan_bytes_max:
                return
            if plan_hash not in self._waiting and not self._is_needed(plan_hash):
                self._bytes -= len(self._known.pop(plan_hash).definition)

    def _request_compile(self, plan_hash: bytes) -> None:
        """Send the definition to one runner, unless one is compiling it. If none is ready, it is sent later."""
        if any(plan_hash in runner.pending_plans for runner in self._runners):
            return
        ready = [runner for runner in self._runners if runner.can_be_used]
        if not ready:
            return
        runner = min(ready, key=lambda runner: (runner.is_slow, len(runner.tasks)))
        assert runner.process is not None
        runner.process.forget_plan(plan_hash)  # Resend it even if the runner has it, to get a response.
        runner.pending_plans.add(plan_hash)
        frames = self.frames_for(runner.process, plan_hash)
        assert frames is not None
        runner.process.send(frames + self.frames_to_forget(runner.process))
