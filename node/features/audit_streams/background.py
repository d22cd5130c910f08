"""The leader runs a feed for each stream, and tells the replicated state how far they are and which are down.

It looks on the node's beat, and proposes only what has changed: where no record is made, streams wake nobody.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Self
from weakref import WeakValueDictionary

from node.beat import until_beat
from node.caller import ITSELF, Caller
from node.cluster.background import Around, Part
from node.coordinator.coordinator import Coordinator
from node.errors import ThaiyyalError, Unavailable
from node.features.audit_streams.addresses import address_of, refusal_text, rules_for
from node.features.audit_streams.feed import Feed, Pace
from node.features.audit_streams.outlet import Away, Outlet, Way
from node.features.audit_streams.permits import Permits
from node.features.audit_streams.posting import PostingOutlet, Sizing
from node.features.audit_streams.shapes import Shape
from node.features.audit_streams.source import Source
from node.features.audit_streams.state import (
    STREAMS,
    MoveStream,
    NoteStream,
    Spec,
    Stream,
    StreamKey,
    called,
)
from node.features.audit_streams.syslog import SyslogOutlet
from node.features.audit_streams.views import State, StreamView
from node.worker.connections import outside
from node.worker.settings import WorkerSettings
from workflow.steps.base import Settings
from workflow.steps.url_rules import UrlRefused

log = logging.getLogger(__name__)

DRAIN_S: Final = 0.5
AGES_S: Final = 2.0
"""For reading how old the records are that wait; those in an archive may take longer, and are asked for again."""

Secrets = Callable[[str, list[str]], dict[str, str]]
"""See `VaultKeeper.secrets`."""

_streamers: Final[WeakValueDictionary[int, Streamer]] = WeakValueDictionary()


def streamer_of(leader: Coordinator) -> Streamer:
    """For questions, which are given the coordinator only. Raises Unavailable."""
    found = _streamers.get(id(leader))
    if found is None:
        raise Unavailable("the node that leads is starting or stopping; ask again")
    return found


@dataclass(slots=True)
class _Running:
    stream: Stream  # as it was when the feed was made
    feed: Feed
    feeding: asyncio.Task[None] | None  # not while it is paused
    oldest: tuple[int, float] = (-1, 0.0)  # a place, and the time of the record behind it

    def is_of(self, stream: Stream) -> bool:
        old = self.stream
        return (old.run, old.revision, old.is_paused) == (stream.run, stream.revision, stream.is_paused)


class Streamer(Part):
    """Owner of the feeds of one node."""

    is_for_leading = True

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(
            node.coordinator, node.cluster_id, node.worker, node.vault.secrets, lambda: node.watch.term
        )

    def __init__(
        self,
        coordinator: Coordinator | None,
        cluster_id: str,
        worker: WorkerSettings,
        secrets: Secrets,
        term: Callable[[], int],
        pace: Pace | None = None,
    ) -> None:
        self._coordinator = coordinator
        self._cluster_id = cluster_id
        self._worker = worker
        self._secrets = secrets
        self._term = term
        self._pace = pace or Pace()
        self._running: dict[StreamKey, _Running] = {}
        self._source: Source | None = None
        self._wake = asyncio.Event()
        if coordinator is not None:
            _streamers[id(coordinator)] = self

    def wake(self) -> None:
        """A stream has changed."""
        self._wake.set()

    async def run(self) -> None:
        """See Part."""
        leader = self._coordinator
        while leader is not None:
            await leader.wait_leading()
            try:
                async with asyncio.TaskGroup() as group:
                    await self._lead(leader, group)
                    for running in self._running.values():
                        _stop(running)
            finally:
                self._running, self._source = {}, None
            await until_beat(self._pace.look_s)
        await super().run()

    async def _lead(self, leader: Coordinator, group: asyncio.TaskGroup) -> None:
        """For one term."""
        term, time = self._term(), asyncio.get_running_loop().time
        self._source = source = Source(leader)
        commit_due = time() + self._pace.commit_s
        while leader.is_leading and term == self._term():
            self._wake.clear()
            self._follow_state(leader, source, group)
            with contextlib.suppress(ThaiyyalError):  # the next look, or the next leader, does it
                await self._note_changes(leader)
                if self._running and (time() >= commit_due or leader.state.regions.holds_writes):
                    commit_due = time() + self._pace.commit_s
                    await self._commit(leader)
                    await self._find_ages()
            await until_beat(self._pace.look_s, unless=self._wake)

    def _follow_state(self, leader: Coordinator, source: Source, group: asyncio.TaskGroup) -> None:
        streams = STREAMS.of(leader.state)
        for key in self._running.keys() - streams.keys():
            _stop(self._running.pop(key))
        for key, stream in streams.items():
            old, progress = self._running.get(key), stream.progress
            if old is not None:
                if old.is_of(stream):
                    continue
                _stop(old)
                progress = old.feed.confirmed if old.stream.run == stream.run else progress
            feed = Feed(
                called(key),
                progress,
                source=source,
                shape=Shape(stream.spec, called(key), self._cluster_id),
                open_outlet=self._opener(stream.spec),
                backlog_per_s=stream.spec.backlog_per_s,
                pace=self._pace,
                is_held=lambda: leader.state.regions.holds_writes,
            )
            feeding = None if stream.is_paused else group.create_task(feed.run(), name="audit stream")
            self._running[key] = _Running(stream, feed, feeding)

    # ---- to receivers -----------------------------------------------------------------------------------------

    def rules(self, spec: Spec) -> Settings:
        """For its addresses. Raises Away."""
        try:
            return rules_for(spec, self._worker.language)
        except UrlRefused as error:
            raise Away(refusal_text(error)) from None

    def permits(self, spec: Spec) -> Permits:
        """No access rule binds what the operator has made."""
        assert self._coordinator is not None
        texts = () if spec.by_operator else self._coordinator.state.rights.texts_for(spec.secrets_of)
        return Permits(texts, spec.secrets_of, address_of(spec.to))

    async def _admit(self, spec: Spec, is_by_proxy: bool) -> list[str] | None:
        """See Way."""
        permits, address = self.permits(spec), address_of(spec.to)
        if not permits.are_needed:
            return None
        permits.check_name()
        find = outside.addresses_behind_proxy if is_by_proxy else outside.addresses_of
        found = await find(address.host, address.port, outside.lookup_addresses)
        permits.check_addresses(found)
        outside.check_addresses(address.host, found, self.rules(spec))
        return found

    def secret(self, spec: Spec, name: str) -> str:
        """Its value; "" without a name. Raises Away."""
        try:
            found = self._secrets(spec.secrets_of, [name]).get(name) if name else ""
        except ThaiyyalError as error:
            raise Away(error.message) from None
        if found is None:
            text = f"tenant {spec.secrets_of} keeps no secret {name} (a linked one will not do)"
            raise Away(f"{text}: thaiyyal-node secret set {name}")
        return found

    def _opener(self, spec: Spec) -> Callable[[], Outlet]:
        sizing = Sizing()

        def open_outlet() -> Outlet:
            way = Way(
                spec=spec,
                address=address_of(spec.to),
                rules=self.rules(spec),
                proxies=self._worker.proxies,
                cluster_id=self._cluster_id,
                secret=lambda name: self.secret(spec, name),
                admit=partial(self._admit, spec),
                answer_s=self._pace.answer_s,
            )
            return SyslogOutlet(way) if way.address.protocol == "syslog" else PostingOutlet(way, sizing)

        return open_outlet

    # ---- to the replicated state ------------------------------------------------------------------------------

    async def _note_changes(self, leader: Coordinator) -> None:
        for key, running in list(self._running.items()):
            stream, feed = STREAMS.of(leader.state).get(key), running.feed
            if stream is None or not running.is_of(stream):
                continue
            since, caller = feed.failing_since, Caller(ITSELF, key[0], "", "")
            if stream.down_since and feed.has_worked:
                await leader.propose(NoteStream(*key, 0.0), caller=caller)
                log.info("a stream is up again", extra={"event": "audit.stream_up", "stream": called(key)})
            elif not stream.down_since and 0 < since <= leader.cluster_clock.now() - self._pace.down_after_s:
                fields = {"event": "audit.stream_down", "stream": called(key), "error": feed.problem}
                await leader.propose(NoteStream(*key, since, feed.problem), caller=caller)
                log.warning("a stream is down; it is tried again", extra=fields)

    async def _commit(self, leader: Coordinator) -> None:
        streams = STREAMS.of(leader.state)
        moves = [
            MoveStream(*key, running.stream.run, running.feed.confirmed)
            for key, running in self._running.items()
            if key in streams and streams[key].progress != running.feed.confirmed
        ]
        for outcome in await asyncio.gather(*map(leader.propose, moves), return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome

    def sends(self) -> str:
        """See Part."""
        streams = STREAMS.of(self._coordinator.state) if self._coordinator is not None else {}
        for key, running in self._running.items():
            feed = running.feed
            if key in streams and (feed.is_sending or streams[key].progress != feed.confirmed):
                self.wake()
                return f"the audit stream {called(key)}"
        return ""

    async def drain(self) -> None:
        """See Part."""
        if self._coordinator is not None and self._coordinator.is_leading:
            with contextlib.suppress(TimeoutError, ThaiyyalError):
                async with asyncio.timeout(DRAIN_S):
                    await self._commit(self._coordinator)

    # ---- to people --------------------------------------------------------------------------------------------

    async def views(self, wanted: Callable[[StreamKey], bool]) -> list[StreamView]:
        """The cluster's first, then by tenant; by name."""
        await self._find_ages(wanted)
        return self._views(wanted)

    def figures(self) -> dict[str, Any]:
        """See Part."""
        if self._source is None:
            return {}
        views = {called((view.owner, view.name)): view for view in self._views(lambda key: True)}
        return {
            "down": {name: view.state == "down" for name, view in views.items()},
            "paused": {name: view.state == "paused" for name, view in views.items()},
            **{
                figure: {name: getattr(view, figure) for name, view in views.items()}
                for figure in ("behind", "behind_s", "refused_total", "gone_total")
            },
        }

    async def _find_ages(self, wanted: Callable[[StreamKey], bool] = lambda key: True) -> None:
        source = self._source
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(AGES_S):
                for key, running in list(self._running.items()):
                    place = running.feed.sent.whole_up_to
                    if source and wanted(key) and running.oldest[0] != place < source.head_number:
                        # a damaged record or store: the feed tells of it, and it must not end the node
                        with contextlib.suppress(Exception):
                            at = await source.time_behind(place)
                            running.oldest = (-1, 0.0) if at is None else (place, at)

    def _views(self, wanted: Callable[[StreamKey], bool]) -> list[StreamView]:
        leader = self._coordinator
        assert leader is not None
        streams = STREAMS.of(leader.state)
        return [self._view(leader, key, streams[key]) for key in sorted(streams) if wanted(key)]

    def _view(self, leader: Coordinator, key: StreamKey, stream: Stream) -> StreamView:
        running = self._running.get(key)
        running = running if running is not None and running.stream.run == stream.run else None
        sent, confirmed = (running.feed.sent, running.feed.confirmed) if running else (stream.progress,) * 2
        state, problem, since = _state_of(stream, running.feed if running and running.is_of(stream) else None)
        behind, (place, oldest_at) = (
            sent.behind(leader.state.audit.number),
            running.oldest if running else (-1, 0),
        )
        is_aged = oldest_at and behind and (place == sent.whole_up_to or behind > self._pace.in_order_max)
        return StreamView(
            owner=key[0],
            name=key[1],
            spec=stream.spec,
            changed_at=stream.changed_at,
            state=state,
            problem=problem,
            since=since,
            behind=behind,
            behind_s=max(0.0, leader.cluster_clock.now() - oldest_at) if is_aged else 0.0,
            first=sent.began + 1,
            up_to=sent.up_to,
            confirmed_up_to=confirmed.whole_up_to,
            sent=sent.sent,
            owed=sent.owed,
            refused=sent.refused,
            refused_total=sent.refused_total,
            gone=sent.gone,
            gone_total=sent.gone_total,
        )


def _state_of(stream: Stream, feed: Feed | None) -> tuple[State, str, float]:
    """With its problem, and since when it fails."""
    if stream.is_paused:
        return "paused", "", 0.0
    if feed is not None and feed.has_worked:
        return "up", feed.backlog_problem, 0.0
    problem = "" if feed is None else feed.problem
    if stream.down_since and (problem or stream.changed_at < stream.down_since):
        return "down", problem or stream.problem, stream.down_since
    return (
        ("retrying", problem, feed.failing_since) if feed is not None and problem else ("starting", "", 0.0)
    )


def _stop(running: _Running) -> None:
    if running.feeding is not None:
        running.feeding.cancel()
