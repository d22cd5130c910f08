"""The rule `batch`."""

from __future__ import annotations

from functools import cache
from itertools import pairwise

import pytest

from node.coordinator.payload_validation import check_payload
from node.features.optimizer.patches import apply_edits
from tests.features.optimizer.patch_rig import formula, get, runs, stored
from tests.features.optimizer.rig import History, after, flow, step
from tests.seeds import some
from tests.transcripts import transcribed

DOUBLE = formula("one", "item.n * 2 + index")
ROWS = [{"n": 1, "to": None}, {"n": 2.5, "to": ["x", {"y": True}]}, {"n": 10**20, "to": "Ann"}]
INPUTS = [{"rows": rows} for rows in (ROWS, [], None, {"filtered": ROWS}, [{"to": 1}], 5)]


def looping(*body, before=(), **data):
    each = step("each", "for_each", **({} if before else {"items": "{{ inputs.rows }}"}) | data)
    edges = [(a["id"], b["id"]) for a, b in pairwise(body)]
    edges += [
        ("each", body[0]["id"], "item"),
        ("each", "end", "done"),
        *((one["id"], "each") for one in before),
    ]
    return flow(*before, each, *body, formula("end", "[input, node.each]"), edges=edges)


@cache
def history(work_us=50):
    made = History()
    for _ in range(30):
        items = [
            ("one", work_us / 1e6, {"loop_path": (at,), "queued_s": 0.02, "wall_us": work_us})
            for at in range(10)
        ]
        made.add(*items, ("each", 0.0, {"after": 0, "items": 10, "waited_s": 0.2 + work_us / 1e5}))
    return made


def found_in(payload, made=None):
    return (made or history()).found("batch", payload, **stored(payload))


SAME = {
    "an expression": looping(DOUBLE, max_concurrency=2),
    "bare names, and a second step": looping(
        formula("one", "{m: n + 1}"), formula("two", "m + input.m + index")
    ),
    "a set": looping(
        step(
            "one",
            "set",
            values={
                "n": "{{ n }}",
                "text": 'to "{{ to ?? null }}"/{{ n }}',
                "fixed": [1, {"a b": None}, "ü"],
            },
        )
    ),
    "items by the edge": looping(DOUBLE, before=[formula("rows", "inputs.rows")]),
    "null is no items": looping(DOUBLE, null_items="empty"),
    "written items, and a step outside": looping(
        formula("one", "[item, node.k]"), before=[formula("k", "7")], items=[1, "{{ input }}"]
    ),
    "in another loop": flow(
        step("outer", "for_each", items=[[1, 2], [3]]),
        step("each", "for_each", items="{{ item }}"),
        formula("one", "item + index"),
        edges=[("outer", "each", "item"), ("each", "one", "item")],
    ),
}


@pytest.mark.parametrize("name", some(list(SAME), 2))
async def test_map_steps_give_the_same_result_as_the_loop(name):
    [found] = found_in(SAME[name])
    assert found.needs_person
    assert after(SAME[name], found)["one"]["type"] == "map"
    async with runs() as cluster:
        assert "completed" in await cluster.compare(SAME[name], found, INPUTS)


async def test_a_map_step_fails_like_the_loop_if_null_would_leave_a_gap_in_a_text():
    payload = looping(step("one", "set", values={"text": "to {{ to }}"}))
    [found] = found_in(payload)
    assert check_payload(apply_edits(payload, found.edits)).valid
    async with runs() as cluster:
        statuses = await cluster.compare(payload, found, [{"rows": ROWS}, {"rows": ROWS[1:]}])
    assert statuses == ["failed", "completed"]


NO_PATCH = {
    "a request": looping(get("one")),
    "a Python step": looping(step("one", "price_of", {"effect": "pure"})),
    "failures are tolerated": looping(DOUBLE, tolerated_failures=1),
    "the items are bounded": looping(DOUBLE, max_iterations=5),
    "a later step reads the item": looping(DOUBLE, formula("two", "input + item.n")),
    "a step of the body is named": looping(DOUBLE, formula("two", "node.one")),
    "`items` is a field of the item": looping(formula("one", "items")),
    "the loop is read": looping(formula("one", "loop.index")),
    "the body has a policy": looping(formula("one", "1", {"queue": "q"})),
}


@pytest.mark.parametrize("name", some(list(NO_PATCH), 2))
def test_a_loop_that_map_steps_cannot_replace_is_left_alone(name):
    assert found_in(NO_PATCH[name]) == []


def test_a_loop_body_that_takes_longer_than_its_dispatch_is_left_alone():
    assert found_in(looping(DOUBLE), history(work_us=30_000)) == []


def row_of(policy, language=2):
    return flow(*(formula(id, "1", policy) for id in "abcd"), language=language)


def waiting(queued_s=0.02, **of_b):
    made = History()
    for _ in range(30):
        made.add(*((id, 0.0001, {"queued_s": queued_s} | (of_b if id == "b" else {})) for id in "abcd"))
    return made


async def test_steps_that_only_policies_keep_apart_become_one_task():
    payload = row_of({"timeout_s": 5, "retry": {}})
    [found] = found_in(payload, waiting())
    assert found.title == transcribed("a, b, c, d", "4")
    assert found.promise.low < 0.02 < found.promise.high < 0.05
    assert len(stored(apply_edits(payload, found.edits))["control"].segments) == 1
    async with runs() as cluster:
        assert await cluster.compare(payload, found, [{}]) == ["completed"]


def test_a_placement_policy_or_a_policy_that_took_effect_is_not_removed():
    assert found_in(row_of({"queue": "q"}), waiting()) == []
    assert found_in(row_of({"timeout_s": 5}), waiting(0.002)) == []
    [found] = found_in(row_of({"timeout_s": 5}), waiting(0.05, error_code="timeout"))
    assert found.steps == ("c", "d")
