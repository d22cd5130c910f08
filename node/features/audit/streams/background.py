"""Runs a feed for each stream on the leader, and replicates the progress and health of the streams.

It polls on the node's shared tick and proposes only changes, so idle streams cause no extra wakeups.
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

from node.authorization.caller import NODE_SUBJECT, Caller
from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.coordinator import Coordinator
from node.errors import ThaiyyalError, Unavailable
from node.features.audit.moves.state import AUDIT_BLOCKS
from node.features.audit.streams.destinations import (
    checked_url_settings,
    describe_url_refusal,
    parse_destination,
)
from node.features.audit.streams.egress_policy import StreamEgressPolicy
from node.features.audit.streams.feed import AuditStreamFeed, StreamTiming
from node.features.audit.streams.formatter import AuditStreamFormatter
from node.features.audit.streams.http_sink import HttpSink, RequestSizer
from node.features.audit.streams.moved_source import MovedRecordSource
from node.features.audit.streams.secrets import StreamSecrets
from node.features.audit.streams.sink import AuditSink, SinkConfig, SinkUnavailable
from node.features.audit.streams.source import AuditStreamSource
from node.features.audit.streams.state import (
    STREAMS,
    AdvanceMovedStream,
    AuditStream,
    AuditStreamSpec,
    RecordStreamHealth,
    RecordStreamProgress,
    StreamKey,
    stream_label,
)
from node.features.audit.streams.syslog import SyslogSink
from node.features.audit.streams.views import StreamState, StreamView
from node.language.steps.base import Settings
from node.language.steps.url_rules import UrlRefused
from node.system.beat import until_beat
from node.worker.connections import resolver
from node.worker.settings import WorkerSettings

log = logging.getLogger(__name__)

DRAIN_S: Final = 0.5
LAG_READ_TIMEOUT_S: Final = 2.0
"""The timeout for reading the age of pending records. An archive read may take longer, and is retried later."""

SecretLookup = Callable[[str, list[str]], dict[str, str]]
"""The signature of `VaultManager.secrets`."""

_managers: Final[WeakValueDictionary[int, AuditStreamManager]] = WeakValueDictionary()


def get_stream_manager(leader: Coordinator) -> AuditStreamManager:
    """Return the leader's stream manager, for queries, which receive only the coordinator. Raises `Unavailable`."""
    found = _managers.get(id(leader))
    if found is None:
        raise Unavailable("the leader is starting or stopping; try again")
    return found


@dataclass(slots=True)
class _RunningFeed:
    stream: AuditStream  # The row when the feed was created.
    source: AuditStreamSource
    feed: AuditStreamFeed
    task: asyncio.Task[None] | None  # None while the stream is paused.
    oldest: tuple[int, float] = (-1, 0.0)  # A position, and the time of the next record.

    def matches(self, stream: AuditStream) -> bool:
        old = self.stream
        is_same = (old.run, old.revision, old.is_paused) == (stream.run, stream.revision, stream.is_paused)
        return is_same and old.spec == stream.spec  # A copy may have skipped a deletion.


class AuditStreamManager(BackgroundService):
    """Starts, stops and monitors the stream feeds of one node."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service for a node."""
        return cls(node.coordinator, node.audit_id, node.worker, StreamSecrets(node), lambda: node.watch.term)

    def __init__(
        self,
        coordinator: Coordinator | None,
        cluster_id: str,
        worker: WorkerSettings,
        secrets: SecretLookup,
        term: Callable[[], int],
        timing: StreamTiming | None = None,
    ) -> None:
        self._coordinator = coordinator
        self._cluster_id = cluster_id
        self._worker = worker
        self._secrets = secrets
        self._term = term
        self._timing = timing or StreamTiming()
        self._running: dict[StreamKey, _RunningFeed] = {}
        self._source: AuditStreamSource | None = None
        self._wake = asyncio.Event()
        if coordinator is not None:
            _managers[id(coordinator)] = self

    def wake(self) -> None:
        """Signal that a stream has changed."""
        self._wake.set()

    async def run(self) -> None:
        """Run the feeds whenever this node is the leader."""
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
            await until_beat(self._timing.poll_s)
        await super().run()

    async def _lead(self, leader: Coordinator, group: asyncio.TaskGroup) -> None:
        """Manage the feeds for one Raft term."""
        term, time = self._term(), asyncio.get_running_loop().time
        self._source = source = AuditStreamSource(leader)
        commit_due = time() + self._timing.commit_s
        while leader.is_leading and term == self._term():
            self._wake.clear()
            self._reconcile_feeds(leader, source, group)
            with contextlib.suppress(ThaiyyalError):  # The next poll, or the next leader, retries.
                await self._record_health_changes(leader)
                await self._advance_moved(leader)
                if self._running and (time() >= commit_due or leader.leader.placement.blocks_writes()):
                    commit_due = time() + self._timing.commit_s
                    await self._commit_progress(leader)
                    await self._refresh_lag()
            await until_beat(self._timing.poll_s, unless=self._wake)

    def _reconcile_feeds(
        self, leader: Coordinator, source: AuditStreamSource, group: asyncio.TaskGroup
    ) -> None:
        streams = {key: row for key, row in STREAMS.of(leader.state).items() if leader.serves(key[0])}
        for key in self._running.keys() - streams.keys():
            _stop(self._running.pop(key))
        for key, stream in streams.items():
            old, progress = self._running.get(key), stream.progress
            if old is not None:
                if old.matches(stream):
                    continue
                _stop(old)
                progress = old.feed.confirmed if old.stream.run == stream.run else progress
            own_source, chain = source, self._cluster_id
            if stream.moves:
                blocks = AUDIT_BLOCKS.of(leader.state).of_tenant(key[0], stream.moves[0].epoch)
                if not blocks or not blocks[-1].is_final:  # The earlier partition is still sending them.
                    self._running.pop(key, None)
                    continue
                own_source, chain = MovedRecordSource(leader, key[0], blocks), blocks[-1].chain
            feed = AuditStreamFeed(
                stream_label(key),
                progress,
                source=own_source,
                formatter=AuditStreamFormatter(stream.spec, stream_label(key), chain),
                open_sink=self._sink_factory(stream.spec, chain),
                backlog_per_s=stream.spec.backlog_per_s,
                timing=self._timing,
                is_suspended=lambda: leader.leader.placement.blocks_writes(),
            )
            task = None if stream.is_paused else group.create_task(feed.run(), name="audit stream")
            self._running[key] = _RunningFeed(stream, own_source, feed, task)

    # ---- connections to receivers --------------------------------------------------------------------------

    def url_settings(self, spec: AuditStreamSpec) -> Settings:
        """Return the settings that restrict the stream's destination. Raises `SinkUnavailable`."""
        try:
            return checked_url_settings(spec, self._worker.language)
        except UrlRefused as error:
            raise SinkUnavailable(describe_url_refusal(error)) from None

    def egress_policy(self, spec: AuditStreamSpec) -> StreamEgressPolicy:
        """Return the stream's egress policy. Streams that the operator created are exempt."""
        assert self._coordinator is not None
        texts = () if spec.by_operator else self._coordinator.state.rights.texts_for(spec.secrets_of)
        return StreamEgressPolicy(texts, spec.secrets_of, parse_destination(spec.to))

    async def _admit(self, spec: AuditStreamSpec, is_by_proxy: bool) -> list[str] | None:
        """Resolve and check the destination's IP addresses. Implements `SinkConfig.admit`."""
        policy, address = self.egress_policy(spec), parse_destination(spec.to)
        if not policy.is_enforced:
            return None
        policy.check_hostname()
        find = resolver.addresses_behind_proxy if is_by_proxy else resolver.addresses_of
        found = await find(address.host, address.port, resolver.lookup_addresses)
        policy.check_addresses(found)
        resolver.check_addresses(address.host, found, self.url_settings(spec))
        return found

    def secret(self, spec: AuditStreamSpec, name: str) -> str:
        """Return a secret's value, or "" if `name` is empty. Raises `SinkUnavailable`."""
        try:
            found = self._secrets(spec.secrets_of, [name]).get(name) if name else ""
        except ThaiyyalError as error:
            raise SinkUnavailable(error.message) from None
        if found is None:
            text = f"tenant {spec.secrets_of} has no stored secret {name} (linked secrets are not supported)"
            raise SinkUnavailable(f"{text}: thaiyyal-node secrets set {name}")
        return found

    def _sink_factory(self, spec: AuditStreamSpec, chain: str) -> Callable[[], AuditSink]:
        sizer = RequestSizer()

        def open_sink() -> AuditSink:
            config = SinkConfig(
                spec=spec,
                address=parse_destination(spec.to),
                url_settings=self.url_settings(spec),
                proxies=self._worker.proxies,
                cluster_id=chain,
                secret=lambda name: self.secret(spec, name),
                admit=partial(self._admit, spec),
                response_timeout_s=self._timing.answer_s,
            )
            return SyslogSink(config) if config.address.protocol == "syslog" else HttpSink(config, sizer)

        return open_sink

    # ---- replication ---------------------------------------------------------------------------------------

    async def _record_health_changes(self, leader: Coordinator) -> None:
        for key, running in list(self._running.items()):
            stream, feed = STREAMS.of(leader.state).get(key), running.feed
            if stream is None or not running.matches(stream):
                continue
            since, caller = feed.failing_since, Caller(NODE_SUBJECT, key[0], "", "")
            if stream.down_since and feed.has_succeeded:
                await leader.commands.propose(RecordStreamHealth(*key, 0.0), caller=caller)
                log.info(
                    "an audit stream has recovered",
                    extra={"event": "audit.stream_up", "stream": stream_label(key)},
                )
            elif (
                not stream.down_since and 0 < since <= leader.cluster_clock.now() - self._timing.down_after_s
            ):
                fields = {"event": "audit.stream_down", "stream": stream_label(key), "error": feed.problem}
                await leader.commands.propose(RecordStreamHealth(*key, since, feed.problem), caller=caller)
                log.warning("an audit stream is down; will retry", extra=fields)

    async def _advance_moved(self, leader: Coordinator) -> None:
        for key, running in list(self._running.items()):
            if running.stream.moves and not running.feed.confirmed.lag(running.source.head_number):
                await leader.commands.propose(AdvanceMovedStream(*key, running.stream.run))
                self.wake()

    async def _commit_progress(self, leader: Coordinator) -> None:
        streams = STREAMS.of(leader.state)
        moves = [
            RecordStreamProgress(*key, running.stream.run, running.feed.confirmed)
            for key, running in self._running.items()
            if key in streams and streams[key].progress != running.feed.confirmed
        ]
        for outcome in await asyncio.gather(*map(leader.commands.propose, moves), return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome

    def unrecorded_sends(self) -> str:
        """Describe a stream that is sending or has unreplicated progress, or return "" if there is none."""
        streams = STREAMS.of(self._coordinator.state) if self._coordinator is not None else {}
        for key, running in self._running.items():
            feed = running.feed
            if key in streams and (feed.is_sending or streams[key].progress != feed.confirmed):
                self.wake()
                return f"the audit stream {stream_label(key)}"
        return ""

    async def drain(self) -> None:
        """Try to replicate the latest progress before shutdown."""
        if self._coordinator is not None and self._coordinator.is_leading:
            with contextlib.suppress(TimeoutError, ThaiyyalError):
                async with asyncio.timeout(DRAIN_S):
                    await self._commit_progress(self._coordinator)

    # ---- status --------------------------------------------------------------------------------------------

    async def views(self, include: Callable[[StreamKey], bool]) -> list[StreamView]:
        """Return the status of the selected streams: the cluster's first, then by tenant and name."""
        await self._refresh_lag(include)
        return self._views(include)

    def figures(self) -> dict[str, Any]:
        """Return the values of the stream metrics."""
        if self._source is None:
            return {}
        views = {stream_label((view.owner, view.name)): view for view in self._views(lambda key: True)}
        return {
            "down": {name: view.state == "down" for name, view in views.items()},
            "paused": {name: view.state == "paused" for name, view in views.items()},
            **{
                figure: {name: getattr(view, figure) for name, view in views.items()}
                for figure in ("behind", "behind_s", "refused_total", "gone_total")
            },
        }

    async def _refresh_lag(self, include: Callable[[StreamKey], bool] = lambda key: True) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LAG_READ_TIMEOUT_S):
                for key, running in list(self._running.items()):
                    source, position = running.source, running.feed.sent.complete_up_to
                    if include(key) and running.oldest[0] != position < source.head_number:
                        # A corrupt record or store must not stop the node. The feed reports it.
                        with contextlib.suppress(Exception):
                            at = await source.time_after(position)
                            running.oldest = (-1, 0.0) if at is None else (position, at)

    def _views(self, include: Callable[[StreamKey], bool]) -> list[StreamView]:
        leader = self._coordinator
        assert leader is not None
        streams = STREAMS.of(leader.state)
        return [self._view(leader, key, streams[key]) for key in sorted(streams) if include(key)]

    def _view(self, leader: Coordinator, key: StreamKey, stream: AuditStream) -> StreamView:
        running = self._running.get(key)
        running = running if running is not None and running.stream.run == stream.run else None
        sent, confirmed = (running.feed.sent, running.feed.confirmed) if running else (stream.progress,) * 2
        state, problem, since = _state_of(
            stream, running.feed if running and running.matches(stream) else None
        )
        head = leader.state.audit.number
        unsent = sent.lag(running.source.head_number if running else 0 if stream.moves else head)
        behind, (position, oldest_at) = (
            unsent + (stream.moves[-1].then.lag(head) if stream.moves else 0),
            running.oldest if running else (-1, 0),
        )
        is_aged = (
            oldest_at and behind and (position == sent.complete_up_to or behind > self._timing.in_order_max)
        )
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
            confirmed_up_to=confirmed.complete_up_to,
            sent=sent.sent,
            owed=sent.owed,
            refused=sent.refused,
            refused_total=sent.refused_total,
            gone=sent.gone,
            gone_total=sent.gone_total,
        )


def _state_of(stream: AuditStream, feed: AuditStreamFeed | None) -> tuple[StreamState, str, float]:
    """Return the stream's state, its error, and the time at which it started failing."""
    if stream.is_paused:
        return "paused", "", 0.0
    if feed is not None and feed.has_succeeded:
        return "up", feed.backlog_problem, 0.0
    problem = "" if feed is None else feed.problem
    if stream.down_since and (problem or stream.changed_at < stream.down_since):
        return "down", problem or stream.problem, stream.down_since
    return (
        ("retrying", problem, feed.failing_since) if feed is not None and problem else ("starting", "", 0.0)
    )


def _stop(running: _RunningFeed) -> None:
    if running.task is not None:
        running.task.cancel()
