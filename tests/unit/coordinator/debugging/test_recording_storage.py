"""Recordings in history.db: size limits, retention, and copying to a voter that installed a snapshot."""

from __future__ import annotations

import asyncio
import contextlib
import random
import sqlite3

import msgspec
import pytest
from msgspec.structs import replace

from node.coordinator.clock import ClusterClock, SystemClock
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings, with_limits
from node.coordinator.state.effects import FinishedExecution
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.executions.recordings import encode_recorded_events
from node.coordinator.state.store import history_copy
from node.coordinator.state.store.copies import begin_copy, install_history, install_live
from node.coordinator.state.store.history_copy import HistoryCopier, HistoryPageRequest, serve_page
from node.coordinator.state.store.recording_rows import ROW_BYTES
from node.coordinator.state.store.retention_exemptions import RetentionExemptions
from node.coordinator.state.store.stores import Stores
from node.errors import Unavailable
from node.features import schema
from node.language.messages import ClassifiedDataUse, NewDataKey, SegmentResult, StepError, Wait
from node.schema.feature_levels import LEVEL_0_22
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine, chain, done, put, start

pytestmark = pytest.mark.also_in("old-sqlite")

PLAN = chain(1)
DAY_S = 86_400.0


class Cluster:
    """A log with one command per entry, and the recorded events that it produced."""

    def __init__(self, directory):
        self.directory = directory
        self.machine = Machine()
        self.moves = {}  # recording number -> its encoded events
        self.voters = []
        self.do(c.RaiseLevel(LEVEL_0_22))
        self.do(put(PLAN))

    def do(self, command, after=0.0):
        for recording, _, move in self.machine.do(command, after=after).moves:
            self.moves.setdefault(recording, []).append(encode_recorded_events(move))

    def start(self, id):
        self.do(start(PLAN, id))
        return self.machine.state.executions[id]

    def signal(self, x, count=1, size=100):
        for _ in range(count):
            self.do(c.Signal(x.id, "note", msgspec.msgpack.encode("." * size)))

    def end(self, x, result=None):
        number = self.machine.attempt(x, 0).number
        self.do(c.Completed(x.id, 0, (), number, result or done(PLAN, 0)), after=1.0)
        return x

    def fail(self, x):
        return self.end(x, SegmentResult({}, (), None, {}, StepError("broken", "no", None, retryable=False)))

    def retry(self, x):
        self.do(c.Revive(x.id, encode_execution(self.machine.finished.pop(x.id)), "ann", "", ""))
        return self.machine.state.executions[x.id]

    def wait(self, seconds):
        self.do(c.RaiseLevel(LEVEL_0_22), after=seconds)

    def voter(self, name, **settings):
        """Open a voter. Reopening an existing one loses its unflushed data, as a kill would."""
        self.voters.append(Voter(self, name, Settings(**{"recordings_keep_s": 7 * DAY_S, **settings})))
        return self.voters[-1]


class Voter:
    def __init__(self, cluster, name, settings):
        self.cluster, self.name, self.settings = cluster, name, settings
        self.stores = Stores(cluster.directory / name, settings, run_blocking=at_once, schema=schema())
        self.replica = Replica(self.stores, ClusterClock(SystemClock()), settings, schema())
        self.sizes = []  # sizes of the pages that it has served

    def apply(self, up_to=None):
        for data in self.cluster.machine.log[self.replica.applied_index : up_to]:
            self.replica.apply(self.replica.applied_index + 1, 1, [data])
        return self

    async def flush(self, up_to=None):
        await self.apply(up_to).replica.flush()
        return self

    def reseal(self, x):
        """Simulate the effect of the command that re-encrypts an ended execution."""
        ended = replace(x, recording=0, moves=0), self.replica.state.definitions[x.plan]
        self.stores.add_ended([FinishedExecution(*ended, self.cluster.machine.now, x.recording)])

    async def install(self, source):
        index, chunks = (await source.flush()).replica.begin_snapshot()
        self.replica.restore(index, 1, list(chunks))
        return self

    async def page(self, request):
        answer = await serve_page(request, self.stores, self.settings)
        self.sizes.append(len(answer))
        return answer

    async def copy(self, fetch, pages=1000):
        copier = HistoryCopier(self.stores, fetch, self.settings, now=lambda: self.cluster.machine.now)
        for _ in range(pages):
            if not self.stores.is_complete:
                await copier.copy_next()
        return self

    async def moves(self, x):
        parts = await self.stores.recording(x.recording, moves=x.moves)
        found = [
            bytes(move)
            for part in parts
            for move in msgspec.msgpack.decode(part.moves, type=list[msgspec.Raw])
        ]
        assert await self.stores.has_recording(x.recording) == bool(found)
        return found

    async def has_all(self, x):
        return await self.moves(x) == self.cluster.moves[x.recording]

    def sql(self, statement):
        return self.stores._history._connection.execute(statement).fetchall()

    def bytes_kept(self):
        [(counted,)] = self.sql(
            f"SELECT total(length(moves) + {ROW_BYTES}) FROM "
            "(SELECT moves FROM recordings UNION ALL SELECT moves FROM recording_parts)"
        )
        assert self.stores.stats()["recordings_bytes"] == counted
        return counted


async def at_once(work):
    return work()


@pytest.fixture
async def cluster(tmp_path):
    made = Cluster(tmp_path)
    yield made
    for voter in {each.name: each for each in made.voters}.values():
        voter.bytes_kept()
    for voter in made.voters:
        await voter.stores.close()


# ---- storage


async def test_recorded_events_are_readable_before_during_and_after_their_flush(cluster):
    short, long = cluster.end(cluster.start("short")), cluster.start("long")
    voter = cluster.voter("a").apply()
    assert await voter.has_all(short)
    voter.stores.begin(voter.replica.state, voter.replica.applied_index, 1)
    cluster.signal(long, 20)
    assert await voter.apply().has_all(long)
    await voter.stores.finish(voter.replica.state)
    assert await voter.has_all(long)
    await voter.flush()
    again = cluster.voter("a")
    assert await again.has_all(short)
    assert await again.has_all(long)


async def test_hundreds_of_recordings_come_with_one_flush(cluster):
    all = [cluster.end(cluster.start(f"x{n}")) for n in range(220)]
    voter = await cluster.voter("a").flush()
    assert [x.id for x in all if not await voter.has_all(x)] == []
    assert voter.sql("SELECT count(*) FROM recording_parts") == [(0,)], "one row each"


@pytest.mark.parametrize("seed", range(2))
async def test_the_truncation_point_is_independent_of_flushes_restarts_and_snapshots(cluster, seed):
    x, rng, bounds = cluster.start("x"), random.Random(seed), {"recordings_execution_bytes_max": 4000}
    for _ in range(40):
        cluster.signal(x, size=rng.choice([1, 100, 400]))
    cluster.end(x)
    expected = list(cluster.moves[x.recording])
    while sum(map(len, expected)) > 4000:
        expected.pop()
    assert 5 < len(expected) < 35
    entries = len(cluster.machine.log)
    assert await cluster.voter("unflushed", **bounds).apply().moves(x) == expected

    often = cluster.voter("often", **bounds)
    for up_to in sorted(rng.sample(range(entries), 10)):
        await often.flush(up_to)
    assert await often.apply().moves(x) == expected
    assert await (await often.flush()).moves(x) == expected
    assert often.stores.stats()["recordings_cut_total"] == 1

    await cluster.voter("twice", **bounds).flush(rng.randrange(5, 20))
    for file in (cluster.directory / "twice").glob("live.db*"):
        file.unlink()
    twice = cluster.voter("twice", **bounds)
    for up_to in [*sorted(rng.sample(range(entries), 5)), entries]:
        await twice.flush(up_to)
    assert await twice.moves(x) == expected

    source = await cluster.voter("source", history_page_bytes_max=1, **bounds).flush(9)
    late = await cluster.voter("late", **bounds).flush(5)
    index, chunks = source.replica.begin_snapshot()
    late.replica.restore(index, 1, list(chunks))
    for up_to in [*sorted(rng.sample(range(10, entries), 5)), entries]:
        await late.flush(up_to)
    await source.flush()
    assert await (await late.copy(source.page)).moves(x) == expected
    assert late.bytes_kept() < 4000 + 10 * ROW_BYTES


async def test_a_flush_that_fails_leaves_nothing_counted(cluster):
    x = cluster.end(cluster.start("x"))
    voter = cluster.voter("a").apply()
    voter.sql("CREATE TEMP TRIGGER dies BEFORE INSERT ON meta BEGIN SELECT RAISE(ABORT, 'killed'); END")
    with pytest.raises(sqlite3.IntegrityError):
        await voter.flush()
    assert voter.bytes_kept() == 0
    voter.sql("DROP TRIGGER dies")
    assert await (await voter.flush()).has_all(x)


async def test_many_pending_events_trigger_a_flush_and_the_excess_is_dropped(cluster):
    x = cluster.start("x")
    voter = cluster.voter(
        "a", flush_moves_max=3, moves_waiting_max=4, flush_interval_s=1e3, flush_interval_s_max=1e3
    )
    flushing = asyncio.create_task(voter.replica.run_flushes())
    cluster.signal(x, 9)
    voter.apply()
    async with asyncio.timeout(10):
        await voter.stores.wait_flushed()
    flushing.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await flushing
    assert await voter.moves(x) == cluster.moves[x.recording][:4]


async def test_a_damaged_part_ends_its_recording_and_nothing_else(cluster):
    x, other = cluster.start("x"), cluster.start("other")
    late = await cluster.voter("late").flush()
    for each in (x, other):
        cluster.signal(each, 3)
    source = cluster.voter("source")
    await late.install(source)
    source.sql(f"UPDATE recordings SET moves = 'rubbish' WHERE number = {x.recording}")
    await late.copy(source.page)
    cluster.end(x)
    assert await (await late.flush()).moves(x) == cluster.moves[x.recording][:1]
    assert await late.has_all(other)
    cluster.voters.remove(source)
    await source.stores.close()


async def test_keys_and_subjects_that_a_report_brings_are_not_recorded(cluster):
    x = cluster.start("x")
    key = NewDataKey(b"i" * 13, b"the seed", b"a subject")
    wait = Wait(0, "child", name="inner", data=b"\x80", key=key)
    cluster.end(
        x,
        SegmentResult(
            {},
            (),
            None,
            {},
            wait=wait,
            marked=ClassifiedDataUse(items=[(b"", b"a subject")], seed=b"the seed"),
        ),
    )
    recorded = b"".join(cluster.moves[x.recording])
    assert [each in recorded for each in (b"inner", b"the seed", b"a subject")] == [True, False, False]


# ---- deletion


async def test_a_recording_expires_a_week_after_its_execution_ends_even_under_legal_hold(cluster):
    live, slow, quick = cluster.start("live"), cluster.start("slow"), cluster.end(cluster.start("quick"))
    voter = await cluster.voter("a").flush()
    voter.stores.exemptions = lambda: RetentionExemptions(frozenset(["quick"]))
    cluster.wait(7 * DAY_S - 2)
    cluster.end(slow)
    assert await (await voter.flush()).has_all(quick)
    cluster.wait(2)
    await voter.flush()
    assert (await voter.moves(quick), await voter.has_all(slow)) == ([], True)
    cluster.wait(100 * DAY_S)
    await voter.flush()
    assert (await voter.moves(slow), await voter.has_all(live)) == ([], True)


@pytest.mark.parametrize("bytes_max", [1 << 20, 300])
async def test_a_retry_keeps_its_recording_until_a_week_after_the_new_end(cluster, bytes_max):
    x = cluster.fail(cluster.start("x"))
    voter = await cluster.voter("a", recordings_execution_bytes_max=bytes_max).flush()
    x = cluster.retry(x)
    cluster.wait(40 * DAY_S)  # the row of its first end leaves the history
    await voter.flush()
    cluster.end(x)
    cluster.wait(6 * DAY_S)
    assert await (await voter.flush()).moves(x)
    cluster.wait(2 * DAY_S)
    assert (await voter.flush()).bytes_kept() == 0


@pytest.mark.parametrize("settings", [{"history_keep_s": 100.0}, {"history_keep_max": 1}])
async def test_deleting_an_execution_deletes_its_recording(cluster, settings):
    plain, retried = cluster.end(cluster.start("plain")), cluster.fail(cluster.start("retried"))
    retried = cluster.end(cluster.retry(retried))
    assert retried.number != retried.recording
    voter = await cluster.voter("a", **settings).flush()
    assert await voter.has_all(retried)
    cluster.wait(200)
    last = cluster.end(cluster.start("last"))
    await voter.flush()
    assert [await voter.has_all(x) for x in (plain, retried, last)] == [False, False, True]
    assert voter.sql("SELECT number FROM recordings") == [(last.recording,)]


async def test_the_size_limit_evicts_ended_recordings_first_and_then_the_oldest_live_ones(cluster):
    voter = cluster.voter("a", recordings_bytes_max=35_000)
    all = []

    async def kept_with(id):
        all.append(cluster.start(id))
        cluster.signal(all[-1], size=10_000)
        await voter.flush()
        assert voter.bytes_kept() <= 35_000
        return "".join([x.id for x in all if await voter.moves(x)])

    assert [await kept_with(id) for id in "abc"] == ["a", "ab", "abc"]
    cluster.end(all[2])
    cluster.end(all[1])
    assert [await kept_with(id) for id in "def"] == ["abd", "ade", "def"]
    assert voter.stores.stats()["recordings_dropped_total"] == 3
    before = voter.bytes_kept()
    cluster.signal(all[0])
    assert (await voter.flush()).bytes_kept() == before, "what follows a dropped beginning is of no use"


async def test_a_size_limit_of_zero_disables_storing_and_copying_and_deletes_recordings(cluster):
    x = cluster.start("x")
    source = await cluster.voter("a").flush()
    late = await cluster.voter("b", recordings_bytes_max=0).install(source)
    assert late.stores.recordings_gap is None
    off = cluster.voter("a", recordings_bytes_max=0)
    cluster.end(x)
    assert await off.apply().moves(x) == []
    assert (await off.flush()).bytes_kept() == 0


def test_only_the_total_size_limit_of_recordings_may_be_zero():
    assert with_limits(Settings(), {"recordings_bytes_max": "0"}).recordings_bytes_max == 0
    for name, text in [("recordings_bytes_max", "much"), ("recordings_execution_bytes_max", "0")]:
        with pytest.raises(ValueError, check=transcribed(name)):
            with_limits(Settings(), {name: text})


async def test_a_backup_has_no_recordings_and_live_executions_continue_without_them(cluster):
    x = cluster.start("x")
    source = await cluster.voter("a").flush()
    with contextlib.closing(
        await begin_copy(source.stores, source.replica.applied_index, lambda: None)
    ) as copy:
        install_live(cluster.directory / "b", copy.live_frames(), schema())
        install_history(cluster.directory / "b", copy.history_frames(), copy.index)
    cluster.end(x)
    restored = await cluster.voter("b").flush()
    assert restored.stores.is_complete
    assert (await restored.moves(x), restored.bytes_kept()) == ([], 0)
    new = cluster.end(cluster.start("new"))
    assert await (await restored.flush()).has_all(new)


# ---- re-encryption


async def test_log_replay_does_not_restore_the_recording_of_a_reencrypted_execution(cluster):
    x = cluster.end(cluster.start("x"))
    voter = await cluster.voter("a").flush()
    voter.reseal(x)
    cluster.wait(1)
    assert await (await voter.flush()).moves(x) == []
    for file in (cluster.directory / "a").glob("live.db*"):
        file.unlink()
    again = cluster.voter("a")
    assert await again.apply(3).moves(x) == []
    await again.flush(3)
    assert again.bytes_kept() == ROW_BYTES


@pytest.mark.parametrize(
    "it_has", ["nothing", "its beginning", "its end", "its end unflushed", "all unflushed", "its retry"]
)
async def test_a_voter_that_copies_a_reencrypted_record_retains_no_plaintext_events(cluster, it_has):
    x = cluster.fail(cluster.start("x"))
    ended = len(cluster.machine.log)
    if it_has == "its retry":
        x = cluster.end(cluster.retry(x))
    away = await cluster.voter("away").flush(
        {"nothing": 0, "all unflushed": 0, "its end": ended, "its retry": None}.get(it_has, 3)
    )
    if it_has.endswith("unflushed"):
        away.apply()
    source = await cluster.voter("source").flush()
    cluster.wait(1)
    source.reseal(x)
    await away.install(source)
    source.sql("DELETE FROM recordings")  # its tombstone is not permanent
    cluster.voters.remove(source)
    await away.copy(source.page)
    cluster.wait(1)
    assert (await away.flush()).bytes_kept() <= ROW_BYTES
    await source.stores.close()


async def test_a_source_that_has_not_reencrypted_yet_restores_no_plaintext_events(cluster):
    x = cluster.end(cluster.start("x"))
    source = cluster.voter("source")
    late = await cluster.voter("late").install(source)
    late.reseal(x)
    cluster.wait(1)
    await late.flush()
    await late.copy((await source.flush()).page)
    assert await late.moves(x) == []


# ---- copying


async def test_a_new_voter_gets_ended_and_live_recordings_in_pages_and_goes_on_after_kills(cluster):
    source = cluster.voter("source", history_page_bytes_max=1000)
    live, retried = cluster.start("live"), cluster.end(cluster.retry(cluster.fail(cluster.start("retried"))))
    ended = [cluster.end(cluster.start(f"x{n}")) for n in range(3)]
    for _ in range(6):
        cluster.signal(live, size=1000)
        await source.flush()
    late = await cluster.voter("late").install(source)
    while late.stores.gap is not None or late.stores.audit_gap is not None:
        await late.copy(source.page, 1)
    source.sizes.clear()
    for _ in range(5):
        with pytest.raises(Unavailable, check=transcribed()):
            await late.moves(live)
        with pytest.raises(Unavailable, check=transcribed()):
            await late.page(history_copy._encode(HistoryPageRequest(0, 0.0, 9)))
        cluster.signal(live)
        await source.flush()
        await (await late.flush()).copy(source.page, 1)
        late = cluster.voter("late")
    await late.copy(source.page)
    assert 6 <= len(source.sizes) <= 10
    assert max(source.sizes) < 2500
    cluster.end(live)
    await late.flush()
    assert [x.id for x in (live, retried, *ended) if not await late.has_all(x)] == []


async def test_a_returning_voter_copies_the_events_it_missed_and_keeps_unflushed_ones(cluster):
    old = cluster.end(cluster.start("old"))
    cluster.wait(5)
    live = cluster.start("live")
    away = await cluster.voter("away").flush()
    unflushed = cluster.end(cluster.start("unflushed"))
    cluster.signal(live)
    away.apply()
    away.stores.begin(away.replica.state, away.replica.applied_index, 1)
    cluster.signal(live, 3)
    source = cluster.voter("source")
    await away.install(source)
    assert await away.has_all(unflushed)
    assert await away.has_all(old)
    cluster.signal(live)
    await away.flush()
    await source.flush()
    assert await (await away.copy(source.page)).has_all(live)


async def test_events_flushed_while_a_page_is_in_flight_are_appended_after_it(cluster):
    x, source = cluster.start("x"), cluster.voter("source")
    late = await cluster.voter("late").install(source)

    async def slowly(request):
        answer = await (await source.flush()).page(request)
        cluster.signal(x)
        await late.flush()
        return answer

    assert await (await late.copy(slowly)).has_all(x)


async def test_a_recording_that_ended_and_expired_while_a_voter_was_away_is_deleted(cluster):
    x, unflushed = cluster.start("x"), cluster.start("unflushed")
    away = (await cluster.voter("away").flush(3)).apply()
    cluster.end(x)
    cluster.end(unflushed)
    cluster.wait(8 * DAY_S)
    source = cluster.voter("source")
    await (await away.install(source)).copy(source.page)
    cluster.wait(1)
    assert (await away.flush()).bytes_kept() == 0


async def test_a_recording_is_not_copied_if_its_execution_is_not_retained_locally(cluster):
    first, second = cluster.end(cluster.start("first")), cluster.end(cluster.start("second"))
    source = cluster.voter("source")
    late = await (await cluster.voter("late", history_keep_max=1).install(source)).copy(source.page)
    assert (await late.moves(first), await late.has_all(second)) == ([], True)


async def test_copying_from_an_older_release_completes_the_history_without_recordings(cluster):
    x = cluster.start("x")
    source = cluster.voter("source")

    async def as_before(request):
        return await source.page(history_copy._encode(msgspec.msgpack.decode(request)[:5]))

    late = await (await cluster.voter("late").install(source)).copy(as_before)
    assert (late.stores.is_complete, await late.moves(x)) == (True, [])


async def test_abandoning_a_gap_makes_a_missing_recording_final(cluster):
    x = cluster.start("x")
    late = await cluster.voter("late").install(cluster.voter("source"))
    await late.stores.close_gap()
    assert await late.moves(x) == []
    assert cluster.voter("late").stores.is_complete
