"""Tests the static data flow through compensations, `finally` steps and restarts."""

import json

from node.language.classification.propagation import classified_flow_of
from node.language.loading.loader import load
from node.language.plan import compile_plan
from tests.support.rigs.saga_rig import step, workflow


def flow_of(definition):
    inputs = {"who": {"type": "string", "class": "personal"}}
    return classified_flow_of(compile_plan(load(json.dumps(definition | {"inputs": inputs}).encode())), None)


def value(id, expression, **policy):
    return step(id, "expression", policy, expression=expression)


def test_a_compensation_has_the_classes_of_its_item_and_does_not_add_its_own_to_the_loop():
    def flow(items, undo):
        nodes = [
            step("each", "for_each", items=items),
            value("book", "1", undo="unbook"),
            value("unbook", undo),
        ]
        return flow_of(workflow(nodes, "each:item book")).results

    assert flow("{{ [inputs.who] }}", "item")["unbook"] == ("personal",)
    assert flow("{{ [1] }}", "inputs.who") == {"each": (), "book": (), "unbook": ("personal",)}


def test_the_outcome_has_the_classes_of_every_failure():
    nodes = [value("read", "inputs.who") | {"class": "none"}, value("close", "input.error")]
    assert flow_of(workflow(nodes, **{"finally": "close"})).results == {"read": (), "close": ("personal",)}


def test_a_restart_classifies_the_inputs_that_it_fills_with_classified_values():
    again = step("again", "restart", inputs={"who": "x", "note": "{{ inputs.who }}", "n": 1})
    flow = flow_of(workflow([value("note", "inputs.note"), value("n", "inputs.n"), again], "note again"))
    assert (flow.results["note"], flow.results["n"]) == (("personal",), ())
