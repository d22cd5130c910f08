"""Records that features store alongside executions are copied, backed up and deleted with them."""

from __future__ import annotations

import pytest

from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.store.copies import begin_copy, install_history
from node.coordinator.state.store.stores import Stores
from node.errors import Unavailable
from tests.unit.coordinator.storage.test_history_copy import copy_all, open_target_stores, source


def line(
    number: int, *, owner: str = "schedules/default/s", at: float = 1000.0, row: bytes = b"x"
) -> FeatureRecord:
    return FeatureRecord(owner, number * 10, number, at, row)


async def lines(stores: Stores, **wanted: int) -> list[tuple[int, bytes]]:
    found = await stores.recorded("schedules/default/s", **({"below": 1 << 60, "limit": 100} | wanted))
    return [(row.line, row.row) for row in found]


async def test_records_are_readable_at_once_and_a_later_one_replaces_an_earlier_one(tmp_path):
    async with source(tmp_path, "0") as origin:
        origin.stores.add_recorded([line(1), line(2), line(2, owner="schedules/default/other")])
        assert await lines(origin.stores) == [(20, b"x"), (10, b"x")]
        await origin.flush()
        origin.stores.add_recorded([line(1, at=1001.0, row=b"ended")])
        assert await lines(origin.stores) == [(20, b"x"), (10, b"ended")]
        await origin.flush()
        origin.stores.add_recorded([line(1)])  # as a replay of the log writes it again
        await origin.flush()
        assert await lines(origin.stores) == [(20, b"x"), (10, b"ended")]
        assert await lines(origin.stores, below=20) == [(10, b"ended")]
        assert await lines(origin.stores, limit=1) == [(20, b"x")]


async def test_a_new_voter_copies_records_with_executions_and_keeps_newer_ones(tmp_path):
    async with source(tmp_path, "0", "1", "2", "3") as origin:
        origin.stores.add_recorded([line(number, at=origin.machine.now) for number in range(1, 5)])
        await origin.flush()
        index, snapshot = origin.snapshot()
        with open_target_stores(tmp_path) as stores:
            stores.install(index, [snapshot])
            state = origin.machine.state
            stores.add_recorded([line(2, at=origin.machine.now + 5.0, row=b"ended since")])
            stores.begin(state, index + 1, 1)
            await stores.finish(state)
            with pytest.raises(Unavailable, match="still copying its history"):
                await lines(stores)  # A backfill would repeat the runs that are missing from a partial log.
            await copy_all(stores, origin)
            assert await lines(stores) == [(40, b"x"), (30, b"x"), (20, b"ended since"), (10, b"x")]


async def test_a_backup_includes_the_records(tmp_path):
    async with source(tmp_path, "0", "1") as origin:
        origin.stores.add_recorded([line(number, at=origin.machine.now) for number in range(1, 3)])
        await origin.flush()
        copy = await begin_copy(origin.stores, origin.index, lambda: None)
        list(copy.live_frames())
        frames = list(copy.history_frames())
        copy.close()
        (tmp_path / "copy").mkdir()
        install_history(tmp_path / "copy", frames, copy.index)
        with open_target_stores(tmp_path) as stores:
            assert await lines(stores) == [(20, b"x"), (10, b"x")]


@pytest.mark.parametrize("settings", [{"history_keep_s": 10.0}, {"history_keep_max": 2}])
async def test_records_expire_with_executions(tmp_path, settings):
    async with source(tmp_path, **settings) as origin:
        for number in range(1, 21):
            await origin.end(str(number))
            origin.stores.add_recorded([line(number, at=origin.machine.now)])
        await origin.flush()
        kept = [number for number, _ in await lines(origin.stores)]
        assert kept[0] == 200
        assert len(kept) <= 12


async def test_old_records_expire_even_without_new_executions(tmp_path):
    async with source(tmp_path, history_keep_s=100.0) as origin:
        old = line(1, owner="schedules/default/z", at=origin.machine.now - 200.0)
        fresh = [FeatureRecord("schedules/default/a", n, 1, origin.machine.now, b"x") for n in range(5_000)]
        origin.stores.add_recorded([old, *fresh])
        await origin.flush()
        assert await origin.stores.recorded(old.owner, below=1 << 60, limit=1) == []
