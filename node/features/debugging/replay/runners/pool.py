"""A pool of replay processes. It grows while work is waiting, up to one process per core."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import NamedTuple

from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.runners import limits
from node.features.debugging.replay.runners.messages import Isolation, ReplayJobResult, ReplayRunnerSetup
from node.features.debugging.replay.runners.runner import ReplayRunner


class ReplayParameters(NamedTuple):
    """The parameters that all replays of a pool share. See `ReplayRunner.replay`."""

    change: ReplayChange
    only_for: str = ""
    timeout_s: float = limits.replay_s_max


class ReplayRunnerPool[K]:
    """Owns the replay processes. `K` is the type of the caller's key for a job."""

    def __init__(
        self, setup: ReplayRunnerSetup, *, size_max: int, on_output: Callable[[str], object] | None = None
    ) -> None:
        self._setup = setup
        self._size_max = size_max
        self._on_output = on_output
        self._idle: list[ReplayRunner] = []
        self._busy = 0  # includes those that are starting
        self._starting = 0
        self._has_changed = asyncio.Event()
        self._finished: dict[int, tuple[K, ReplayJobResult]] = {}
        self._reported = 0
        self.isolation: Isolation | None = None
        """The weakest isolation that any process has had."""

    async def idle_runner(self) -> ReplayRunner:
        """Return an idle runner for use before the replays start. Raises `RunnerFailed`."""
        if not self._idle:
            self._idle.append(await self._start())
        return self._idle[0]

    async def replay_all(
        self,
        bundles: AsyncIterator[tuple[K, bytes | ReplayJobResult]],
        parameters: ReplayParameters,
        on_result: Callable[[K, ReplayJobResult], None],
    ) -> None:
        """Replay each bundle and pass the results to `on_result` in order. A `ReplayJobResult` is passed straight on.

        At most one more bundle than there are processes is in memory. An error from `bundles` is raised after the
        earlier results are reported. On cancellation, finished results are still reported. Raises `RunnerFailed` and
        the errors of `on_result`.
        """
        try:
            async with asyncio.TaskGroup() as group:
                failure = await self._dispatch(group, bundles, parameters, on_result)
        except* Exception as errors:
            failure = errors.exceptions[0]
        finally:
            for number in sorted(self._finished):
                on_result(*self._finished.pop(number))
        if failure is not None:
            raise failure

    async def close(self) -> None:
        """Stop all processes."""
        idle, self._idle = self._idle, []
        try:
            await asyncio.gather(*(runner.close() for runner in idle))
        finally:
            for runner in idle:
                runner.kill()

    async def _dispatch(
        self,
        group: asyncio.TaskGroup,
        bundles: AsyncIterator[tuple[K, bytes | ReplayJobResult]],
        parameters: ReplayParameters,
        on_result: Callable[[K, ReplayJobResult], None],
    ) -> Exception | None:
        def finish(number: int, key: K, done: ReplayJobResult) -> None:
            self._finished[number] = key, done
            while self._reported in self._finished:
                self._reported += 1
                on_result(*self._finished.pop(self._reported - 1))

        async def replay(number: int, key: K, bundle: bytes, runner: ReplayRunner | None) -> None:
            try:
                if runner is None:
                    runner = await self._start()
                    self._starting -= 1
                    self._has_changed.set()
                done = await runner.replay(
                    bundle, parameters.change, only_for=parameters.only_for, timeout_s=parameters.timeout_s
                )
            finally:
                self._busy -= 1
                self._idle += [runner] if runner is not None and runner.is_alive else []
                self._has_changed.set()
            finish(number, key, done)

        number = self._reported
        while True:
            try:
                key, bundle = await anext(bundles)
            except StopAsyncIteration:
                return None
            except Exception as error:
                return error
            while number - self._reported >= limits.ahead_max or not (
                isinstance(bundle, ReplayJobResult) or self._has_capacity()
            ):
                self._has_changed.clear()
                await self._has_changed.wait()
            if isinstance(bundle, ReplayJobResult):
                finish(number, key, bundle)
            else:
                self._busy += 1
                self._starting += not self._idle
                runner = self._idle.pop() if self._idle else None
                group.create_task(replay(number, key, bundle, runner), name="replay")
            number += 1

    def _has_capacity(self) -> bool:
        """Return whether a process is idle or may be started.

        A start costs as much as hundreds of replays, so no more processes may be starting than are working.
        """
        may_start = self._busy < self._size_max and self._starting < max(1, self._busy - self._starting)
        return bool(self._idle) or may_start

    async def _start(self) -> ReplayRunner:
        runner = await ReplayRunner.start(self._setup, on_output=self._on_output)
        self.isolation = runner.isolation if self.isolation != "audit_hook" else self.isolation
        return runner
