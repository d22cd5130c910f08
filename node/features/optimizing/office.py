"""What a node does for suggestions while it leads. With nothing to try it wakes once a minute, and asks no tables."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from node.beat import BEAT_S, until_beat
from node.caller import acting_as
from node.coordinator.state.levels import OPTIMIZING_LEVEL
from node.errors import Conflict, Overloaded, ThaiyyalError, Unavailable
from node.features.optimizing import looking
from node.features.optimizing.state import BOOKS, book_of
from node.features.optimizing.trying import auto
from node.features.optimizing.trying.watching import Watching
from node.tenants import name_of

if TYPE_CHECKING:
    from node.api.tables import HasTables
    from node.coordinator.coordinator import Coordinator

log: Final = logging.getLogger(__name__)

REST_S: Final = 60.0
DUE_S: Final = 300.0
"""So often it is seen which workflows are due for their hourly look."""
looks_waiting_max: Final = 20
"""Workflows of a tenant that wait for a look that somebody has asked for; they get it one by one. Then 429."""
_FAILURES_KEPT: Final = 1000


class _Wanted(NamedTuple):
    """A look that somebody has asked for. Its task gives why it has failed."""

    at: float
    task: asyncio.Task[ThaiyyalError | None]


class Office:
    """Owner of the looks and rounds under way on one coordinator."""

    def __init__(
        self, leader: Coordinator, tables: HasTables, has_room: Callable[[], Awaitable[bool]]
    ) -> None:
        self.leader, self.tables = leader, tables
        self.counts: Counter[str] = Counter()
        self.watching = Watching(leader, tables, self.counts)
        self._has_room = has_room
        self._wake = asyncio.Event()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._busy: dict[str, asyncio.Future[None]] = {}
        self._wanted: dict[str, _Wanted] = {}
        self._looked: set[str] = set()  # `auto` has yet to see what that has found
        self._served: dict[str, float] = {}  # hourly looks, and when: they may fail, or their rows be dropped
        self._turns: dict[str, asyncio.Lock] = {}
        self._hourly: asyncio.Task[None] | None = None
        _OFFICES[leader] = self

    async def run(self) -> None:
        """Until cancelled."""
        leader, rested_at, due_at = self.leader, 0.0, 0.0
        while True:
            await leader.wait_leading()
            self._wake.clear()
            books, now = BOOKS.of(leader.state), leader.cluster_clock.now()
            autos, self._looked = self._looked, set()
            if now >= rested_at + REST_S - BEAT_S and leader.state.level >= OPTIMIZING_LEVEL:
                rested_at, autos = now, set(books.autos)
                if now >= due_at and (self._hourly is None or self._hourly.done()):
                    due_at = now + DUE_S - REST_S / 2
                    self._hourly = self._spawn(self._guarded(self.look_at_due()))
            self.watching.keep_only(books.trying)
            for key in sorted((books.trying | (autos & books.autos)) - self._busy.keys()):
                self._spawn(self._guarded(self.see_to(key, may_begin=key in autos)))
            await until_beat(BEAT_S if books.trying else REST_S, unless=self._wake)

    async def close(self) -> None:
        """Ends all that it has begun."""
        _OFFICES.pop(self.leader, None)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def wake(self, key: str) -> None:
        """Something has changed for this workflow."""
        self._looked.add(key)
        self._wake.set()

    async def wait_free(self, key: str) -> None:
        """Until nothing else is done for this workflow; `claim` follows without an `await`."""
        while key in self._busy:
            await asyncio.shield(self._busy[key])

    @contextmanager
    def claim(self, key: str) -> Iterator[None]:
        """One thing at a time is done for a workflow."""
        self._busy[key] = done = asyncio.get_running_loop().create_future()
        try:
            yield
        finally:
            del self._busy[key]
            done.set_result(None)

    async def see_to(self, key: str, *, may_begin: bool = True) -> None:
        """Its `auto`, and what it tries. Raises what the next time may not."""
        await self.wait_free(key)
        with self.claim(key):
            was_trying = book_of(self.leader.state, key).trying is not None
            await auto.go_on(self.leader, key, may_begin=may_begin)
            await self.watching.look_at(key)
            if not was_trying and book_of(self.leader.state, key).trying is not None:
                self._wake.set()

    async def look_at_due(self) -> None:
        """One workflow after the other, while there is a processor to spare."""
        now = self.leader.cluster_clock.now()
        self._served = {key: at for key, at in self._served.items() if now < at + looking.LOOK_S}
        for key in await looking.due(self.leader):
            if key in self._served or book_of(self.leader.state, key).looked_at > now:
                continue
            if self._turn_of(key).locked():
                continue  # other tenants do not wait for the looks that this one asks for
            try:
                await self._look(key, self._has_room)
            except looking.NoProcessor:
                self.counts["put_off_total"] += 1
                return
            except ThaiyyalError as error:
                if not self.leader.is_leading:
                    return
                about = dict(zip(("tenant", "workflow"), name_of(key), strict=True), error=error.message)
                log.warning(
                    "the rules cannot look at a workflow", extra={"event": "optimizing.unseen", **about}
                )
            self._served[key] = now

    async def look(self, key: str, since: float, wait_s: float) -> bool:
        """One that was asked for at that time or later. False: it is still under way. Raises why it has failed."""
        wanted = self._wanted.get(key)
        if wanted is None or (wanted.task.done() and wanted.at < since):
            tenant = name_of(key)[0]
            own = [each for name, each in self._wanted.items() if name_of(name)[0] == tenant]
            if sum(not each.task.done() for each in own) >= looks_waiting_max:
                text = f"{looks_waiting_max} workflows of this tenant wait for a look; try again in a minute"
                raise Overloaded(text, limit="looks_waiting_max")
            for name in [name for name, each in self._wanted.items() if each.task.done()][:-_FAILURES_KEPT]:
                del self._wanted[name]
            task = self._spawn(self._look_as_asked(key))
            wanted = self._wanted[key] = _Wanted(self.leader.cluster_clock.now(), task)
        await asyncio.wait([wanted.task], timeout=wait_s)
        if not wanted.task.done():
            return False
        if wanted.task.cancelled():
            raise Unavailable("the node that leads is stopping; try again in a moment")
        if (failure := wanted.task.result()) is not None:
            raise failure
        return wanted.at >= since

    async def _look_as_asked(self, key: str) -> ThaiyyalError | None:
        try:
            try:
                await self._look(key, None)
            except Conflict:  # another version has become live
                await self._look(key, None)
        except ThaiyyalError as error:
            return error
        return None

    def _turn_of(self, key: str) -> asyncio.Lock:
        return self._turns.setdefault(name_of(key)[0], asyncio.Lock())

    async def _look(self, key: str, has_room: Callable[[], Awaitable[bool]] | None) -> None:
        async with self._turn_of(key):
            book, workflow = book_of(self.leader.state, key), self.leader.state.workflows.get(key)
            if (
                book.trying is not None
                and workflow is not None
                and workflow.current.version != book.seen.version
            ):
                await self.see_to(key, may_begin=False)  # its end is recorded first
            await looking.Look(self.leader, self.tables, self.counts, key, has_room).run()
        self.wake(key)

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        with acting_as(None):
            task = asyncio.create_task(work, name="optimizing")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _guarded(self, work: Coroutine[Any, Any, None]) -> None:
        """Advice must not end a node."""
        try:
            await work
        except ThaiyyalError as error:  # the next time, or the next leader, does it
            log.debug(
                "work for suggestions is put off",
                extra={"event": "optimizing.put_off", "error": error.message},
            )
        except Exception:
            log.exception("work for suggestions has met a fault of ours", extra={"event": "optimizing.fault"})


_OFFICES: Final[dict[Coordinator, Office]] = {}


def office_of(leader: Coordinator) -> Office:
    """Raises Unavailable."""
    if leader not in _OFFICES:
        raise Unavailable(
            "suggestions need the tables of analytics, and the node that leads runs without them"
        )
    return _OFFICES[leader]
