"""The optimizer's rules on the history of a workflow function."""

import random

import pytest

from node.features.optimizer import rules
from node.features.optimizer.outline import WorkflowOutline
from node.features.optimizer.patches import set_field
from node.features.optimizer.safety import disturbs_function
from node.features.optimizer.suggestion import AddEdge
from node.language.loading.loader import load as load_definition
from node.language.plan import compile_plan
from tests.features.optimizer.rig import History
from tests.support.rigs.code_rig import CodeDriver

SOURCE = """
    @workflow(policy={"concurrency": {"max": 2}})
    async def order(ctx):
        await ctx.call("http", url="https://shop.example/quote")
        await ctx.with_policy(concurrency={"max": 2}).call(read, 1)
"""


@pytest.fixture
def stored(load):
    """Return the workflow's definition as it is stored, and its plan."""
    load(SOURCE)
    driver = CodeDriver()
    payload = driver.define(driver.definitions["order"]).payload
    return payload, compile_plan(load_definition(payload, packages=driver.packages)).control()


def test_the_rules_suggest_only_what_the_author_can_write_in_the_code(stored):
    payload, control = stored
    history, chance = History(), random.Random(1)
    for number in range(300):
        call = {"loop_path": (0,), "input_hash": "same", "limited_s": 1.0}
        hung = {"status": "failed", "error_code": "http_failed"} if number % 50 == 7 else {}
        request = ("http", 30.0 if hung else chance.uniform(0.1, 0.3), call | hung)
        history.add(("order", 0.001, {"items": 2}), request, ("read", 0.2, call | {"loop_path": (1,)}))
    found = [each for kind in rules.KINDS for each in history.found(kind, payload, control=control)]
    assert [edit.path for each in found for edit in each.edits] == [("data", "timeout")]
    assert "Python function" in found[0].needs_person


def test_no_suggestion_may_change_the_function_or_its_calls(stored):
    outline = WorkflowOutline(*stored)
    assert not disturbs_function(outline, [set_field("read", "policy.timeout_s", 5)])
    for edit in (
        set_field("order", "policy.timeout_s", 5),
        set_field("http", "data.url", "https://other.example/"),
        AddEdge("http", "read"),
    ):
        assert disturbs_function(outline, [edit])
