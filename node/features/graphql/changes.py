"""Serves the `changes` subscriptions of this node.

Subscribers with equivalent documents form a *group*, which runs one *round* at a time. A round builds one message for
all waiting members that have the same position and permissions. All messages of a round end at the same log entry, so
members that started at different cursors share the next message. A member that is still busy with a message skips the
round and gets a larger message later, so nothing is queued.

A member advances only when its message was built completely. If the resolver or the leader fails, the next round builds
the message again. If retries do not help, the message reports `missed`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Hashable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.api.call import Call
from node.api.server import ApiServer
from node.authorization.caller import acting_as
from node.authorization.permissions import Permission, permits
from node.cluster.payloads.masking import recorded_reads
from node.coordinator.leader.security.authorization_context import caller_cache_key
from node.errors import Forbidden, ThaiyyalError, Unavailable
from node.features.graphql.api_bridge import GraphqlApiBridge, get_changes_cursor
from node.features.graphql.background import GraphqlResolverService
from node.features.graphql.batch_size import AdaptiveBatchSize
from node.features.graphql.change_tracker import NOTHING_RUNS, POLL_INTERVAL_S, ChangeTracker, RunningSet
from node.features.graphql.cursors import cursor_of, log_name
from node.features.graphql.queries import (
    DEAD_LETTERS,
    EXECUTIONS,
    WORKFLOWS,
    ChangedIds,
    ListChanges,
    PollChanges,
    RunningFingerprint,
)
from node.features.graphql.resolver.messages import ChangeBatch, GraphqlJob, JobDone, SubscriptionSpec
from node.features.graphql.responses import SubscriptionMessage, encode_response

log = logging.getLogger(__name__)

rounds_max: Final = 16
"""The maximum number of messages that a node builds concurrently. Others wait."""
TICK_S: Final = 1.0
"""The interval at which an idle subscription yields None, so that its transport can check the login again."""
CURSOR_REFRESH_BEATS: Final = 10
"""The number of beats after which a newer cursor is sent even without changes. An old cursor may expire."""
TRIES_MAX: Final = 4
"""The number of attempts to build one message. The delay grows by a second each time."""
LEADER_UNREACHABLE_S_MAX: Final = 5.0
"""The time without leader contact after which subscribers are disconnected, so that they try another node."""
_OVERSIZE_STATUSES: Final = frozenset({413, 504})  # a smaller message may succeed
_TRANSIENT_STATUSES: Final = frozenset({429, 500, 503, 507})
# These errors name the caller, and are audited for that caller.
_CALLER_SPECIFIC_STATUSES: Final = frozenset({401, 403})
_KINDS: Final = {
    "executions": EXECUTIONS,
    "deadLetters": DEAD_LETTERS,
    "deadLettersGone": DEAD_LETTERS,
    "workflows": WORKFLOWS,
    "workflowsGone": WORKFLOWS,
}
_POLLED_FIELDS: Final = frozenset({"queues", "members"})
_GROUPS_SLICE: Final = 100  # checked per turn of the event loop
# Members woken per turn of the event loop. Each writes to its socket, and their work overlaps.
_MEMBERS_SLICE: Final = 4


class _Position(NamedTuple):
    """The state that determines a member's next message.

    `entry` is None if the member's cursor is not from this log. `running` is None if the executions running at its
    first round should not be reported. `beat` is when the polled fields were last read, or -1 before the first message.
    """

    entry: int | None
    running: RunningSet | None
    seen: tuple[tuple[str, bytes], ...] = ()
    beat: int = -1


@dataclass(slots=True, eq=False)
class _Member:
    call: Call
    job: GraphqlJob
    position: _Position
    waiter: asyncio.Future[SubscriptionMessage | ThaiyyalError] | None = None
    last_sent: tuple[int | None, int] = (None, 0)
    """The log index and the beat of the member's last message."""
    failures: int = 0
    batch_size: AdaptiveBatchSize = field(default_factory=AdaptiveBatchSize)
    not_before: int = 0  # a beat number

    def deliver(self, found: SubscriptionMessage | ThaiyyalError) -> None:
        if self.waiter is not None:
            self.waiter.set_result(found)
            self.waiter = None


@dataclass(slots=True, eq=False)
class _Group:
    tenant: str
    subscribed: SubscriptionSpec
    members: dict[_Member, None] = field(default_factory=dict)
    has_round: bool = False
    kinds: tuple[str, ...] = field(init=False)
    workflow: str | None = field(init=False)

    def __post_init__(self) -> None:
        self.kinds = tuple(sorted({_KINDS[name] for name in self.subscribed.selected if name in _KINDS}))
        self.workflow = self.subscribed.arguments.get("workflow")


@dataclass(slots=True)
class _PendingMessage:
    """A message that may need to be sent. `after` is its members' new position, if all changes fit in it."""

    members: list[_Member]
    before: _Position
    after: _Position
    reads_log: bool
    moved: list[RunningFingerprint]
    polled_fields: list[str]
    must_send: bool  # even if nothing has changed


class ChangeSubscriptions:
    """Tracks the subscriber groups of one API server."""

    def __init__(self) -> None:
        self._groups: dict[tuple[str, bytes], _Group] = {}
        self._tracker: ChangeTracker | None = None
        self._rounds = asyncio.Semaphore(rounds_max)

    async def follow(
        self,
        call: Call,
        job: GraphqlJob,
        subscribed: SubscriptionSpec,
        index: int | None,
        *,
        is_resumed: bool,
    ) -> AsyncGenerator[SubscriptionMessage | None]:
        """Yield messages for the changes after the log entry `index`, indefinitely.

        `is_resumed` means that the subscriber has earlier state, and it is unknown which executions were running in it.
        Raises `ThaiyyalError` if the subscriber should resume later or on another node.
        """
        key = call.caller.tenant, subscribed.key
        group = self._groups.get(key) or self._groups.setdefault(key, _Group(key[0], subscribed))
        member = _Member(call, job, _Position(index, NOTHING_RUNS if is_resumed else None))
        group.members[member] = None
        if self._tracker is None:
            self._tracker = ChangeTracker()
            call.server.run(self._run(call.server, self._tracker), name="graphql.changes")
        loop = asyncio.get_running_loop()
        try:
            while True:
                waiter = member.waiter = loop.create_future()
                while not (await asyncio.wait([waiter], timeout=TICK_S))[0]:
                    yield None
                if isinstance(found := waiter.result(), ThaiyyalError):
                    raise found
                yield found
        finally:
            member.waiter = None
            del group.members[member]
            if not group.members:
                del self._groups[key]

    async def _run(self, server: ApiServer, tracker: ChangeTracker) -> None:
        """Poll the leader and run rounds, until no group is left or the server stops."""
        rounds: set[asyncio.Task[None]] = set()
        stopping = asyncio.create_task(server.stopping.wait(), name="graphql.stopping")
        polling = asyncio.create_task(self._poll_leader(server, tracker, rounds), name="graphql.look")
        try:
            await asyncio.wait([stopping, polling], return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in (stopping, polling, *rounds):
                task.cancel()
            await asyncio.wait([stopping, polling, *rounds])

    async def _poll_leader(
        self, server: ApiServer, tracker: ChangeTracker, rounds: set[asyncio.Task[None]]
    ) -> None:
        loop = asyncio.get_running_loop()
        heard_at = loop.time()
        while self._groups:
            started_at = loop.time()
            wants_running = any("status" in group.subscribed.selected for group in self._groups.values())
            try:
                tracker.update(
                    await server.node.call_leader(
                        PollChanges(tracker.log_index, wants_running and tracker.next_poll_starts_beat)
                    )
                )
                heard_at = loop.time()
            except ThaiyyalError as error:
                if loop.time() - heard_at > LEADER_UNREACHABLE_S_MAX:
                    self._disconnect_all(Unavailable(f"this node cannot track changes: {error.message}"))
            else:
                for number, group in enumerate(list(self._groups.values()), start=1):
                    if not group.has_round and (pending := _pending_messages(group, tracker)):
                        group.has_round = True
                        rounds.add(
                            task := asyncio.create_task(
                                self._round(group, pending, tracker), name="graphql.round"
                            )
                        )
                        task.add_done_callback(rounds.discard)
                    if number % _GROUPS_SLICE == 0:
                        await asyncio.sleep(0)
            await asyncio.sleep(max(started_at + POLL_INTERVAL_S - loop.time(), POLL_INTERVAL_S / 10))
        self._tracker = None

    def _disconnect_all(self, error: ThaiyyalError) -> None:
        for group in self._groups.values():
            for member in group.members:
                member.deliver(error)

    async def _round(self, group: _Group, pending: list[_PendingMessage], tracker: ChangeTracker) -> None:
        async def send(each: _PendingMessage) -> None:
            while each.members:
                async with self._rounds:
                    await _send_message(group, each, tracker.beat)

        try:
            await asyncio.gather(*map(send, pending))
        finally:
            group.has_round = False


def _pending_messages(group: _Group, tracker: ChangeTracker) -> list[_PendingMessage]:
    """Return the messages that the group may need. Members that certainly have no changes advance immediately."""
    assert tracker.log_index is not None, "the leader has answered"
    cohorts: dict[_Position, list[_Member]] = {}
    for member in group.members:
        if (
            member.waiter is not None
            and member.not_before <= tracker.beat
            and (member.position.entry or 0) <= tracker.log_index
        ):
            cohorts.setdefault(member.position, []).append(member)
    found, selected = [], group.subscribed.selected
    for before, members in cohorts.items():
        is_new_beat, moved = before.beat != tracker.beat, []
        if "status" in selected and before.running is not None:
            moved = tracker.running_changes(before.running, group.tenant, group.workflow)
        polled_fields = sorted(
            name for name in _POLLED_FIELDS & selected if is_new_beat and (name, b"") not in before.seen
        )
        after = _Position(tracker.log_index, tracker.running, before.seen, tracker.beat)
        must_send = before.beat < 0 or any(
            each.last_sent[0] != tracker.log_index
            and tracker.beat - each.last_sent[1] >= CURSOR_REFRESH_BEATS
            for each in members
        )
        reads_log = before.entry is not None and tracker.may_have_changed(
            before.entry, group.kinds, group.tenant, group.workflow
        )
        if not (reads_log or moved or polled_fields or must_send):
            for member in members:
                member.position = after
            continue
        equals: dict[Hashable, list[_Member]] = {}
        for member in members:
            equals.setdefault(_authorization_key(member.call), []).append(member)
        found += [
            _PendingMessage(each, before, after, reads_log, moved, polled_fields, must_send)
            for each in equals.values()
        ]
    return found


def _authorization_key(call: Call) -> Hashable:
    """Return a key that is equal for callers who get identical responses.

    The key is specific to the caller if policies may apply to them, or if classified values are decrypted for them and
    that access is recorded.
    """
    caller, policies = call.caller, call.node.policies
    has_policies = policies is not None and policies.are_given(caller) is not False
    if has_policies or (not caller.wants_masks and permits(caller, Permission.DATA_READ)):
        return *caller_cache_key(caller), caller.reason, caller.wants_masks
    return caller.role, caller.everywhere, caller.wants_masks


async def _send_message(group: _Group, pending: _PendingMessage, beat: int) -> None:
    """Build the first member's message, and deliver it to all who can share it. The others stay in `pending`."""
    first = pending.members[0]
    members, pending.members = pending.members, []
    failures = max(each.failures for each in members)
    batch_size = min(each.batch_size for each in members)
    bridge = GraphqlApiBridge(first.call)
    recorded_reads.set(set())
    try:
        done, after = await _build_message(
            group, pending, first, bridge, batch_size, is_last=failures + 1 >= TRIES_MAX
        )
    except Forbidden as error:
        first.deliver(error)
        pending.members = members[1:]
        return
    except ThaiyyalError as error:
        _schedule_retry(members, beat, error)
        return
    except Exception:  # last-resort handler for the task
        log.exception("a message failed with an internal error", extra={"event": "graphql.fault"})
        _schedule_retry(members, beat, Unavailable("the node met an unexpected error and logged it"))
        return
    if done is not None and failures + 1 < TRIES_MAX:
        is_too_much = done.results[0].data == b"null" or bool(bridge.statuses & _OVERSIZE_STATUSES)
        # Retry a failed field once, in case the leader changed. After that, the message includes the error.
        if is_too_much or done.is_partial or (bridge.statuses & _TRANSIENT_STATUSES and not failures):
            for member in members:
                member.batch_size = batch_size.reduced(failures) if is_too_much else batch_size
            _schedule_retry(members, beat, None)
            return
    if bridge.statuses & _CALLER_SPECIFIC_STATUSES:
        own = first.call.caller.subject
        pending.members = [each for each in members if each.call.caller.subject != own]
        members = [each for each in members if each.call.caller.subject == own]
    message = None
    if done is not None and (done.has_news or pending.must_send):
        cursor = _cursor(first.call, after)
        message = SubscriptionMessage(encode_response(done.results[0], cursor), cursor)
    for number, member in enumerate(members, start=1):
        member.position, member.failures = after, 0
        member.batch_size = AdaptiveBatchSize() if after.entry == pending.after.entry else batch_size.grown()
        if message is not None:
            member.last_sent = after.entry, beat
            member.deliver(message)
            if number % _MEMBERS_SLICE == 0:
                await asyncio.sleep(0)


def _schedule_retry(members: list[_Member], beat: int, error: ThaiyyalError | None) -> None:
    for member in members:
        member.failures += 1
        member.not_before = beat + member.failures
        if error is not None and member.failures >= TRIES_MAX:
            member.deliver(error)


async def _build_message(
    group: _Group,
    pending: _PendingMessage,
    member: _Member,
    bridge: GraphqlApiBridge,
    batch_size: AdaptiveBatchSize,
    *,
    is_last: bool,
) -> tuple[JobDone | None, _Position]:
    """Return the message, or None if there is nothing to send, and the position where it ends.

    On the last attempt, a message that cannot be built reports `missed`. Raises `ThaiyyalError`.
    """
    call, before, after = member.call, pending.before, pending.after
    assert after.entry is not None
    limit = batch_size.of(group.subscribed.things_max)
    if len(pending.moved) > limit and before.running is not None:
        after = after._replace(running=before.running.symmetric_difference(pending.moved[:limit]))
    changed = ChangedIds(after.entry or 0, is_missed=before.entry is None)
    if before.entry is not None and (pending.reads_log or pending.moved):
        since = before.entry if pending.reads_log else changed.up_to
        also = [(id, workflow) for id, _, workflow, _ in pending.moved[:limit]]
        with acting_as(call.caller):
            caller = await call.server.guard.authorize(
                replace(call.caller, permission=""), get_changes_cursor, {}
            )
        with acting_as(caller):
            changed = await call.call_leader(
                ListChanges(since, changed.up_to, group.kinds, group.workflow, limit, also)
            )
    after = after._replace(entry=changed.up_to)
    changed_ids = (
        changed.executions,
        changed.dead_letters,
        changed.dead_letters_gone,
        changed.workflows,
        changed.workflows_gone,
    )
    if not (any(changed_ids) or changed.is_missed or pending.polled_fields or pending.must_send):
        return None, after
    call.node.service(GraphqlResolverService).counts["missed_total"] += changed.is_missed
    news = ChangeBatch(
        _cursor(call, after), changed.is_missed, *changed_ids, pending.polled_fields, dict(before.seen)
    )
    done = await bridge.resolve(replace(member.job, news=news))
    assert isinstance(done, JobDone), "it has news"
    if done.results[0].data == b"null" and is_last:
        why = done.results[0].errors
        done = await bridge.resolve(replace(member.job, news=ChangeBatch(news.cursor, True, seen=news.seen)))
        assert isinstance(done, JobDone), "it has news"
        done = replace(done, results=[replace(done.results[0], errors=why)])
    return done, after._replace(seen=tuple(sorted(done.seen.items())))


def _cursor(call: Call, position: _Position) -> str:
    return cursor_of(
        log_name(call.node.service(GraphqlResolverService).cluster_id, call.caller.epoch), position.entry or 0
    )
