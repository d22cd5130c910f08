"""The rule `cache`."""

from __future__ import annotations

import json
from functools import cache

import pytest

from node.coordinator.state.flow_control.keyed_state import KeyedLimits
from node.coordinator.state.limits import Limits
from node.features.optimizer.patches import apply_edits
from tests.features.optimizer.patch_rig import formula, get, runs, stored
from tests.features.optimizer.rig import History, after, flow, step
from tests.seeds import some
from tests.transcripts import transcribed

QUOTE = get("quote", "{{ inputs.sku }}")
USE = formula("use", "[input, inputs.n]")
INPUTS = [{"sku": sku, "n": n} for n, sku in enumerate(["a", "b", "a", "bad", "bad", "b", 1, "1"])]


def history(count=100, *, different=4, every_s=10, ran_s=0.2, **columns):
    made = History()
    for number in range(count):
        row = {"input_hash": f"{number % different:016x}", "queued_s": 0.002, "bytes_out": 100}
        row |= {name: each(number) if callable(each) else each for name, each in columns.items()}
        made.add(("quote", ran_s, row), at=number * every_s)
    return made


usual = cache(history)


def found_in(payload, made=None):
    return (made or usual()).found("cache", payload, **stored(payload))


def test_repeated_requests_give_a_suggestion_that_predicts_misses_and_needs_review():
    [found] = found_in(flow(QUOTE, USE))
    assert (found.promise.measure, found.promise.step, found.promise.before) == ("attempts", "quote", 1)
    assert found.promise.low < 0.08 < found.promise.high < 0.2  # four misses in each of two cache periods
    assert found.could_differ[0] == transcribed("10 min")
    assert found.needs_person
    assert found.evidence.weight == 92


SKU = formula("sku", "inputs.sku")
SAME = {
    "the first step": flow(QUOTE, USE),
    "the last step": flow(QUOTE),
    "it uses its edge": flow(SKU, get("quote", "{{ input }}"), USE),
    "a header differs": flow(get("quote", headers={"x-for": "{{ inputs.sku }}"}), USE),
    "parts that would make the same text": flow(
        get(
            "quote",
            query={"a": "{{ inputs.n % 2 == 0 ? 'x' : '' }}", "b": "{{ inputs.n % 2 == 0 ? '' : 'x' }}"},
        )
    ),
    "others name it": flow(
        QUOTE,
        formula("between", "1"),
        step("use", "set", values={"of": ["{{ node.quote.asked }}"], "again": "{{ node['quote'] }}"}),
    ),
    "it is the first input of a join": flow(
        QUOTE, formula("k", "7"), step("j", "join"), edges=[("quote", "j"), ("k", "j")]
    ),
    "it has an error port": flow(
        QUOTE,
        USE,
        formula("sorry", "input.error.code"),
        edges=[("quote", "use"), ("quote", "sorry", "error")],
    ),
    "it has guards": flow(
        QUOTE, step("again", "retry", max_attempts=1), step("soon", "timeout", timeout="9s"), USE
    ),
    "in a branch": flow(
        step("go", "condition", condition="inputs.n > 1"),
        QUOTE,
        formula("no", "0"),
        edges=[("go", "quote", "true"), ("go", "no", "false")],
    ),
    "in a loop": flow(
        step("each", "for_each", items=["{{ inputs.sku }}", "c"]),
        step("quote", "price_of"),
        edges=[("each", "quote", "item")],
    ),
    "a Python step behind an edge": flow(SKU, step("quote", "price_of"), USE),
    "a Python step whose input is a field": flow(step("quote", "price_of", sku="of {{ inputs.sku }}"), USE),
    "a task whose input is an argument": flow(
        step("quote", "task", step="price_of", args={"sku": "{{ inputs.sku }}"}), USE
    ),
    "a task that takes no input": flow(
        formula("n", "inputs.n"), step("quote", "task", step="rate_of", args={"of": "{{ inputs.sku }}"}), USE
    ),
}


@pytest.mark.parametrize("name", some(list(SAME), 2))
async def test_the_patch_gives_the_same_results_and_a_hit_runs_nothing(name):
    [found] = found_in(SAME[name])
    async with runs() as cluster:
        assert "completed" in await cluster.compare(SAME[name], found, INPUTS)
        view = await cluster.engine.run(json.loads(apply_edits(SAME[name], found.edits)), INPUTS[2])
        assert view.status == "completed"
        assert "quote" not in view.node_results
        assert cluster.engine.engine.replica.state.keyed.cache


async def test_a_full_cache_and_a_key_that_cannot_be_made_change_nothing():
    payload = SAME["it has an error port"]
    [found] = found_in(payload)
    async with runs(limits=Limits(keyed=KeyedLimits(cache_keys_max=1))) as cluster:
        assert set(await cluster.compare(payload, found, [*INPUTS, {"n": 1}])) == {"completed"}


def test_facts_name_the_step_that_has_the_value():
    payload = flow(QUOTE, USE, facts={"asked": "node.quote.asked"})
    [found] = found_in(payload)
    assert json.loads(apply_edits(payload, found.edits))["facts"] == {"asked": "node.quote_value.asked"}


def test_cache_keys_differ_by_workflow_and_step_definition_and_contain_no_secret():
    def key(workflow, **data):
        made, payload = history(), flow(get("quote", "{{ inputs.sku }}", **data))
        made.workflow = workflow
        for row in (*made.rows.executions, *made.rows.steps):
            row.workflow = workflow
        return after(payload, found_in(payload, made)[0])["quote_get"]["data"]["cache_key"]

    keys = {key("order"), key("other"), key("order", headers={"authorization": "{{ secrets.KEY }}"})}
    assert len(keys) == 3
    assert "secrets" not in "".join(keys)


NO_PATCH = {
    "it polls": flow(
        step("until", "while_loop", condition="index < 3"), QUOTE, edges=[("until", "quote", "body")]
    ),
    "it reads what was written": flow(get("put", method="PUT"), QUOTE),
    "a fallback would be kept": flow(QUOTE, step("safe", "try_catch")),
    "it gives cookies": flow(get("quote", response="full")),
    "a secret is chosen by an input": flow(get("quote", "{{ sha256(secrets.KEY + inputs.sku) }}")),
    "it asks for the moment": flow(get("quote", "{{ day(now()) }}")),
    "its answer chooses a port": flow(QUOTE, USE, edges=[("quote", "use", "found")]),
    "its failure is read by name": flow(
        QUOTE, USE, formula("sorry", "node.quote"), edges=[("quote", "use"), ("quote", "sorry", "error")]
    ),
    "it has marks": flow(QUOTE, subject="inputs.sku"),
    "level 1": flow(get("quote"), language=1),
}


@pytest.mark.parametrize("name", some(list(NO_PATCH), 2))
def test_nothing_is_suggested_if_no_patch_is_correct(name):
    assert found_in(NO_PATCH[name]) == []


def test_a_cached_step_gets_no_second_cache():
    [found] = found_in(flow(QUOTE, USE))
    assert found_in(apply_edits(flow(QUOTE, USE), found.edits)) == []


NO_GAIN = {
    "each question is another": {"different": 100},
    "they repeat after more than 10 min": {"every_s": 200},
    "they are all under way together": {"every_s": 0.001},
    "the service is as fast as the cache": {"ran_s": 0.01},
    "nothing was hashed": {"input_hash": None},
    "the answers change": {"bytes_out": lambda number: 100 + number},
    "the answers are big": {"bytes_out": 2**20},
    "there are no answers": {"status": "failed"},
}


@pytest.mark.parametrize("name", some(list(NO_GAIN), 2))
def test_nothing_is_suggested_if_a_cache_would_not_help(name):
    assert found_in(flow(QUOTE, USE), history(**NO_GAIN[name])) == []
