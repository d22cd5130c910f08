"""Executions under legal hold are exempt from retention until the hold is released, and do not delay the deletion of
others.
"""

from __future__ import annotations

import pytest

from node.authorization.tenants import key_of
from node.cluster.leader_watch import LeaderWatch
from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.store import history
from node.coordinator.state.store.retention_exemptions import RetentionExemptions
from node.coordinator.state.store.stores import Stores
from node.coordinator.state.tables import encode
from node.features.executions.step_logs.background import StepLogService
from node.features.executions.step_logs.retention_exemptions import retention_exempt_among
from node.features.executions.step_logs.store import StepLogSettings
from tests.features.executions.step_logs.test_store import line
from tests.support.rigs.cluster_rig import Links, MemoryCalls
from tests.unit.coordinator.plans import chain, done
from tests.unit.coordinator.rig import running
from tests.unit.coordinator.storage.test_history_copy import (
    PLAN,
    Source,
    copy_all,
    known,
    open_target_stores,
    source,
)

LEGAL_HOLDS = RetentionExemptions(frozenset({"named"}), frozenset({key_of("default", "held")}))
OTHER = chain(1, effect="write")
DAY_S = 86_400.0


def start(origin: Source, id: str, workflow: str = "free", plan=PLAN):
    x = origin.machine.start(plan, id, tags={"all": "of them"})
    x.workflow_id = workflow
    origin.stores.add_recorded([FeatureRecord(f"read/{id}", 1, x.number, origin.machine.now, b"")])
    return x


def end(origin: Source, x, plan=PLAN, after: float = 1.0) -> None:
    origin.stores.add_ended(origin.machine.report(x, 0, done(plan, 0), after=after).finished)
    origin.index += 2


async def ids_with_read_records(stores: Stores) -> set[str]:
    rows = await stores.read_history(
        lambda reader: reader._connection.execute("SELECT owner FROM records").fetchall()
    )
    return {owner.removeprefix("read/") for (owner,) in rows}


async def flushes(origin: Source, count: int = 12) -> None:
    for _ in range(count):
        await origin.flush()


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch):
    monkeypatch.setattr(history, "RETENTION_ROWS_PER_FLUSH", 3)


@pytest.mark.parametrize("settings", [{"history_keep_s": 100.0}, {"history_keep_max": 1}])
async def test_a_legal_hold_retains_executions_with_their_tags_plans_and_read_records(tmp_path, settings):
    async with source(tmp_path, **settings) as origin:
        stores = origin.stores
        stores.exemptions = lambda: LEGAL_HOLDS
        origin.machine = type(origin.machine)(PLAN, OTHER)
        late = start(origin, "late")
        start(origin, "live", "held")
        held = {f"h{number}" for number in range(12)}
        for id in held:
            end(origin, start(origin, id, "held"))
            end(origin, start(origin, f"beside {id}"))
        end(origin, start(origin, "named", plan=OTHER), OTHER)
        await origin.flush()
        end(origin, late, after=DAY_S)
        await flushes(origin)
        for id in ("later", "last"):
            end(origin, start(origin, id), after=DAY_S)
            await flushes(origin)
        assert (
            set(await known(stores))
            == set(await known(stores, ("all", "of them")))
            == held | {"named", "last"}
        )
        assert await stores.read_history(lambda reader: reader.record("named"))
        assert await ids_with_read_records(stores) - {"last"} == held | {"named", "live"}

        stores.exemptions = lambda: RetentionExemptions(LEGAL_HOLDS.executions)
        await flushes(origin)
        assert await known(stores) == ["last", "named"]
        assert await ids_with_read_records(stores) - {"last"} == {"named"}
        stores.exemptions = RetentionExemptions
        await origin.flush()
        assert await known(stores) == ["last"]


async def test_a_new_voter_copies_executions_under_legal_hold_regardless_of_age(tmp_path):
    async with source(tmp_path) as origin:
        for id, workflow in (("named", "free"), ("gone", "free"), ("h", "held"), ("last", "free")):
            end(origin, start(origin, id, workflow), after=DAY_S)
        await origin.flush()
        index, snapshot = origin.snapshot()
        with open_target_stores(tmp_path, history_keep_s=100.0) as stores:
            stores.exemptions = lambda: LEGAL_HOLDS
            state, _ = stores.install(index, [snapshot])
            await copy_all(stores, origin)
            assert await known(stores) == ["last", "h", "named"]
            stores.begin(state, index + 1, 1)
            await stores.finish(state)
            assert await ids_with_read_records(stores) == {"named", "h"}


async def test_the_cost_of_a_flush_does_not_grow_with_executions_under_legal_hold(tmp_path):
    async def steps(count: int) -> int:
        async with source(tmp_path / str(count), history_keep_max=1) as origin:
            origin.stores.exemptions = lambda: LEGAL_HOLDS
            for number in range(count):
                end(origin, start(origin, str(number), "held"))
            await origin.flush()
            taken: list[None] = []
            origin.stores._history._connection.set_progress_handler(lambda: taken.append(None), 1)
            for id in "abc":
                end(origin, start(origin, id))
                await origin.flush()
            assert (await known(origin.stores))[:2] == ["c", str(count - 1)]
            return len(taken)

    assert await steps(300) < 1.2 * await steps(30)


async def test_a_legal_hold_on_a_workflow_covers_live_unflushed_and_stored_executions(tmp_path):
    async with running(tmp_path, {"plan": PLAN}) as rig:
        written = await rig.run()
        await rig.engine.replica.flush()
        unwritten = await rig.run()
        rig.workers.behave = lambda task: None
        (live,) = await rig.engine.starts.start([rig.request()])
        ids = [written.id, unwritten.id, live.id, "named"]
        rig.engine.stores.exemptions = lambda: LEGAL_HOLDS
        assert await retention_exempt_among(rig.engine, ids) == {"named"}
        rig.engine.stores.exemptions = lambda: RetentionExemptions(
            workflows=frozenset({key_of("default", live.workflow_id)})
        )
        assert await retention_exempt_among(rig.engine, ids) == set(ids[:3])


async def test_step_logs_under_legal_hold_outlast_other_logs(tmp_path):
    async with running(tmp_path, {"plan": PLAN}) as rig:
        rig.engine.stores.exemptions = lambda: LEGAL_HOLDS
        logs = StepLogService(
            node_id="a",
            calls=MemoryCalls(Links(), "a"),
            watch=LeaderWatch(),
            voters=frozenset,
            data_dir=tmp_path,
            coordinator=rig.engine,
            settings=StepLogSettings(bytes_max=1),
        )
        keys = ("named", "free", "named/stream", "free/stream")
        await logs._on_copy("a", encode([line(number, execution=key) for number, key in enumerate(keys)]))
        assert [len(await logs.read(key)) for key in keys] == [1, 0, 1, 0]
        await logs.close()
