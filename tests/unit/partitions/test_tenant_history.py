"""A tenant's history moves between two coordinators with real stores, and leaves the source's disk."""

from __future__ import annotations

import contextlib
import itertools
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.authorization.caller import Caller, acting_as
from node.coordinator.settings import Settings
from node.coordinator.state.cluster.moved_history import MOVED_HISTORY
from node.coordinator.state.cluster.tenant_homes import TenantHome
from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.executions.execution import decode_execution
from node.coordinator.state.store import tenant_history
from node.coordinator.state.store.history import NUMBER_MAX
from node.coordinator.state.store.stores import Stores
from node.features import schema
from node.features.partitions.moves.parts import Move
from node.features.partitions.moves.state import (
    BeginImport,
    ConfirmArrival,
    OpenTenant,
    RecordPurge,
    RefuseTenant,
)
from node.features.partitions.tenant_files import cleanup, history, state
from node.features.partitions.tenant_files.background import TenantFileCleaner
from node.features.partitions.tenant_files.history import HistoryPart
from node.features.partitions.tenant_files.numbers import execution_numbers
from node.schema.feature_levels import LEVEL_0_23
from tests.unit.coordinator.plans import chain, done, waits
from tests.unit.coordinator.rig import running
from tests.waiting import until

pytestmark = pytest.mark.also_in("old-sqlite")

TWO, WAIT = chain(2), chain(1, effect="wait")
IDS = itertools.count(1)


def behave(task):
    return waits(WAIT, 0, duration_s=3600) if task.plan_hash == WAIT.hash else done(TWO, task.segment)


@contextlib.asynccontextmanager
async def partition(directory, **settings):
    plans = {"two": TWO, "wait": WAIT}
    async with running(
        directory, plans, behave=behave, level=LEVEL_0_23, serve=True, settings=Settings(**settings)
    ) as rig:
        yield rig


@pytest.fixture
async def source(tmp_path):
    async with partition(tmp_path / "source") as rig:
        yield rig


@pytest.fixture
async def target(tmp_path):
    async with partition(tmp_path / "target") as rig:
        yield rig


async def start(rig, tenant, plan="two", **fields):
    request = replace(rig.request(plan, tenant=tenant, **fields), execution_id=f"{next(IDS):026x}")
    (view,) = await rig.engine.starts.start([request], wait_s=10 * (plan == "two"))
    return view.id


class Attempt:
    """Drives a `HistoryPart` as a move does."""

    def __init__(self, source, target, tenant, epoch=1, offset_s=0.0):
        self.target, self.commands = target.engine, 0
        self.move = Move(tenant, epoch, "target", offset_s, None, source.engine, self.send)
        self.part = HistoryPart(self.move)

    async def send(self, *commands):
        for command in commands:
            self.commands += 1
            command = replace(command, ticket=replace(command.ticket, sequence=self.commands))
            result = await self.target.commands.propose(command)
        return result

    async def copy(self):
        await self.target.commands.propose(BeginImport(self.move.tenant, self.move.epoch, "source", 0.0))
        await self.part.copy()
        return self

    async def open(self):
        await self.part.finish()
        self.part.close()
        await self.target.commands.propose(OpenTenant(self.move.tenant, self.move.epoch, self.commands, []))
        await self.target.commands.propose(ConfirmArrival(self.move.tenant, self.move.epoch))


async def rows_of(rig, tenant):
    await rig.engine.replica.wait_durable(10)
    return await stored_rows(rig.engine.stores, tenant)


async def stored_rows(stores, tenant):
    numbers = await stores.query_history(tenant_history.numbers_after, tenant, 0)
    return (await stores.query_history(tenant_history.read_executions, numbers, 1 << 30)).rows


async def events_of(rig, number):
    parts = await rig.engine.stores.recording(number)
    return sum(part.count for part in parts), b"".join(part.moves[1:] for part in parts)


def cleaner_of(rig):
    async def nothing():
        pass

    node = SimpleNamespace(
        data_dir=rig.engine.directory,
        background={},
        payloads=SimpleNamespace(scrub=nothing),
        partition=SimpleNamespace(name="source"),
    )
    return TenantFileCleaner(node)


async def release(rig, tenant, epoch):
    rig.engine.state.tenant_homes[tenant] = TenantHome(epoch, "released")
    await HistoryPart.purge(None, rig.engine, tenant, epoch)
    rig.engine.state.tenant_homes[tenant] = TenantHome(epoch, "released", is_purged=True)


def on_disk(rig, marker):
    return [
        path.name
        for path in rig.engine.directory.rglob("*")
        if path.is_file() and marker in path.read_bytes()
    ]


@pytest.mark.parametrize("tenant", ["shop", "default"])
async def test_history_arrives_in_order_with_its_times_and_recordings(source, target, tenant, monkeypatch):
    monkeypatch.setattr(history, "_PAGE_BYTES", 1)
    await start(target, "other")
    ids = [await start(source, tenant, tags={"n": "1"}), await start(source, "other")]
    live = await start(source, tenant, "wait")
    await until(lambda: source.engine.state.executions[live].moves > 1)
    ids.append(await start(source, tenant))
    attempt = await Attempt(source, target, tenant).copy()
    ids.append(await start(source, tenant))
    with acting_as(Caller("test", tenant, "admin", "none")):
        await source.engine.operations.cancel(live)
    await attempt.open()

    arrived = await stored_rows(target.engine.stores, tenant)  # readable without waiting for a flush
    before = await rows_of(source, tenant)
    assert [row.id for row in arrived] == [ids[0], live, ids[2], ids[3]]
    assert [row.number for row in arrived] == [2, 3, 4, 5]
    for old, new in zip(before, arrived, strict=True):
        x = decode_execution(new.record)
        assert replace(new, number=old.number, record=old.record) == old
        assert replace(x, number=old.number, recording=old.number) == decode_execution(old.record)
        assert await events_of(target, x.recording) == await events_of(source, old.number)
        assert (await events_of(target, x.recording))[0] == x.moves
    assert len(await rows_of(target, "other")) == 1


async def test_the_recording_of_a_live_execution_arrives(source, target):
    live = source.engine.state.executions[await start(source, "shop", "wait")]
    await until(lambda: live.moves > 1)
    attempt = await Attempt(source, target, "shop").copy()
    await attempt.open()
    assert await events_of(target, execution_numbers(attempt.move)[live.recording]) == await events_of(
        source, live.recording
    )


async def test_feature_records_move_with_their_tenant_and_are_purged(source, target):
    owners = [f"read/{await start(source, 'shop')}", "schedules/shop/daily"]
    others = [f"read/{await start(source, 'other')}", "schedules/other/daily"]
    now = source.engine.state.now
    source.engine.stores.add_recorded([FeatureRecord(owner, 1, 2, now, b"x") for owner in owners + others])
    await start(source, "other")

    async def found(rig):
        stores = rig.engine.stores
        return [owner for owner in owners + others if await stores.recorded(owner, below=NUMBER_MAX, limit=1)]

    await (await Attempt(source, target, "shop").copy()).open()
    await release(source, "shop", 1)
    await cleaner_of(source).purge(source.engine)
    assert (await found(target), await found(source)) == (owners, others)


async def test_a_refused_tenant_leaves_nothing_in_the_history(source, target):
    kept = await start(target, "other")
    await start(source, "shop", tags={"note": "MARKER"})
    await start(source, "shop", "wait", tags={"note": "MARKER"})
    await Attempt(source, target, "shop").copy()
    await target.engine.replica.wait_durable(10)
    assert on_disk(target, b"MARKER")
    await target.engine.commands.propose(RefuseTenant("shop", 1))
    await HistoryPart.purge(None, target.engine, "shop", 1)
    await cleaner_of(target).purge(target.engine)
    assert not on_disk(target, b"MARKER")
    assert await events_of(target, 3) == (0, b"")
    assert (await target.engine.executions.get(kept)).status == "completed"
    assert (await events_of(target, 1))[0]


async def test_a_scrub_waits_only_for_the_imports_that_were_running(source, target):
    await start(target, "shop", tags={"note": "MARKER"})
    live = source.engine.state.executions[await start(source, "second", "wait")]
    await until(lambda: live.moves > 1)
    first, cleaner = await Attempt(source, target, "first").copy(), cleaner_of(target)
    await release(target, "shop", 1)
    await cleaner.purge(target.engine)
    assert not target.engine.purged_below

    second = await Attempt(source, target, "second").copy()
    await first.open()
    await cleaner.purge(target.engine)
    assert target.engine.purged_below == MOVED_HISTORY.of(target.engine.state).purged_below() > 0
    assert not on_disk(target, b"MARKER")
    assert (await events_of(target, execution_numbers(second.move)[live.recording]))[0] == live.moves
    second.part.close()


async def test_abandoned_moves_do_not_use_up_the_history_limit(source, tmp_path, monkeypatch):
    monkeypatch.setattr(state, "_UNUSED_RANGES_MAX", 1)
    for _ in range(3):
        await start(source, "shop")
    async with partition(tmp_path / "small", history_keep_max=4) as target:  # A purge takes one number.
        ids = [await start(target, "other")]
        for epoch in (1, 2):
            (await Attempt(source, target, "shop", epoch).copy()).part.close()
            await target.engine.commands.propose(RefuseTenant("shop", epoch))
            ids.append(await start(target, "other"))
            await target.engine.replica.wait_durable(10)
            await HistoryPart.purge(None, target.engine, "shop", epoch)
            await target.engine.commands.propose(RecordPurge("shop", epoch))
        assert [row.id for row in await rows_of(target, "other")] == ids
        ids += [await start(target, "other") for _ in range(3)]
        assert [row.id for row in await rows_of(target, "other")] == ids[-3:]


async def test_a_late_purge_spares_the_history_of_a_tenant_that_has_returned(source, target):
    ids = [await start(source, "shop")]
    await (await Attempt(source, target, "shop").copy()).open()
    await release(source, "shop", 1)
    ids.append(await start(target, "shop"))
    await (await Attempt(target, source, "shop", 2).copy()).open()
    await cleaner_of(source).purge(source.engine)
    rows = await rows_of(source, "shop")
    assert [row.id for row in rows] == ids
    assert (await source.engine.executions.get(ids[0])).status == "completed"
    assert (await events_of(source, rows[0].number))[0]


async def test_a_late_purge_spares_the_records_of_the_next_attempt(source, target):
    owner = "schedules/shop/daily"
    await start(source, "shop")
    source.engine.stores.add_recorded([FeatureRecord(owner, 1, 0, source.engine.state.now, b"x")])
    refused = await Attempt(source, target, "shop", offset_s=0.002).copy()
    refused.part.close()
    await target.engine.commands.propose(RefuseTenant("shop", 1))
    await HistoryPart.purge(None, target.engine, "shop", 1)
    await target.engine.commands.propose(RecordPurge("shop", 1))
    await (await Attempt(source, target, "shop", 2, offset_s=0.001).copy()).open()
    await cleaner_of(target).purge(target.engine)
    assert await target.engine.stores.recorded(owner, below=NUMBER_MAX, limit=1)


async def test_a_snapshot_that_skips_an_arrival_makes_the_replica_copy_old_rows(source, target, tmp_path):
    await start(source, "shop")
    replica = Stores(tmp_path / "replica", Settings(), schema=schema())
    replica.load()

    async def install():
        await start(target, "other")
        await target.engine.replica.wait_durable(10)
        await replica.close_gap()
        replica.install(*target.engine.replica.begin_snapshot())
        return replica.gap.since, replica.recordings_gap.since

    try:
        await install()
        assert min(await install()) > 0
        await (await Attempt(source, target, "shop").copy()).open()
        assert await install() == (0, 0)
    finally:
        await replica.close()


async def test_old_history_is_retained_while_it_arrives_and_expires_on_time_afterwards(source, tmp_path):
    old = await start(source, "shop")
    async with partition(tmp_path / "short", history_keep_s=1e-6) as target:
        attempt = await Attempt(source, target, "shop").copy()
        await start(target, "other")
        assert [row.id for row in await rows_of(target, "shop")] == [old]
        attempt.part.close()
    async with partition(tmp_path / "long", history_keep_s=3600) as target:
        await start(target, "other")
        await (await Attempt(source, target, "shop").copy()).open()
        arrived, [row] = MOVED_HISTORY.of(target.engine.state)["shop"], await rows_of(target, "shop")
        for age_s, remaining in ((3599, [row]), (3601, [])):
            target.engine.state.now = row.finished_at + age_s
            await cleanup.expire_arrived(target.engine, arrived.first, arrived.last)
            assert await stored_rows(target.engine.stores, "shop") == remaining
