"""A trial is an execution: its moments show what its steps saw, and origins end at what it was given."""

from __future__ import annotations

from tests.features.trials.conftest import Bench
from tests.marked import flow, step


def test_a_trial_inside_of_a_loop_has_the_index_of_its_item_and_says_what_it_was_given(bench: Bench) -> None:
    workflow = flow(
        step("rate", "expression", expression="2"),
        step("each", "for_each", items=[10, 20, 30]),
        step("it", "expression", expression="item * node.rate + index"),
        edges="rate>each each.item>it",
    )
    trial = bench.trial(workflow, "it", item=2)
    path = f"executions/{trial['id']}"
    found = bench.post(f"{path}/evaluate", expression="node.it == 62", first=True)
    there = {"at": found["at"], "step": "it"}
    assert bench.post(f"{path}/evaluate", expression="[item, index]", **there)["value"] == [30, 2]
    origin = bench.post(f"{path}/origin", expression="node.it", **there)["origin"]
    assert origin["text"] == "item * node.rate + index"
    assert [(each["value"], each["kind"]) for each in origin["from"]] == [
        (30, "given"),
        (2, "given"),
        (2, "runtime"),
    ]
