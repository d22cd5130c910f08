"""Who follows `changes` at this node.

Subscribers whose documents ask for the same are a *group*. A group has one *round* at a time: for those of its members
that wait for a message, and stand at the same place with the same rights, one message is made. All messages of a round
end at the same entry, so those who began at different cursors share the next one. Who is still busy with a message is
left out of a round, and has more in a later one: nothing is queued.

A member moves on only with a message that was made whole. So whatever fails, the process or the leader, the next round
makes it again; and where that does not help, the message says `missed`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Hashable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.api.server import ApiServer, Call
from node.caller import acting_as
from node.cluster.payloads.masking import on_record
from node.coordinator.leader.sight import who_is
from node.errors import Forbidden, ThaiyyalError, Unavailable
from node.features.graphql.answers import Message, body_of
from node.features.graphql.background import Resolvers
from node.features.graphql.cursors import cursor_of
from node.features.graphql.portion import Portion
from node.features.graphql.questions import (
    EXECUTIONS,
    LETTERS,
    WORKFLOWS,
    Changed,
    ListChanges,
    LookAround,
    Running,
)
from node.features.graphql.watch import LOOK_S, NOTHING_RUNS, RunningSet, Watch
from node.features.graphql.way_back import WayBack, where_changes_are
from node.graphql.messages import Done, Job, News, Subscribed
from node.rights.permissions import Permission, permits

log = logging.getLogger(__name__)

rounds_max: Final = 16
"""Messages that are made at once at a node; others wait."""
TICK_S: Final = 1.0
"""So often a subscription without a message gives None: its transport looks after the login then."""
KEEP_UP_BEATS: Final = 10
"""A cursor that has moved is told after so long, also without news: an old one may be out of reach when it is
needed."""
TRIES_MAX: Final = 4
"""For one message, a second further apart each time."""
UNHEARD_S_MAX: Final = 5.0
"""Without the leader; then subscribers are sent away, to a node that may have one."""
_TOO_MUCH: Final = frozenset({413, 504})  # with less in it a message may be whole
_PASSING: Final = frozenset({429, 500, 503, 507})
_PERSONAL: Final = frozenset({401, 403})  # these errors name the caller, and are in the audit log for them
_KINDS: Final = {
    "executions": EXECUTIONS,
    "deadLetters": LETTERS,
    "deadLettersGone": LETTERS,
    "workflows": WORKFLOWS,
    "workflowsGone": WORKFLOWS,
}
_LOOKED_AT: Final = frozenset({"queues", "members"})
_GROUPS_SLICE: Final = 100  # looked at in one turn of the loop
_MEMBERS_SLICE: Final = 4  # woken in one turn: each writes to its socket, and their ways overlap


class _Place(NamedTuple):
    """All that the next message of a member depends on. `entry` None: its cursor is none of this log. `running` None:
    what runs at its first round is no news. `beat`: of the last look at what the log does not have; -1: it has had no
    message yet."""

    entry: int | None
    running: RunningSet | None
    seen: tuple[tuple[str, bytes], ...] = ()
    beat: int = -1


@dataclass(slots=True, eq=False)
class _Member:
    call: Call
    job: Job
    place: _Place
    waits: asyncio.Future[Message | ThaiyyalError] | None = None
    told: tuple[int | None, int] = (None, 0)
    """Index and beat of its last message."""
    failures: int = 0
    portion: Portion = field(default_factory=Portion)
    not_before: int = 0  # beat

    def give(self, found: Message | ThaiyyalError) -> None:
        if self.waits is not None:
            self.waits.set_result(found)
            self.waits = None


@dataclass(slots=True, eq=False)
class _Group:
    tenant: str
    subscribed: Subscribed
    members: dict[_Member, None] = field(default_factory=dict)
    has_round: bool = False
    kinds: tuple[str, ...] = field(init=False)
    workflow: str | None = field(init=False)

    def __post_init__(self) -> None:
        self.kinds = tuple(sorted({_KINDS[name] for name in self.subscribed.selected if name in _KINDS}))
        self.workflow = self.subscribed.arguments.get("workflow")


@dataclass(slots=True)
class _Due:
    """One message that may have to be sent, and where its members stand afterwards if it has everything."""

    members: list[_Member]
    before: _Place
    after: _Place
    asks_log: bool
    moved: list[Running]
    looks: list[str]
    is_owed: bool  # also without news


class Subscribers:
    """Owner of the groups of one server."""

    def __init__(self) -> None:
        self._groups: dict[tuple[str, bytes], _Group] = {}
        self._watch: Watch | None = None
        self._rounds = asyncio.Semaphore(rounds_max)

    async def follow(
        self, call: Call, job: Job, subscribed: Subscribed, index: int | None, *, is_resumed: bool
    ) -> AsyncGenerator[Message | None, None]:
        """Messages behind this entry, for ever. `is_resumed`: the subscriber has a picture already, of which nobody
        knows what ran in it. Raises ThaiyyalError where they are to go on elsewhere, or later."""
        key = call.caller.tenant, subscribed.key
        group = self._groups.get(key) or self._groups.setdefault(key, _Group(key[0], subscribed))
        member = _Member(call, job, _Place(index, NOTHING_RUNS if is_resumed else None))
        group.members[member] = None
        if self._watch is None:
            self._watch = Watch()
            call.server.run(self._run(call.server, self._watch), name="graphql.changes")
        loop = asyncio.get_running_loop()
        try:
            while True:
                waits = member.waits = loop.create_future()
                while not (await asyncio.wait([waits], timeout=TICK_S))[0]:
                    yield None
                if isinstance(found := waits.result(), ThaiyyalError):
                    raise found
                yield found
        finally:
            member.waits = None
            del group.members[member]
            if not group.members:
                del self._groups[key]

    async def _run(self, server: ApiServer, watch: Watch) -> None:
        """While there are groups."""
        rounds: set[asyncio.Task[None]] = set()
        stopping = asyncio.create_task(server.stopping.wait(), name="graphql.stopping")
        looking = asyncio.create_task(self._look(server, watch, rounds), name="graphql.look")
        try:
            await asyncio.wait([stopping, looking], return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in (stopping, looking, *rounds):
                task.cancel()
            await asyncio.wait([stopping, looking, *rounds])

    async def _look(self, server: ApiServer, watch: Watch, rounds: set[asyncio.Task[None]]) -> None:
        loop = asyncio.get_running_loop()
        heard_at = loop.time()
        while self._groups:
            began_at = loop.time()
            wants_running = any("status" in group.subscribed.selected for group in self._groups.values())
            try:
                watch.take(
                    await server.node.ask(LookAround(watch.place, wants_running and watch.begins_beat))
                )
                heard_at = loop.time()
            except ThaiyyalError as error:
                if loop.time() - heard_at > UNHEARD_S_MAX:
                    self._send_away(Unavailable(f"this node cannot tell what changes: {error.message}"))
            else:
                for number, group in enumerate(list(self._groups.values()), start=1):
                    if not group.has_round and (due := _due(group, watch)):
                        group.has_round = True
                        rounds.add(
                            task := asyncio.create_task(self._round(group, due, watch), name="graphql.round")
                        )
                        task.add_done_callback(rounds.discard)
                    if number % _GROUPS_SLICE == 0:
                        await asyncio.sleep(0)
            await asyncio.sleep(max(began_at + LOOK_S - loop.time(), LOOK_S / 10))
        self._watch = None

    def _send_away(self, error: ThaiyyalError) -> None:
        for group in self._groups.values():
            for member in group.members:
                member.give(error)

    async def _round(self, group: _Group, due: list[_Due], watch: Watch) -> None:
        async def tell(each: _Due) -> None:
            while each.members:
                async with self._rounds:
                    await _tell(group, each, watch.beat)

        try:
            await asyncio.gather(*map(tell, due))
        finally:
            group.has_round = False


def _due(group: _Group, watch: Watch) -> list[_Due]:
    """Members for whom there is certainly nothing move on at once."""
    assert watch.place is not None, "the leader has answered"
    cohorts: dict[_Place, list[_Member]] = {}
    for member in group.members:
        if (
            member.waits is not None
            and member.not_before <= watch.beat
            and (member.place.entry or 0) <= watch.place
        ):
            cohorts.setdefault(member.place, []).append(member)
    found, selected = [], group.subscribed.selected
    for before, members in cohorts.items():
        is_new_beat, moved = before.beat != watch.beat, []
        if "status" in selected and before.running is not None:
            moved = watch.moved(before.running, group.tenant, group.workflow)
        looks = sorted(
            name for name in _LOOKED_AT & selected if is_new_beat and (name, b"") not in before.seen
        )
        after = _Place(watch.place, watch.running, before.seen, watch.beat)
        is_owed = before.beat < 0 or any(
            each.told[0] != watch.place and watch.beat - each.told[1] >= KEEP_UP_BEATS for each in members
        )
        asks_log = before.entry is not None and watch.may_have_changed(
            before.entry, group.kinds, group.tenant, group.workflow
        )
        if not (asks_log or moved or looks or is_owed):
            for member in members:
                member.place = after
            continue
        equals: dict[Hashable, list[_Member]] = {}
        for member in members:
            equals.setdefault(_rights_of(member.call), []).append(member)
        found += [_Due(each, before, after, asks_log, moved, looks, is_owed) for each in equals.values()]
    return found


def _rights_of(call: Call) -> Hashable:
    """Equal for those who get the same answers. Where rules may speak of somebody, or marked values are opened for them
    and recorded as seen, that is nobody else."""
    caller, judging = call.caller, call.node.judging
    is_ruled = judging is not None and judging.are_given(caller) is not False
    if is_ruled or (not caller.wants_masks and permits(caller, Permission.DATA_READ)):
        return *who_is(caller), caller.reason, caller.wants_masks
    return caller.role, caller.everywhere, caller.wants_masks


async def _tell(group: _Group, due: _Due, beat: int) -> None:
    """Make the message for the first of the members, and give it to all that it is good for; `due` keeps the others."""
    first = due.members[0]
    members, due.members = due.members, []
    failures = max(each.failures for each in members)
    portion = min(each.portion for each in members)
    way = WayBack(first.call)
    on_record.set(set())
    try:
        done, after = await _make(group, due, first, way, portion, is_last=failures + 1 >= TRIES_MAX)
    except Forbidden as error:
        first.give(error)
        due.members = members[1:]
        return
    except ThaiyyalError as error:
        _try_again(members, beat, error)
        return
    except Exception:  # the edge of a task
        log.exception("a message failed by a fault of ours", extra={"event": "graphql.fault"})
        _try_again(members, beat, Unavailable("the node met an unexpected error and logged it"))
        return
    if done is not None and failures + 1 < TRIES_MAX:
        is_too_much = done.results[0].data == b"null" or bool(way.statuses & _TOO_MUCH)
        # A field that fails is tried once more, as for a change of leader; then the message has its error.
        if is_too_much or done.is_partial or (way.statuses & _PASSING and not failures):
            for member in members:
                member.portion = portion.cut(failures) if is_too_much else portion
            _try_again(members, beat, None)
            return
    if way.statuses & _PERSONAL:
        own = first.call.caller.subject
        due.members = [each for each in members if each.call.caller.subject != own]
        members = [each for each in members if each.call.caller.subject == own]
    message = None
    if done is not None and (done.has_news or due.is_owed):
        cursor = _cursor(first.call, after)
        message = Message(body_of(done.results[0], cursor), cursor)
    for number, member in enumerate(members, start=1):
        member.place, member.failures = after, 0
        member.portion = Portion() if after.entry == due.after.entry else portion.grown()
        if message is not None:
            member.told = after.entry, beat
            member.give(message)
            if number % _MEMBERS_SLICE == 0:
                await asyncio.sleep(0)


def _try_again(members: list[_Member], beat: int, error: ThaiyyalError | None) -> None:
    for member in members:
        member.failures += 1
        member.not_before = beat + member.failures
        if error is not None and member.failures >= TRIES_MAX:
            member.give(error)


async def _make(
    group: _Group, due: _Due, member: _Member, way: WayBack, portion: Portion, *, is_last: bool
) -> tuple[Done | None, _Place]:
    """The message, if there may be one, and where it ends. At the last try one that cannot be made says `missed`.
    Raises ThaiyyalError."""
    call, before, after = member.call, due.before, due.after
    assert after.entry is not None
    limit = portion.of(group.subscribed.things_max)
    if len(due.moved) > limit and before.running is not None:
        after = after._replace(running=before.running.symmetric_difference(due.moved[:limit]))
    changed = Changed(after.entry or 0, is_missed=before.entry is None)
    if before.entry is not None and (due.asks_log or due.moved):
        since = before.entry if due.asks_log else changed.up_to
        also = [(id, workflow) for id, _, workflow, _ in due.moved[:limit]]
        with acting_as(call.caller):
            caller = await call.server.entrance.permitted(
                replace(call.caller, asks=""), where_changes_are, {}
            )
        with acting_as(caller):
            changed = await call.ask(
                ListChanges(since, changed.up_to, group.kinds, group.workflow, limit, also)
            )
    after = after._replace(entry=changed.up_to)
    things = (
        changed.executions,
        changed.letters,
        changed.letters_gone,
        changed.workflows,
        changed.workflows_gone,
    )
    if not (any(things) or changed.is_missed or due.looks or due.is_owed):
        return None, after
    call.node.part(Resolvers).counts["missed_total"] += changed.is_missed
    news = News(_cursor(call, after), changed.is_missed, *things, due.looks, dict(before.seen))
    done = await way.resolve(replace(member.job, news=news))
    assert isinstance(done, Done), "it has news"
    if done.results[0].data == b"null" and is_last:
        why = done.results[0].errors
        done = await way.resolve(replace(member.job, news=News(news.cursor, True, seen=news.seen)))
        assert isinstance(done, Done), "it has news"
        done = replace(done, results=[replace(done.results[0], errors=why)])
    return done, after._replace(seen=tuple(sorted(done.seen.items())))


def _cursor(call: Call, place: _Place) -> str:
    return cursor_of(call.node.part(Resolvers).cluster_id, place.entry or 0)
