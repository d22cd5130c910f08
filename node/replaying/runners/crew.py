"""Processes for many replays: another is started while work waits, up to one for each core."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Generic, NamedTuple, TypeVar

from node.replaying.change import Change
from node.replaying.runners import limits
from node.replaying.runners.messages import Done, Isolation, Setup
from node.replaying.runners.runner import Runner

K = TypeVar("K")


class Terms(NamedTuple):
    """The same for all replays of a crew. See `Runner.replay`."""

    change: Change
    only_for: str = ""
    timeout_s: float = limits.replay_s_max


class Crew(Generic[K]):
    """Owner of the processes. `K` is what its user knows a piece of work by."""

    def __init__(
        self, setup: Setup, *, size_max: int, on_output: Callable[[str], object] | None = None
    ) -> None:
        self._setup = setup
        self._size_max = size_max
        self._on_output = on_output
        self._idle: list[Runner] = []
        self._busy = 0  # with those that start
        self._starting = 0
        self._has_changed = asyncio.Event()
        self._finished: dict[int, tuple[K, Done]] = {}
        self._told = 0
        self.isolation: Isolation | None = None
        """The weakest that a process has had."""

    async def first(self) -> Runner:
        """An idle one, to be asked before the work begins. Raises RunnerFailed."""
        if not self._idle:
            self._idle.append(await self._start())
        return self._idle[0]

    async def work(
        self, bundles: AsyncIterator[tuple[K, bytes | Done]], terms: Terms, tell: Callable[[K, Done], None]
    ) -> None:
        """Replays each, and tells of it in their order; a `Done` is only told. It holds one bundle more than it has
        processes. What `bundles` raises is raised when those before are told. When it is cancelled, those that have
        ended are told. Raises RunnerFailed, and what `tell` raises."""
        try:
            async with asyncio.TaskGroup() as group:
                failure = await self._hand_out(group, bundles, terms, tell)
        except* Exception as errors:
            failure = errors.exceptions[0]
        finally:
            for number in sorted(self._finished):
                tell(*self._finished.pop(number))
        if failure is not None:
            raise failure

    async def close(self) -> None:
        """Ends all processes."""
        idle, self._idle = self._idle, []
        try:
            await asyncio.gather(*(runner.close() for runner in idle))
        finally:
            for runner in idle:
                runner.kill()

    async def _hand_out(
        self,
        group: asyncio.TaskGroup,
        bundles: AsyncIterator[tuple[K, bytes | Done]],
        terms: Terms,
        tell: Callable[[K, Done], None],
    ) -> Exception | None:
        def finish(number: int, key: K, done: Done) -> None:
            self._finished[number] = key, done
            while self._told in self._finished:
                self._told += 1
                tell(*self._finished.pop(self._told - 1))

        async def replay(number: int, key: K, bundle: bytes, runner: Runner | None) -> None:
            try:
                if runner is None:
                    runner = await self._start()
                    self._starting -= 1
                    self._has_changed.set()
                done = await runner.replay(
                    bundle, terms.change, only_for=terms.only_for, timeout_s=terms.timeout_s
                )
            finally:
                self._busy -= 1
                self._idle += [runner] if runner is not None and runner.is_alive else []
                self._has_changed.set()
            finish(number, key, done)

        number = self._told
        while True:
            try:
                key, bundle = await anext(bundles)
            except StopAsyncIteration:
                return None
            except Exception as error:
                return error
            while number - self._told >= limits.ahead_max or not (
                isinstance(bundle, Done) or self._has_room()
            ):
                self._has_changed.clear()
                await self._has_changed.wait()
            if isinstance(bundle, Done):
                finish(number, key, bundle)
            else:
                self._busy += 1
                self._starting += not self._idle
                runner = self._idle.pop() if self._idle else None
                group.create_task(replay(number, key, bundle, runner), name="replay")
            number += 1

    def _has_room(self) -> bool:
        """A start costs as much as hundreds of replays: no more are under way than there are processes at work."""
        may_start = self._busy < self._size_max and self._starting < max(1, self._busy - self._starting)
        return bool(self._idle) or may_start

    async def _start(self) -> Runner:
        runner = await Runner.start(self._setup, on_output=self._on_output)
        self.isolation = runner.isolation if self.isolation != "audit_hook" else self.isolation
        return runner
