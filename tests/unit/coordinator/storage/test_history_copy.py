"""The history gap that installing a snapshot leaves, how it is filled from another node, and crashes during
the copy.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import shutil
import sqlite3
import time
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import pytest

from node.authorization.caller import Caller
from node.coordinator.clock import ClusterClock, SystemClock
from node.coordinator.coordinator import Coordinator
from node.coordinator.replica import Replica
from node.coordinator.settings import Settings
from node.coordinator.state.store import history_copy
from node.coordinator.state.store.audit import AuditStore
from node.coordinator.state.store.history import NUMBER_MAX, HistoryFilter, HistoryGap
from node.coordinator.state.store.history_copy import HistoryCopier, serve_page
from node.coordinator.state.store.history_pages import HistoryPage
from node.coordinator.state.store.stores import Stores
from node.errors import NotFound, OutcomeUnknown, RequestInvalid, Unavailable
from node.features import schema
from raft.driver import Raft
from raft.effects import Role
from raft.errors import MembershipRefused
from raft.transport import MemoryNetwork
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine, chain, done, image, waits
from tests.unit.coordinator.rig import FakeWorkers, MemoryLog, Plans, Rig, member_up, running
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.shard("failover")

PLAN = chain(1)
WAIT = chain(1, effect="wait")


class Source:
    """The stores of a node with the complete history. Each execution takes one second."""

    def __init__(self, directory: Path, **settings: object) -> None:
        self.settings = Settings(history_page_bytes_max=1, **settings)  # type: ignore[arg-type]
        self.stores = Stores(directory, self.settings, schema=schema())
        self.machine = Machine(PLAN)
        self.index = 1
        self.asked: list[bytes] = []

    async def end(self, *ids: str) -> None:
        for id in ids:
            x = self.machine.start(PLAN, id, tags={"n": id})
            self.stores.add_ended(self.machine.report(x, 0, done(PLAN, 0), after=1.0).finished)
            self.index += 2
        await self.flush()

    async def flush(self) -> None:
        self.stores.begin(self.machine.state, self.index, 1)
        await self.stores.finish(self.machine.state)

    def snapshot(self) -> tuple[int, bytes]:
        index, chunks = self.stores.begin_snapshot()
        return index, b"".join(chunks)

    async def fetch(self, request: bytes) -> bytes:
        self.asked.append(request)
        return await serve_page(request, self.stores, self.settings)


@contextlib.asynccontextmanager
async def source(directory: Path, *ids: str, **settings: object) -> AsyncIterator[Source]:
    found = Source(directory / "source", **settings)
    await found.end(*ids)
    yield found
    await found.stores.close()


@contextlib.contextmanager
def open_target_stores(directory: Path, **settings: object) -> Iterator[Stores]:
    """Yield the stores of the copying node. They are closed without a flush, as if the process were killed."""
    stores = Stores(directory / "copy", Settings(**settings), schema=schema())  # type: ignore[arg-type]
    stores.load()
    try:
        yield stores
    finally:
        stores._reader.close()
        stores._live.close()
        stores._history.close()
        for thread in stores._threads:
            thread.close()


def copier(stores: Stores, origin: Source) -> HistoryCopier:
    return HistoryCopier(stores, origin.fetch, stores._settings, now=lambda: origin.machine.now)


async def known(stores: Stores, tag: tuple[str, str] | None = None) -> list[str]:
    rows = await stores.read_history(
        lambda reader: reader.search(HistoryFilter(tag=tag), below=1 << 60, limit=1000)[0]
    )
    return [row[1] for row in rows]


async def copy_all(stores: Stores, origin: Source) -> HistoryCopier:
    found = copier(stores, origin)
    while stores.gap is not None:
        await found.copy_page()
    return found


# ---- the gap


async def test_a_new_replica_without_a_snapshot_has_no_gap(tmp_path):
    with open_target_stores(tmp_path) as stores:
        assert stores.gap is None
        stores.begin(Machine(PLAN).state, 5, 1)
    with open_target_stores(tmp_path) as stores:
        assert stores.gap is None


async def test_a_snapshot_leaves_a_gap_that_survives_a_restart_until_it_is_copied(tmp_path):
    async with source(tmp_path, "a", "b", "c") as origin:
        index, data = origin.snapshot()
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [data])
            assert stores.gap == HistoryGap(index, 0.0, 4)
            assert stores.durable_index == index
        with open_target_stores(tmp_path) as stores:
            assert stores.gap == HistoryGap(index, 0.0, 4)
            assert await known(stores) == []
            await copy_all(stores, origin)
            assert await known(stores) == ["c", "b", "a"]
            assert await known(stores, ("n", "b")) == ["b"]
            record = await stores.read_history(lambda reader: reader.record("a"))
            assert record == await origin.stores.read_history(lambda reader: reader.record("a"))
            assert record is not None
        with open_target_stores(tmp_path) as stores:
            assert stores.gap is None, "whole, durably"


async def test_a_snapshot_that_the_history_already_covers_leaves_no_gap(tmp_path):
    """live.db was lost, history.db was not: the node restores its own snapshot."""
    async with source(tmp_path, "a") as origin:
        index, data = origin.snapshot()
        shutil.copytree(tmp_path / "source", tmp_path / "copy")
        (tmp_path / "copy" / "live.db").unlink()
        for left in ("live.db-wal", "live.db-shm"):
            (tmp_path / "copy" / left).unlink(missing_ok=True)
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [data])
            assert stores.gap is None
            assert await known(stores) == ["a"]


async def test_a_lost_history_file_is_a_gap(tmp_path):
    async with source(tmp_path, "a", "b") as origin:
        shutil.copytree(tmp_path / "source", tmp_path / "copy")
        for file in (tmp_path / "copy").glob("history.db*"):
            file.unlink()
        with open_target_stores(tmp_path) as stores:
            assert stores.gap == HistoryGap(origin.index, 0.0, 3)
            await copy_all(stores, origin)
            assert await known(stores) == ["b", "a"]


@pytest.mark.parametrize("before", ["live.install", "history.skip_to"])
async def test_a_node_that_dies_while_a_snapshot_is_installed_knows_of_the_gap(tmp_path, monkeypatch, before):
    """The gap is recorded first, so it survives a crash before or after live.db is replaced."""
    async with source(tmp_path, "a", "b") as origin:
        index, data = origin.snapshot()

        class Killed(Exception):
            pass

        def die(*_: object, **__: object) -> None:
            raise Killed

        with open_target_stores(tmp_path) as stores:
            part, method = before.split(".")
            monkeypatch.setattr(getattr(stores, f"_{part}"), method, die)
            with pytest.raises(Killed):
                stores.install(index, [data])
        with open_target_stores(tmp_path) as stores:
            assert stores.gap is not None
            assert (stores.gap.log_index, stores.gap.since) == (index, 0.0)
            if before == "history.skip_to":
                assert stores.gap.below == 3
                assert stores.durable_index == index
            else:
                assert stores.gap.below == NUMBER_MAX
                stores.install(index, [data])  # raft tries again
                assert stores.gap.below == 3
            await copy_all(stores, origin)
            assert await known(stores) == ["b", "a"]


async def test_a_replica_that_fell_behind_copies_only_what_ended_since(tmp_path):
    async with source(tmp_path, "a", "b") as origin:
        long = origin.machine.start(PLAN, "long")
        origin.index += 1
        await origin.flush()
        shutil.copytree(tmp_path / "source", tmp_path / "copy")
        origin.stores.add_ended(origin.machine.report(long, 0, done(PLAN, 0), after=5.0).finished)
        await origin.end("c", "d")
        index, data = origin.snapshot()
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [data])
            assert stores.gap is not None
            assert stores.gap.since == 1002.0
            found = await copy_all(stores, origin)
            assert await known(stores) == ["d", "c", "long", "b", "a"]
            assert found.rows_copied == 3, "b ended at the very moment, and is here"


async def test_a_second_snapshot_widens_the_gap_and_a_late_page_does_not_close_it(tmp_path):
    async with source(tmp_path, "a", "b") as origin:
        index, data = origin.snapshot()
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [data])
            first = stores.gap
            assert first is not None
            await origin.end("c")
            stores.install(*(lambda i, d: (i, [d]))(*origin.snapshot()))
            second = HistoryGap(origin.index, 0.0, 4)
            assert stores.gap == second
            await stores.copy_in(HistoryPage([], [], None), first, now=0.0)
            await stores.copy_in(HistoryPage([], [], 1), first, now=0.0)
            assert stores.gap == second
        with open_target_stores(tmp_path) as stores:
            assert stores.gap == second
            await copy_all(stores, origin)
            assert await known(stores) == ["c", "b", "a"]


# ---- copying


async def test_copying_resumes_after_a_crash_between_pages(tmp_path):
    ids = [f"x{n}" for n in range(6)]
    async with source(tmp_path, *ids) as origin:
        index, data = origin.snapshot()
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [data])
            for _ in range(2):
                await copier(stores, origin).copy_page()
            assert len(await known(stores)) == 2
        with open_target_stores(tmp_path) as stores:
            assert stores.gap == HistoryGap(index, 0.0, 5)
            asked = len(origin.asked)
            await copy_all(stores, origin)
            assert len(origin.asked) - asked == 5, "four rows and the end"
            assert sorted(await known(stores)) == ids


async def test_a_page_and_the_copy_position_are_written_atomically(tmp_path):
    """The node crashes between writing a page's rows and updating the position. Neither is stored."""
    async with source(tmp_path, "a", "b") as origin:
        index, data = origin.snapshot()
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [data])
            stores._history._connection.execute(
                "CREATE TEMP TRIGGER dies BEFORE UPDATE ON gap BEGIN SELECT RAISE(ABORT, 'killed'); END"
            )
            with pytest.raises(sqlite3.IntegrityError, match="killed"):
                await copier(stores, origin).copy_page()
            assert await known(stores) == []
            assert stores.gap == HistoryGap(index, 0.0, 3)
        with open_target_stores(tmp_path) as stores:
            assert stores.gap == HistoryGap(index, 0.0, 3)
            await copy_all(stores, origin)
            assert await known(stores) == ["b", "a"]


async def test_every_kill_between_two_statements_leaves_a_history_that_can_be_completed(tmp_path):
    async with source(tmp_path, "a", "b", "c") as origin:
        index, data = origin.snapshot()
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [data])
        untouched = tmp_path / "untouched"
        shutil.copytree(tmp_path / "copy", untouched)
        survived = False
        for kill_at in range(200):
            shutil.rmtree(tmp_path / "copy")
            shutil.copytree(untouched, tmp_path / "copy")
            with open_target_stores(tmp_path) as stores:
                left = kill_at

                def authorize(*_: object) -> int:
                    nonlocal left
                    left -= 1
                    return sqlite3.SQLITE_OK if left >= 0 else sqlite3.SQLITE_DENY

                stores._history._connection.set_authorizer(authorize)
                with contextlib.suppress(sqlite3.DatabaseError):
                    await copy_all(stores, origin)
                    survived = True
                stores._history._connection.set_authorizer(None)
            with open_target_stores(tmp_path) as stores:
                whole = await known(stores) == ["c", "b", "a"]
                assert stores.gap is not None or whole, f"killed at {kill_at}: marked whole, and is not"
                await copy_all(stores, origin)
                assert await known(stores) == ["c", "b", "a"]
            if survived:
                break
        assert survived
        assert kill_at > 10


async def test_copying_neither_overwrites_local_rows_nor_restores_expired_ones(tmp_path):
    async with source(tmp_path, "a", "b", "c", "d") as origin:
        index, data = origin.snapshot()
        with open_target_stores(tmp_path, history_keep_max=2) as stores:
            stores.install(index, [data])
            await copy_all(stores, origin)
            assert await known(stores) == ["d", "c"]
        with open_target_stores(tmp_path, history_keep_s=100.0) as stores:
            stores._history.mark_gap(index + 1, since=0.0)
            stores._history._connection.execute("UPDATE executions SET error = 'mine' WHERE id = 'd'")
            origin.index += 1
            await origin.flush()
            origin.machine.now = 1102.5  # a and b ended more than 100 s ago
            await copy_all(stores, origin)
            assert await known(stores) == ["d", "c"]
            rows, _ = await stores.read_history(lambda r: r.search(HistoryFilter(), below=99, limit=1))
            assert rows[0][8] == "mine"


async def test_a_plan_is_sent_once(tmp_path, monkeypatch):
    async with source(tmp_path, "a", "b", "c") as origin:
        index, data = origin.snapshot()
        plans = 0
        decode = history_copy._page_decoder.decode

        class Counting:
            def decode(self, answer: bytes) -> HistoryPage:
                nonlocal plans
                page = decode(answer)
                plans += len(page.plans)
                return page

        monkeypatch.setattr(history_copy, "_page_decoder", Counting())
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [data])
            await copy_all(stores, origin)
        assert plans == 1


async def test_pages_are_limited_in_bytes_and_in_rows_scanned(tmp_path, monkeypatch):
    async with source(tmp_path, *[f"x{n}" for n in range(10)]) as origin:

        async def page(below: int, since: float, scan_max: int, bytes_max: int) -> HistoryPage:
            return await origin.stores.read_history(
                lambda r: r.page(
                    below=below, since=since, plans_known=set(), scan_max=scan_max, bytes_max=bytes_max
                )
            )

        def numbers(found: HistoryPage) -> tuple[list[int], int | None]:
            return [row.number for row in found.rows], found.below

        assert numbers(await page(NUMBER_MAX, 0.0, 4, 1 << 30)) == ([10, 9, 8, 7], 7)
        assert numbers(await page(7, 0.0, 6, 1 << 30)) == ([6, 5, 4, 3, 2, 1], 1)
        assert numbers(await page(7, 0.0, 7, 1 << 30)) == ([6, 5, 4, 3, 2, 1], None)
        assert numbers(await page(1, 0.0, 4, 1 << 30)) == ([], None)
        assert numbers(await page(NUMBER_MAX, 0.0, 99, 1)) == ([10], 10)
        assert numbers(await page(NUMBER_MAX, 1010.0, 4, 1 << 30)) == ([10], 7), "a page may be empty"
        assert numbers(await page(7, 1010.0, 4, 1 << 30)) == ([], 3)


async def test_an_incomplete_or_lagging_source_rejects_the_request(tmp_path):
    async with source(tmp_path, "a") as origin:
        index, data = origin.snapshot()
        with open_target_stores(tmp_path) as stores:
            stores.install(index + 1, [data])
            found = copier(stores, origin)
            with pytest.raises(Unavailable, check=transcribed()):
                await found.copy_page()
            origin.stores._history.mark_gap(index + 9, since=0.0)
            with pytest.raises(Unavailable, check=transcribed()):
                await found.copy_page()
            assert stores.gap is not None


async def test_the_copier_waits_out_a_silent_source_and_keeps_to_its_rate(tmp_path, caplog):
    caplog.set_level(logging.INFO, logger="node.coordinator.state.store.history_copy")
    async with source(tmp_path, "a", "b", "c") as origin:
        index, data = origin.snapshot()
        sleeps: list[float] = []
        failures = [Unavailable("no leader"), OutcomeUnknown("the link broke"), b"\xff", None]
        sizes: list[int] = []

        async def fetch(request: bytes) -> bytes:
            failure = failures.pop(0) if failures else None
            if isinstance(failure, Exception):
                raise failure
            if failure is not None:
                return failure
            answer = await origin.fetch(request)
            sizes.append(len(answer))
            return answer

        async def sleep(seconds: float) -> None:
            sleeps.append(seconds)
            await asyncio.sleep(0)

        with open_target_stores(tmp_path, history_copy_bytes_per_s_max=1000) as stores:
            found = HistoryCopier(stores, fetch, stores._settings, now=lambda: 1000.0, sleep=sleep)
            running_ = asyncio.create_task(found.run())
            await asyncio.sleep(0)
            stores.install(index, [data])
            found.wake()
            await until(lambda: stores.gap is None and len(sleeps) >= 7, every_s=0.001)
            running_.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await running_
            assert sleeps[:3] == [2.0, 4.0, 8.0]
            assert sleeps[3:] == [size / 1000 for size in sizes]
            assert found.stats()["problem"] is None
            events = [getattr(record, "event", "") for record in caplog.records]
            assert events.count("coordinator.history_copy_failed") == 1
            assert "coordinator.history_complete" in events


async def test_a_source_whose_cursor_does_not_advance_is_rejected(tmp_path):
    async with source(tmp_path, "a", "b") as origin:
        index, data = origin.snapshot()
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [data])

            async def fetch(request: bytes) -> bytes:
                return history_copy._encode(HistoryPage([], [], 3))

            found = HistoryCopier(stores, fetch, stores._settings, now=lambda: 1000.0)
            with pytest.raises(Unavailable, check=transcribed()):
                await found.copy_page()


# ---- a snapshot in the middle of a flush


async def test_a_flush_that_a_snapshot_overtakes_is_given_up_and_loses_nothing(tmp_path):
    async with source(tmp_path, "a", "b") as origin:
        index, data = origin.snapshot()
        machine = Machine(PLAN)
        x = machine.start(PLAN, "mine")
        with open_target_stores(tmp_path) as stores:
            stores.add_ended(machine.report(x, 0, done(PLAN, 0)).finished)
            machine.start(PLAN, "stale")
            stores.begin(machine.state, 2, 1)
            stores.install(index, [data])
            await stores.finish(machine.state)
            state, live_index, _ = stores._live.load()
            assert (live_index, stores.durable_index) == (index, index)
            assert image(state) == image(origin.machine.state), "nothing of the older moment"
            assert stores.ended_in_memory("mine") is not None
            stores.begin(state, index, 1)
            await stores.finish(state)
            assert await known(stores) == ["mine"]
            assert stores.ended_in_memory("mine") is None


async def test_no_flush_begins_while_a_snapshot_takes_effect(tmp_path, monkeypatch):
    """live.db has been replaced, but the state is still the old one. A flush would write it under an old index."""
    async with source(tmp_path, "a") as origin:
        index, data = origin.snapshot()
        stores = Stores(tmp_path / "copy", Settings(), schema=schema())
        replica = Replica(stores, ClusterClock(SystemClock()), Settings(), schema())
        machine = Machine(PLAN)
        machine.start(PLAN, "old")
        for at, entry in enumerate(machine.log, start=1):
            replica.apply(at, 1, [entry])
        install = stores.install

        def and_then_flush(*args):
            found = install(*args)
            replica._begin_flush()
            assert not stores.is_flushing
            return found

        monkeypatch.setattr(stores, "install", and_then_flush)
        await asyncio.to_thread(replica.restore, index, 1, [data])
        await replica.flush()
        assert image(stores._live.load()[0]) == image(origin.machine.state)
        await stores.close()


async def test_a_flush_that_races_with_a_snapshot_never_mixes_two_states(tmp_path):
    """The install runs in a thread of its own while flushes begin, encode and write on the loop."""
    async with source(tmp_path, *[f"a{n}" for n in range(30)]) as origin:
        for n in range(30):
            origin.machine.start(PLAN, f"live{n}")
        origin.index += 1
        await origin.flush()
        index, data = origin.snapshot()
        expected = image(origin.machine.state)
        for delay in range(12):
            directory = tmp_path / str(delay)
            stores = Stores(directory, Settings(encode_slice=1), schema=schema())
            replica = Replica(stores, ClusterClock(SystemClock()), Settings(encode_slice=1), schema())
            machine = Machine(PLAN)
            for n in range(20):
                machine.start(PLAN, f"old{n}")
            for at, entry in enumerate(machine.log, start=1):
                replica.apply(at, 1, [entry])
            flushing = asyncio.create_task(replica.flush())
            for _ in range(delay * 2):
                await asyncio.sleep(0)
            await asyncio.to_thread(replica.restore, index, 1, [data])
            await flushing
            await replica.flush()
            assert replica.applied_index == index
            assert image(replica.state) == expected
            state, live_index, _ = stores._live.load()
            assert live_index == index
            assert image(state) == expected
            await stores.close()


# ---- through the coordinator


class Follower:
    """The Raft event that says another node leads."""

    role = Role.FOLLOWER
    leader_id = "n1"


def behave(task):
    if task.plan_hash == WAIT.hash:
        return waits(WAIT, 0, duration_s=3600.0) if task.resume is None else done(WAIT, 0)
    return done(PLAN, task.segment)


@contextlib.asynccontextmanager
async def follower(
    directory: Path, prepare: Callable[[Coordinator], None] = lambda _: None
) -> AsyncIterator[Coordinator]:
    """Yield a running coordinator that is a follower."""
    engine = Coordinator(
        directory,
        schema=schema(),
        compile_payload=Plans(("plan", PLAN), ("wait", WAIT)),
        rng=random.Random(2),
    )
    prepare(engine)
    engine.attach_log(MemoryLog())  # type: ignore[arg-type]
    engine.on_raft_event(Follower())
    serving = asyncio.create_task(engine.serve())
    await asyncio.sleep(0)
    try:
        yield engine
    finally:
        serving.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await serving
        await engine.close()


@contextlib.asynccontextmanager
async def leader(directory: Path, log: MemoryLog | None = None) -> AsyncIterator[Rig]:
    async with running(directory, {"plan": PLAN, "wait": WAIT}, log=log, behave=behave) as rig:
        yield rig


async def give_snapshot(rig: Rig, engine: Coordinator) -> None:
    await rig.engine.replica.flush()
    index, chunks = rig.engine.replica.begin_snapshot()
    await asyncio.to_thread(engine.replica.restore, index, 1, list(chunks))
    await asyncio.sleep(0)


async def test_a_new_voter_completes_its_history_from_the_leader_over_streams(tmp_path, monkeypatch):
    copy_in = AuditStore.copy_in

    def before_a_slow_commit(self, found):
        added = copy_in(self, found)
        time.sleep(0.2)
        return added

    monkeypatch.setattr(AuditStore, "copy_in", before_a_slow_commit)
    async with leader(tmp_path / "1") as rig:
        ended = [await rig.run(by=Caller("ann", "default", "admin", "local")) for _ in range(3)]

        async def fetch(request: bytes) -> bytes:
            return await history_copy.join_chunks(rig.engine.history_transfer.stream_page("n2", request))

        async def nowhere(execution_id: str) -> bytes | None:
            raise AssertionError("asked although whole")

        async with follower(
            tmp_path / "2", lambda e: e.history_transfer.set_sources(fetch, nowhere)
        ) as engine:
            assert engine.history_complete
            await give_snapshot(rig, engine)
            assert not engine.history_complete
            await until(lambda: engine.history_complete)
            for view in ended:
                assert await engine.executions.get(view.id, stale=True) == view
            assert len((await engine.executions.page()).items) == 3
            assert engine.stats()["history_copy"]["rows_copied"] == 6
            logs = [
                await each.stores.read_history(lambda reader: reader.audit_range(0, 9, 1 << 20))
                for each in (rig.engine, engine)
            ]
            assert len(logs[0].rows) == 3
            assert logs[0] == logs[1], "the audit log is copied too"


async def test_single_reads_are_forwarded_while_history_is_being_copied(tmp_path):
    async with leader(tmp_path / "1") as rig:
        ended = await rig.run()
        asked: list[str] = []

        async def no_page(request: bytes) -> bytes:
            raise Unavailable("not now")

        async def fetch(execution_id: str) -> bytes | None:
            asked.append(execution_id)
            data = await history_copy.join_chunks(
                rig.engine.history_transfer.stream_record("n2", execution_id.encode())
            )
            return data or None

        async with follower(
            tmp_path / "2", lambda e: e.history_transfer.set_sources(no_page, fetch)
        ) as engine:
            with pytest.raises(NotFound):
                await engine.executions.get(ended.id, stale=True)
            assert asked == [], "a whole history knows"
            await give_snapshot(rig, engine)
            assert await engine.executions.get(ended.id, stale=True) == ended
            await rig.engine.replica.flush()
            assert await engine.executions.get(ended.id, stale=True) == ended, (
                "from history.db of the other, too"
            )
            with pytest.raises(NotFound):
                await engine.executions.get("never", stale=True)
            assert asked == [ended.id, ended.id, "never"]
            await engine.history_transfer.give_up_missing()
            assert engine.history_complete
            with pytest.raises(NotFound):
                await engine.executions.get(ended.id, stale=True)


async def test_a_source_flushes_ended_executions_before_it_responds(tmp_path):
    async with leader(tmp_path / "1") as rig:
        await rig.run()
        index = rig.engine.replica.applied_index
        request = history_copy._encode(history_copy.HistoryPageRequest(index, 0.0, NUMBER_MAX))
        page = history_copy._page_decoder.decode(await rig.engine.history_transfer.page(request))
        assert len(page.rows) == 1
        with pytest.raises(Unavailable, check=transcribed()):
            await rig.engine.history_transfer.page(
                history_copy._encode(history_copy.HistoryPageRequest(index + 99, 0.0, NUMBER_MAX))
            )
        with pytest.raises(RequestInvalid):
            await rig.engine.history_transfer.page(b"\xc1")


async def test_a_malformed_record_from_another_node_is_rejected(tmp_path):
    async def page(request: bytes) -> bytes:
        raise Unavailable("not now")

    async def rubbish(execution_id: str) -> bytes | None:
        return b"\x01"

    async with (
        leader(tmp_path / "1") as rig,
        follower(tmp_path / "2", lambda e: e.history_transfer.set_sources(page, rubbish)) as engine,
    ):
        await give_snapshot(rig, engine)
        with pytest.raises(Unavailable):
            await engine.executions.get("x", stale=True)


# ---- a replica that does not lead


def follow(rig: Rig, engine: Coordinator) -> None:
    """Apply the leader's new log entries on the follower."""
    for index, (term, commands) in enumerate(rig.log.entries, start=1):
        if index > engine.replica.applied_index:
            engine.replica.apply(index, term, commands)


async def test_a_follower_serves_stale_reads_streams_events_flushes_and_checks_for_stuck_work(tmp_path):
    async with leader(tmp_path / "1") as rig, follower(tmp_path / "2") as engine:
        (waiting,) = await rig.engine.starts.start([rig.request("wait")])
        ended = await rig.run()
        follow(rig, engine)
        assert not engine.is_leading
        assert (await engine.executions.get(waiting.id, stale=True)).status == "waiting"
        assert await engine.executions.get(ended.id, stale=True) == ended
        seen = []

        async def follow_events() -> None:
            async for event in engine.executions.events(waiting.id):
                seen.append(event.type)

        engine.commands.raft = rig.log  # type: ignore[assignment]  # barriers pass
        events = asyncio.create_task(follow_events())
        patient = asyncio.create_task(engine.executions.get(waiting.id, wait_s=30, stale=True))
        await until(lambda: "step_waiting" in seen)
        engine.sweeper.check([waiting.id])
        assert engine.sweeper._suspects == set(), "only who leads rescues"
        await rig.engine.operations.cancel(waiting.id)
        follow(rig, engine)
        await until(events.done)
        assert seen[-1] == "execution_cancelled"
        assert (await patient).status == "cancelled"
        await engine.replica.flush()
        assert engine.replica.durable_index() == engine.replica.applied_index
        assert engine.stats()["executions_ended_here"]["completed"] == 0


async def test_waiting_readers_reload_when_a_snapshot_replaces_the_state(tmp_path):
    async def page(request: bytes) -> bytes:
        raise Unavailable("not now")

    async with leader(tmp_path / "1") as rig:

        async def record(execution_id: str) -> bytes | None:
            return await rig.engine.history_transfer.record(execution_id)

        async with follower(tmp_path / "2", lambda e: e.history_transfer.set_sources(page, record)) as engine:
            engine.commands.raft = rig.log  # type: ignore[assignment]
            (first,) = await rig.engine.starts.start([rig.request("wait")])
            (second,) = await rig.engine.starts.start([rig.request("wait")])
            follow(rig, engine)
            seen: dict[str, list[int]] = {first.id: [], second.id: []}

            async def follow_events(id: str) -> None:
                async for event in engine.executions.events(id):
                    seen[id].append(event.seq)

            events = [asyncio.create_task(follow_events(id)) for id in seen]
            patient = [asyncio.create_task(engine.executions.get(id, wait_s=30, stale=True)) for id in seen]
            await until(lambda: all(seen.values()) and engine.waiters.count == 2)
            await rig.engine.operations.cancel(first.id)
            await give_snapshot(rig, engine)  # its end is not in the log that the follower sees
            assert [(await one).status for one in patient] == ["cancelled", "waiting"]
            await until(events[0].done)
            assert not events[1].done()
            await rig.engine.operations.cancel(second.id)
            follow(rig, engine)
            await until(events[1].done)
            for id, seqs in seen.items():
                assert seqs == [e.seq for e in await rig.engine.executions.history(id)], (
                    "no gap, nothing twice"
                )


async def test_the_membership_listener_is_called_for_applied_entries_and_snapshots(tmp_path):
    heard: list[list[str]] = []

    async with leader(tmp_path / "1") as rig, follower(tmp_path / "2") as engine:
        engine.on_members = lambda: heard.append([m.id for m in engine.cluster.members()])
        await member_up(
            rig.engine, id="n1", address="a:1", api_address="a:2", role="voter", version="1", slots=2
        )
        follow(rig, engine)
        await asyncio.sleep(0)
        assert heard == [["n1"]]
        await rig.run()
        follow(rig, engine)
        await asyncio.sleep(0)
        assert heard == [["n1"]], "nothing of them has changed"
        await rig.engine.cluster.remove_member("n1")
        await give_snapshot(rig, engine)
        assert heard == [["n1"], []]
        assert engine.cluster.removed_members() == ["n1"]


# ---- on the real log


class Node:
    """A voter-to-be on the real log, over a network in memory."""

    def __init__(self, directory: Path, id: str, network: MemoryNetwork, others: dict[str, Node]) -> None:
        self.directory = directory / id
        self.id = id
        self.network = network
        self.others = others
        others[id] = self
        self.pages = 0
        self.pages_max = 1 << 30

    async def fetch_page(self, request: bytes) -> bytes:
        if self.pages >= self.pages_max:
            await asyncio.Event().wait()  # until this node is killed
        self.pages += 1
        (other,) = [node for node in self.others.values() if node is not self]
        return await history_copy.join_chunks(other.engine.history_transfer.stream_page(self.id, request))

    async def fetch_record(self, execution_id: str) -> bytes | None:
        (other,) = [node for node in self.others.values() if node is not self]
        return await other.engine.history_transfer.record(execution_id)

    async def open(self, voters: dict[str, str]) -> None:
        self.engine = Coordinator(
            self.directory / "state",
            schema=schema(),
            compile_payload=Plans(("plan", PLAN), ("wait", WAIT)),
            settings=Settings(history_page_bytes_max=1, flush_interval_s=0.01),
            rng=random.Random(1),
        )
        self.engine.history_transfer.set_sources(self.fetch_page, self.fetch_record)
        self.raft = await Raft.open(
            data_dir=self.directory,
            state_machine=self.engine.replica,
            node_id=self.id,
            initial_voters=voters,
            transport=self.network.transport(),
            listener=self.engine.on_raft_event,
        )
        self.engine.attach_log(self.raft)
        self.engine.leader.roster.attach(self.id, FakeWorkers(self.engine, behave, id=self.id), capacity=100)
        self.serving = asyncio.create_task(self.engine.serve())

    async def close(self) -> None:
        """Close the node without flushing, as if it were killed."""
        self.serving.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self.serving
        await self.raft.close()
        await self.engine.close()


async def test_a_learner_restored_from_a_snapshot_and_killed_twice_catches_up_and_can_lead(tmp_path):
    network = MemoryNetwork()
    nodes: dict[str, Node] = {}
    a, b = Node(tmp_path, "a", network, nodes), Node(tmp_path, "b", network, nodes)
    await a.open({"a": ""})
    try:
        await a.engine.wait_leading()
        rig = Rig(a.engine, MemoryLog(), FakeWorkers(a.engine, behave))
        before = [await rig.run() for _ in range(6)]
        await a.engine.replica.flush()  # returns at once if another flush is running
        await until(lambda: a.engine.replica.durable_index() == a.engine.replica.applied_index)
        await a.raft.snapshot()
        assert a.raft.status().first_index > 1, "a learner has to be given the snapshot"
        b.pages_max = 2
        await b.open({})
        await a.raft.add_learner("b", "")
        await until(lambda: b.pages == 2 and not b.engine.history_complete)
        between = [await rig.run() for _ in range(2)]
        await b.close()
        b.pages_max = 4
        await b.open({})
        assert not b.engine.history_complete
        await until(lambda: b.pages == 4)
        await b.close()
        b.pages_max = 1 << 30
        await b.open({})
        await until(lambda: b.engine.history_complete)
        assert b.pages <= 16, "it goes on, and does not begin again"
        after = [await rig.run() for _ in range(2)]
        async with asyncio.timeout(DEADLINE_S):
            while "b" not in a.raft.status().voters:
                with contextlib.suppress(MembershipRefused):
                    await a.raft.promote("b")
                await asyncio.sleep(0.01)
            await a.raft.transfer_leadership("b")
        await until(lambda: b.engine.is_leading)
        for view in before + between + after:
            assert await b.engine.executions.get(view.id) == view
        assert len((await b.engine.executions.page(limit=50)).items) == 10
    finally:
        await b.close()
        await a.close()
