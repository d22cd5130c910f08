"""The rows of a tenant that moves between partitions are in the tables exactly once."""

import pytest

from node.features.analytics.store import jobs
from tests.features.analytics.store.ingester_rig import voter

pytestmark = pytest.mark.also_in("old-sqlite")


async def test_only_executions_that_did_not_come_with_the_history_are_added(tmp_path):
    async with voter(tmp_path / "source") as source, voter(tmp_path / "target") as target:
        for id in ("old", "ingested", "waiting"):
            source.run(id)
        await source.take()
        target.run("ingested")
        await target.take()
        target.run("waiting")
        await target.flush()
        [part] = source.parts()
        assert [target.adopt(source, part, source=0) for _ in range(2)] == [1, 1]
        await target.take()
        assert target.ids() == ["old", "ingested", "waiting"]
        assert target.sql("SELECT count(*) FROM steps") == source.sql("SELECT count(*) FROM steps")


async def test_a_voter_that_missed_a_departure_deletes_only_the_earlier_stay(tmp_path):
    async with voter(tmp_path / "late") as late, voter(tmp_path / "stale") as stale:
        for each in (late, stale):
            each.run("before", fails=True)
            each.retry("before")
            await each.take()
        late.run("after")
        await late.take()
        late.departed = {"default": jobs.DepartedTenant(1, up_to=2, is_gone=False)}
        [part] = stale.parts()
        assert late.adopt(stale, part) == 0
        assert late.ids() == ["after"]
        late.adopt(stale, part, source=3)
        assert late.ids() == ["before", "after"]
        late.departed = {"default": jobs.DepartedTenant(3, up_to=3, is_gone=True)}
        late.do(jobs.PurgeRetiredFiles(compacts=True))
        assert not late.files()
