"""Pools the sessions with one server. A session serves one step at a time, and is then reused."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

from thaiyyal import ConnectionFailed
from thaiyyal_kit.effects import before_write

# A session that was idle longer is not reused, because a firewall may have dropped it.
idle_s_max: Final = 50.0
age_s_max: Final = 300.0  # Reconnecting resolves the host name again, which may now lead to another server.
size_max: Final = 100


class Kept(Protocol):
    def is_alive(self) -> bool:
        """Return whether the session appears usable, without blocking."""

    async def close(self) -> None:
        """Close the session, and cancel any running operation. This never raises."""


class Sessions[S: Kept]:
    """A pool of at most `size` sessions. Steps wait when all are in use."""

    def __init__(self, connect: Callable[[], Awaitable[S]], size: int) -> None:
        if not 1 <= size <= size_max:
            text = f"sessions_max is {size}: give a number from 1 to {size_max}"
            raise ConnectionFailed(text, field="sessions_max", retryable=False)
        self._connect = connect
        self._free = asyncio.Semaphore(size)
        self._idle: list[tuple[float, S]] = []  # the oldest first
        self._expires_at: dict[int, float] = {}  # The key is the `id` of a session that may be reused.
        self._is_closed = False

    async def open(self) -> None:
        await self.give_back(await self.take(), is_clean=True)

    async def close(self) -> None:
        self._is_closed = True
        await self.drop_idle()

    async def take(self) -> S:
        """Return a session, which the caller must pass to `give_back`. Raises ConnectionFailed."""
        await self._free.acquire()
        try:
            while self._idle and time.monotonic() - self._idle[0][0] > idle_s_max:
                await self._discard(self._idle.pop(0)[1])
            while self._idle:
                _, session = self._idle.pop()
                if self._is_current(session) and session.is_alive():
                    return session
                await self._discard(session)
            with before_write():
                session = await self._connect()
            self._expires_at[id(session)] = time.monotonic() + age_s_max
            return session
        except BaseException:
            self._free.release()
            raise

    async def give_back(self, session: S, *, is_clean: bool) -> None:
        try:
            if is_clean and not self._is_closed and self._is_current(session):
                self._idle.append((time.monotonic(), session))
            else:
                await self._discard(session)
        finally:
            self._free.release()

    async def drop_idle(self) -> None:
        """Close the idle sessions now and the busy ones when they return, because their server is lost or demoted."""
        self._expires_at.clear()
        while self._idle:
            await self._idle.pop()[1].close()

    def _is_current(self, session: S) -> bool:
        return time.monotonic() < self._expires_at.get(id(session), 0.0)

    async def _discard(self, session: S) -> None:
        self._expires_at.pop(id(session), None)
        await session.close()
