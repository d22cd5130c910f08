"""All that a voter does for the audit log in the background. Each chore runs once at a time, and none waits for
another; one that fails is tried again, and says why."""

from __future__ import annotations

import asyncio
import logging
import sqlite3
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final
from urllib.parse import urlsplit
from weakref import WeakKeyDictionary

from node.beat import until_beat
from node.caller import Caller
from node.cluster.background import Around
from node.coordinator.audit_log.copies import Source
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.audit_records import CLUSTER
from node.coordinator.state.audit_segments import Segment
from node.errors import NotLeader, ThaiyyalError, Unavailable
from node.features.audit.archives import Archives, Perhaps
from node.features.audit.archiving import Archiving
from node.features.audit.authorities import Authorities
from node.features.audit.cutting import Cutting
from node.features.audit.disk import Disk
from node.features.audit.stamping import Stamping
from node.features.audit.state import ARCHIVES, LEVEL, OUTSIDE, NoteOutside, Outlet, Outside
from node.features.audit.voters import PIECE, Voter, give_piece

log = logging.getLogger(__name__)

RETRY_S_MAX: Final = 30.0
FAILS_AFTER_S: Final = 60.0
"""What has failed for so long is worth a record."""
_SEALED_LOOK_S: Final = 0.05

_of: Final[WeakKeyDictionary[Coordinator, Custody]] = WeakKeyDictionary()


@dataclass(slots=True)
class Chore:
    """`problem`: why it failed the last time; "" if it did not."""

    is_due: Callable[[], bool]
    work: Callable[[], Awaitable[Any]]
    is_leaders: bool = True
    is_running: bool = False
    has_worked: bool = False
    problem: str = ""
    failures: int = 0
    fails_since: float = 0.0
    next_at: float = 0.0


def custody_of(leader: Coordinator) -> Custody:
    """That of its node. Raises Unavailable."""
    if leader not in _of:
        raise Unavailable("this node is starting or stopping")
    return _of[leader]


class Custody:
    """Of one voter."""

    def __init__(self, node: Around, coordinator: Coordinator) -> None:
        self._node = node
        self.coordinator = coordinator
        settings = coordinator.settings
        self._me = Caller(f"node:{node.node_id}", CLUSTER, "", "node")
        self._archives = Archives(lock_s=settings.audit_keep_s)
        self._wake = asyncio.Event()
        self.disk = Disk(coordinator)
        self.cutting = Cutting(coordinator, self.disk, self._me)
        self.authorities = Authorities(coordinator, node.keeper)
        self.addresses: dict[Outlet, str] = {
            "Archive": settings.audit_archive,
            "Stamps": _shown(settings.audit_tsa),
        }
        self.chores = {
            "disk": Chore(self.disk.is_due, self.disk.step, is_leaders=False),
            "cutting": Chore(self.cutting.is_due, self.cutting.step),
            "losses": Chore(self.cutting.may_have_lost, self.cutting.drop_lost),
            "authorities": Chore(self.authorities.is_due, self.authorities.files),
            "news": Chore(lambda: bool(self._news()), self._tell_news),
        }
        self.archiving: Archiving | None = None
        self.stamping: Stamping | None = None
        if settings.audit_archive:
            folder = self._archives.folder(settings.audit_archive, node.cluster_id)
            self.archiving = Archiving(coordinator, folder, self.authorities)
            self.chores["Archive"] = Chore(self.archiving.is_due, self.archiving.step)
        if settings.audit_tsa:
            self.stamping = Stamping(coordinator, settings.audit_tsa)
            self.chores["Stamps"] = Chore(self.stamping.is_due, self.stamping.step)
        node.calls.serve_stream(PIECE, partial(give_piece, coordinator, self.disk.unfit))
        coordinator.audit_log.sealed.elsewhere = self._elsewhere
        coordinator.segments_complete = self.disk.is_complete
        _of[coordinator] = self

    def close(self) -> None:
        """After `run` has ended."""
        _of.pop(self.coordinator, None)
        self._archives.close()

    def _elsewhere(self, segment: Segment) -> list[Source]:
        """The archive that has it comes first: a voter may be away, and has mostly let go of the same segments. Any
        other may have it too, as that of the cluster which this one was restored from."""
        node, archives = self._node, ARCHIVES.of(self.coordinator.state)
        found: list[Source] = [Voter(node.calls, id) for id in sorted(node.voters() - {node.node_id})]
        for number, each in reversed(archives.items()):
            folder = self._archives.folder(each.address, each.cluster)
            if number == segment.archive:
                found.insert(0, folder)
            elif self.archiving is None or folder != self.archiving.folder or each.written >= segment.number:
                found.append(Perhaps(folder))
        if self.archiving is not None and segment.number > self.archiving.place.written:
            found.append(Perhaps(self.archiving.folder))
        return found

    async def seal(self) -> Segment:
        """End the open segment whatever it has; the one with its last record. Raises Unavailable, NotLeader."""
        coordinator, chore = self.coordinator, self.chores["cutting"]
        self.cutting.asked_up_to = up_to = coordinator.state.audit.number
        chore.next_at, failures = 0.0, chore.failures
        while (segment := coordinator.audit_log.segments.holding(up_to)) is None:
            if not coordinator.is_leading:
                raise NotLeader("this node does not lead any more")
            if chore.failures > failures or not coordinator.history_complete:
                why = chore.problem or "this node copies the audit log from another one"
                raise Unavailable(f"the segment cannot be ended: {why}; it is tried again by itself")
            self._wake.set()
            await asyncio.sleep(_SEALED_LOOK_S)
        self._wake.set()
        return segment

    async def run(self) -> None:
        """Until cancelled."""
        coordinator = self.coordinator
        async with asyncio.TaskGroup() as running:
            while True:
                await until_beat(unless=self._wake)
                self._wake.clear()
                if coordinator.cluster_level() < LEVEL:
                    continue
                now = coordinator.clock.monotonic()
                for name, chore in self.chores.items():
                    if chore.is_running or now < chore.next_at:
                        continue
                    if chore.is_leaders and not coordinator.is_leading:
                        chore.problem, chore.has_worked = "", False
                    elif chore.problem or chore.is_due():
                        chore.is_running = True
                        running.create_task(self._do(name, chore), name=f"audit.{name}")

    async def _do(self, name: str, chore: Chore) -> None:
        try:
            await chore.work()
        except NotLeader:
            pass
        except Exception as error:  # the cluster's work is not stopped for a fault in this
            now = self.coordinator.clock.monotonic()
            if not chore.problem:
                chore.fails_since = now
                log.warning(
                    "work for the audit log has failed; it will be tried again",
                    extra={"event": "audit.failed", "work": name.lower(), "error": str(error)},
                    exc_info=not isinstance(error, ThaiyyalError | OSError | sqlite3.Error),
                )
            chore.failures += 1
            chore.problem = str(error) or type(error).__name__
            chore.next_at = now + min(RETRY_S_MAX, 0.5 + (now - chore.fails_since) / 2)
        else:
            chore.problem, chore.has_worked = "", True
        finally:
            chore.is_running = False

    def _news(self) -> list[NoteOutside]:
        """What the log does not say yet of archive and time stamps."""
        known, now = OUTSIDE.of(self.coordinator.state), self.coordinator.clock.monotonic()
        news = []
        for outlet, address in self.addresses.items():
            said, chore = known.get(outlet, Outside()), self.chores.get(outlet)
            if said.address != address:
                event = NoteOutside(outlet, "stop", said.address) if said.address else None
                news.append(event or NoteOutside(outlet, "start", address))
            elif chore is None:
                continue
            elif said.fails and chore.has_worked and not chore.problem:
                news.append(NoteOutside(outlet, "resume", address))
            elif not said.fails and chore.problem and now >= chore.fails_since + FAILS_AFTER_S:
                news.append(NoteOutside(outlet, "fail", address))
        return news

    async def _tell_news(self) -> None:
        while news := self._news():
            await self.coordinator.propose(news[0], caller=self._me)


def _shown(address: str) -> str:
    """Without what may be a secret."""
    parts = urlsplit(address)
    return address and f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}"
