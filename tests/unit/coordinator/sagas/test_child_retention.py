"""Retention spares the completed children that a live ancestor may still compensate."""

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.executions.compensable_children import COMPENSABLE_CHILDREN, CompensableChildren
from node.coordinator.state.resources.payloads import PayloadTable
from tests.support.rigs.saga_rig import ROOT, step, workflow
from tests.unit.coordinator.privacy.test_retention_exemptions import DAY_S, end, flushes, start
from tests.unit.coordinator.sagas.test_compensation import call, trip
from tests.unit.coordinator.storage.test_history_copy import known, source


@pytest.mark.parametrize("ending", ["complete", "cancel", "terminate"])
def test_children_and_grandchildren_are_retained_until_the_root_ends(driver, ending):
    driver.register("trip", trip())
    driver.register("middle", workflow([call()]))
    nodes = [step("call", "sub_workflow", workflow_id="middle"), step("go", "wait_signal", name="go")]
    driver.start(workflow(nodes, "call go"))
    driver.run()
    children = COMPENSABLE_CHILDREN.of(driver.state)
    assert set(children) == driver.executions.keys() - {ROOT}
    assert len(children) == 2
    if ending == "complete":
        driver.signal("go")
    else:
        driver.apply(c.Cancel(ROOT, "") if ending == "cancel" else c.Terminate(ROOT, "", "", ""))
    driver.run()
    assert (driver.state.executions, children, children._by_parent) == ({}, {}, {})


@pytest.mark.parametrize("settings", [{"history_keep_s": 100.0}, {"history_keep_max": 1}])
async def test_the_record_and_definition_of_a_retained_child_outlive_retention(tmp_path, settings):
    async with source(tmp_path, **settings) as origin:
        state = origin.machine.state
        end(origin, start(origin, "child"))
        end(origin, start(origin, "other"))
        COMPENSABLE_CHILDREN.of(state).add("child", "parent", (), state.payloads)
        end(origin, start(origin, "last"), after=DAY_S)
        await flushes(origin)
        assert await known(origin.stores) == ["last", "child"]
        assert await origin.stores.read_history(lambda reader: reader.record("child"))
        COMPENSABLE_CHILDREN.of(state).release("parent", state.payloads)
        await flushes(origin)
        assert await known(origin.stores) == ["last"]


def test_a_loaded_table_releases_descendants():
    children, loaded, payloads = CompensableChildren(), CompensableChildren(), PayloadTable()
    for id, parent in (("grandchild", "child"), ("child", "root"), ("cousin", "other")):
        children.add(id, parent, (), payloads)
    loaded.load(children.items())
    loaded.release("root", payloads)
    assert list(loaded) == ["cousin"]
