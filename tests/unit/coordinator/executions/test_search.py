"""Filtering live and ended executions by text and time."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from node.coordinator.leader import chunked_scan
from node.coordinator.operations import TerminateOperation
from node.coordinator.state.store import history
from tests.unit.coordinator.plans import chain, done, failed
from tests.unit.coordinator.rig import running

pytestmark = pytest.mark.also_in("old-sqlite")

ONE = chain(1)


async def everything(engine, **filters):
    """Read all pages, and return (execution numbers, page count)."""
    seen: list[int] = []
    cursor, pages = None, 0
    while True:
        page = await engine.executions.page(cursor=cursor, limit=2, **filters)
        seen += [int(item.id, 16) for item in page.items]
        cursor, pages = page.cursor, pages + 1
        if cursor is None:
            return seen, pages


async def test_text_is_found_in_tags_and_errors_wherever_the_execution_is(tmp_path):
    def behave(task):
        number = int(task.execution_id, 16)
        if number == 9:
            return None
        return failed(message="No 100% match") if number % 4 == 0 else done(ONE, 0)

    async with running(tmp_path, {"plan": ONE}, behave=behave) as rig:
        for number in range(1, 10):
            await rig.engine.starts.start([rig.request(tags={"shop": f"Berlin-{number % 3}"})], wait_s=0.01)
            if number == 6:
                await rig.engine.replica.flush()
        assert (await everything(rig.engine, text="berlin-0"))[0] == [9, 6, 3]
        assert (await everything(rig.engine, text="100% match"))[0] == [8, 4]
        assert (await everything(rig.engine, text="100_"))[0] == []
        assert (await everything(rig.engine, text="' OR '' = '"))[0] == []
        assert (await everything(rig.engine, text="no 100%", status="completed"))[0] == []


async def test_an_unindexed_search_scans_in_chunks_and_misses_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(history, "SEARCHED_ROWS_MAX", 3)
    async with running(tmp_path, {"plan": ONE}) as rig:
        for number in range(1, 13):
            await rig.run(tags={"n": "rare" if number in (2, 3, 11) else "common"})
        await rig.engine.replica.flush()
        seen, pages = await everything(rig.engine, text="rare")
        assert seen == [11, 3, 2]
        assert pages >= 4


async def test_an_execution_that_ends_during_a_scan_is_listed_once(tmp_path, monkeypatch):
    monkeypatch.setattr(chunked_scan, "_READ_CHUNK_SIZE", 1)
    async with running(tmp_path, {"plan": ONE}, behave=lambda task: None) as rig:
        views = await rig.engine.starts.start([rig.request() for _ in range(3)])

        async def sleep(_: float) -> None:
            if views[0].id in rig.engine.replica.state.executions:
                await rig.engine.operations.execute(views[0].id, TerminateOperation())

        monkeypatch.setattr(chunked_scan, "asyncio", SimpleNamespace(sleep=sleep))
        page = await rig.engine.executions.page()
        assert [(item.id, item.status) for item in page.items] == [
            (views[2].id, "running"),
            (views[1].id, "running"),
            (views[0].id, "terminated"),
        ]


async def test_time_filters_apply_to_the_creation_time(tmp_path):
    async with running(tmp_path, {"plan": ONE}) as rig:
        views = [await rig.run() for _ in range(6)]
        await rig.engine.replica.flush()
        third, fifth = views[2].created_at, views[4].created_at
        expected = [int(view.id, 16) for view in reversed(views) if third <= view.created_at < fifth]
        assert (await everything(rig.engine, since=third, until=fifth))[0] == expected
