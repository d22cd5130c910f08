"""Policy keys that read a loop's `item`: the runner computes them, and the coordinator applies them."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from node.coordinator.compiler import language_compiler
from node.coordinator.leader.workers.task_builder import task_for
from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import Stage, spawn_of
from node.coordinator.state.flow_control.slots import key_value
from node.errors import RequestInvalid
from node.features.debugging.bundles.format.visitor import FieldContent, RecordingVisitor
from node.features.editor.test_runs.planning.context import ResolutionContext
from node.features.editor.test_runs.planning.derive import derive_test_run
from node.features.editor.test_runs.planning.editor_workflow import EditorWorkflow, parse_workflow_json
from node.language import codec
from node.language.steps.base import Services
from node.schema.feature_levels import LEVEL_0_23
from node.values.class_keys import ClassKeys
from node.values.classified_format import KeyScope
from node.values.encryption import DataKey, TenantEncryptor
from node.worker.data_protection.task_access import NO_ACCESS, TaskAccess
from node.worker.runtime.segment_executor import SegmentExecutor
from tests.property.language.classified_runs import TENANT_KEY, Run
from tests.support.rigs.classified_data import flow, step
from tests.unit.coordinator.plans import Machine, done, open_attempts

ORDERS = [{"customer": "a"}, {"customer": "a"}, {"customer": "b"}]
BY_CUSTOMER = {"concurrency": {"key": "item.customer", "max": 1}}
COUNTING = flow(
    step("zero", "number", value=0),
    step("rounds", "while_loop", condition="input < 2"),
    step("next", "expression", {"policy": {"concurrency": {"key": "item", "max": 1}}}, expression="item + 1"),
    edges="zero>rounds rounds.body>next",
)


def loop(policy, items=ORDERS, **more):
    each = step("each", "for_each", items=items, max_concurrency=10)
    return flow(each, step("pay", "number", {"policy": policy}, value=1), edges="each.item>pay", **more)


def compiled(workflow):
    return language_compiler()(json.dumps(workflow).encode())


class Spawned(Machine):
    """An execution whose first step, a loop, has been run by a runner's code. `result` is not reported yet."""

    def __init__(self, workflow, access=NO_ACCESS, tenant="default"):
        found = compiled(workflow)
        self.plan = found.control
        super().__init__(self.plan)
        self.do(c.RaiseLevel(LEVEL_0_23))
        self.x = self.start(self.plan, context=codec.encode({"shop": "s"}), tenant=tenant)
        runner = SegmentExecutor(Services())
        task = task_for(self.fx.ready[0], None)
        self.result = runner.run_now(runner.load(found.plan, found.payload), task, access)

    def stages(self):
        return [stage for _, path, stage in open_attempts(self.x) if path]


def test_items_with_one_key_run_one_at_a_time_and_others_beside_them():
    m = Spawned(loop(BY_CUSTOMER))
    m.report(m.x, 0, m.result)
    assert m.stages() == [Stage.ACTIVE, Stage.SLOT, Stage.ACTIVE]
    assert spawn_of(m.attempt(m.x, 0).loop) == m.result.spawn
    m.report(m.x, 1, done(m.plan, 1), path=(0,))
    assert m.stages() == [Stage.ACTIVE, Stage.ACTIVE]


def test_rate_and_fairness_keys_read_the_item_beside_inputs_and_tenant():
    rate, fairness = (
        {"key": "item.customer", "per_second": 1},
        {"key": "tenant + inputs.shop + item.customer"},
    )
    m = Spawned(loop({"rate": rate, "fairness": fairness}), TaskAccess(None, None, "t"), "t")
    ready = m.report(m.x, 0, m.result).ready
    assert m.stages() == [Stage.ACTIVE, Stage.RATE, Stage.ACTIVE]
    assert [key_value(m.x, each.scope, each.program.shares[1]) for each in ready] == ["tsa", "tsb"]


def test_a_while_loop_computes_the_key_of_each_iteration():
    spawns = [each.result.spawn for each in Run({"main": COUNTING}, None, {}, "").done if each.result.spawn]
    assert [spawn.keys for spawn in spawns] == [{"item": ["0"]}, {"item": ["1"]}]


def test_an_item_without_a_key_fails_the_loop_before_any_item_runs():
    result = Spawned(loop(BY_CUSTOMER, [*ORDERS, {"customer": ["private"]}])).result
    assert (result.spawn, result.error.code, result.error.node) == (None, "expression", "each")
    assert "private" not in result.error.message


def test_a_report_with_too_few_keys_is_invalid():
    m = Spawned(loop(BY_CUSTOMER))
    m.report(m.x, 0, replace(m.result, spawn=replace(m.result.spawn, keys={"item.customer": ["a"]})))
    assert m.x.error.code == "result_invalid"


@pytest.mark.parametrize(
    ("key", "personal", "is_masked"),
    [
        ("item", "items", True),
        ("item", "shop", False),
        ("inputs.shop + item", "shop", True),
        ("inputs['sh' + 'op'] + item", "shop", True),
    ],
)
def test_a_key_is_masked_if_personal_data_goes_into_it(key, personal, is_masked):
    inputs = {"items": {"type": "array"}, "shop": {"type": "string"}}
    inputs[personal]["class"] = "personal"
    workflow = loop({"concurrency": {"key": key, "max": 1}}, "{{ inputs.items }}", inputs=inputs)
    run = Run({"main": workflow}, None, {"items": ["a"], "shop": ""}, "")
    masked = ClassKeys(TENANT_KEY).encryptor(KeyScope(b"", ())).hash_text("key", "a")
    assert run.done[0].result.spawn.keys == {key: [masked if is_masked else "a"]}


def test_keys_hold_neither_secrets_nor_the_values_of_an_encrypted_tenant():
    secret, encryptor = (
        "correct-horse-battery",
        TenantEncryptor([DataKey(b"key1", b"k" * 32)], b"key1", b"s" * 12),
    )
    workflow = loop({"concurrency": {"key": "item", "max": 1}}, [secret])
    assert Spawned(workflow, TaskAccess(None, {"PASS": secret})).result.spawn.keys == {
        "item": ["[secret PASS]"]
    }
    assert Spawned(workflow, TaskAccess(encryptor, None)).result.spawn.keys == {
        "item": [encryptor.hash_text("key", secret)]
    }


def test_a_debug_bundle_masks_the_keys_and_still_finds_them_by_expression():
    class Masking(RecordingVisitor):
        def text(self, has: FieldContent, text: str) -> str:
            return text.upper()

    m = Spawned(loop(BY_CUSTOMER))
    m.report(m.x, 0, m.result)
    for holder in (m.result.spawn, m.attempt(m.x, 0).loop):
        assert Masking().visit(holder).keys == {"item.customer": ["A", "A", "B"]}
    assert Masking().visit(m.x.scopes[1, (2,)]).item_keys == {"item.customer": "B"}


@pytest.mark.parametrize(
    ("workflow", "place"),
    [
        ({**loop({}), "policy": BY_CUSTOMER}, "policy"),
        (flow(step("a", "number", {"policy": BY_CUSTOMER}, value=1)), "nodes[0].policy"),
    ],
)
def test_item_is_refused_outside_of_a_loop(workflow, place):
    with pytest.raises(RequestInvalid) as refused:
        compiled(workflow)
    assert [problem.path for problem in refused.value.problems] == [f"{place}.concurrency.key"]


@pytest.mark.parametrize("extent", ["step", "up_to", "to_end"])
@pytest.mark.parametrize("workflow", [loop(BY_CUSTOMER), COUNTING], ids=["for_each", "while_loop"])
def test_a_test_run_of_a_step_with_an_item_key_is_valid(workflow, extent):
    draft = EditorWorkflow(parse_workflow_json(json.dumps(workflow).encode()), {})
    derived = derive_test_run(
        ResolutionContext(workflow=draft, now=lambda: datetime.now(UTC)),
        workflow["nodes"][-1]["id"],
        extent,
    )
    assert b"item" in compiled(derived.definition).control_bytes
