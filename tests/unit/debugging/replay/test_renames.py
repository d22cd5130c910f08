"""Tests for matching the steps of one definition to those of another."""

import json
import random
from pathlib import Path

import pytest

from node.features.debugging.replay.renames import match_steps
from node.language.analysis.renamer import with_steps_renamed
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.plan import compile_plan

ROOT = Path(__file__).parents[4]


def flow(*edges, level=2, **steps):
    """A step is an expression, or (type, data); an edge is `source>target`."""
    nodes = [
        {"id": id, "type": kind, "data": data}
        for id, step in steps.items()
        for kind, data in [("expression", {"expression": step}) if isinstance(step, str) else step]
    ]
    ends = [dict(zip(("source", "target"), edge.split(">"), strict=True)) for edge in edges]
    return {"language": level, "nodes": nodes, "edges": ends}


def pairs(old, new):
    return match_steps(
        *[compile_plan(load(json.dumps(each).encode(), for_others=True)) for each in (old, new)]
    )


def get(url):
    return "http", {"url": f"https://shop.example/{url}"}


ORDER = flow(
    "a>b", "b>c", "c>d", a="inputs.n", b="node.a * 2", c=get("{{ node.b }}/{{ node.a }}"), d="node.c.total"
)


def test_steps_are_found_under_other_ids_with_the_expressions_that_name_them():
    names = {"a": "my-count", "c": "fetch"}
    found = pairs(ORDER, with_steps_renamed(ORDER, names).workflow)
    assert found.renamed == names
    assert found.old_ids == {"my-count": "a", "b": "b", "fetch": "c", "d": "d"}


@pytest.mark.parametrize("names", [{"a": "b", "b": "a"}, {"a": "b", "b": "c", "c": "e"}])
def test_swapped_or_shifted_ids_are_matched_alongside_a_change(names):
    new = with_steps_renamed(ORDER, names).workflow
    assert pairs(ORDER, new).renamed == names
    new["nodes"][3]["data"]["expression"] += " + 1"
    assert pairs(ORDER, new).renamed == names


def test_identical_steps_are_distinguished_by_their_neighbours():
    old = flow("x>p", "y>q", x="1", y="2", p=get("{{ input }}"), q=get("{{ input }}"))
    for names in ({"p": "q", "q": "p"}, {"p": "z", "q": "a"}):
        assert pairs(old, with_steps_renamed(old, names).workflow).renamed == names


def test_two_steps_that_swap_their_data_are_changed_and_not_renamed():
    old = flow(a="1", b="2", c="node.a - node.b")
    assert pairs(old, flow(a="2", b="1", c="node.a - node.b")).new_ids == {"a": "a", "b": "b", "c": "c"}


def test_a_step_that_is_renamed_and_changed_is_found_by_its_place():
    new = with_steps_renamed(ORDER, {"c": "fetch"}).workflow
    new["nodes"][2]["data"]["method"] = "POST"
    assert pairs(ORDER, new).renamed == {"c": "fetch"}


def test_a_renamed_step_is_matched_after_a_new_step_and_with_other_whitespace():
    old = flow("a>b", "b>c", a="1", b=get("{{input}}"), c="input")
    new = flow("a>n", "n>fetch", "fetch>c", a="1", n="input + 1", fetch=get("{{ input }}"), c="input")
    assert pairs(old, new).new_ids == {"a": "a", "b": "fetch", "c": "c"}


def test_steps_that_are_gone_or_new_have_no_pair():
    wait = "delay", {"duration": "1s"}
    old = flow("a>b", "b>c", a=wait, b=wait, c=wait)
    assert pairs(old, flow("b>c", b=wait, c=wait)).new_ids == {"b": "b", "c": "c"}
    assert pairs(old, flow("a>b", "b>n", a=wait, b=wait, n=get("x"))).new_ids == {"a": "a", "b": "b"}


def test_a_step_may_take_the_id_of_one_that_is_gone():
    old = flow("a>b", "b>c", "c>d", a="1", b=get("x"), c="input.n", d=("delay", {"duration": "1s"}))
    new = flow("a>d", "d>c", a="1", d=get("x"), c="input.n")
    assert pairs(old, new).new_ids == {"a": "a", "b": "d", "c": "c"}


def test_level_1_is_followed_too():
    old = flow("a>c", "b>c", level=1, a=("number", {"value": 1}), b=("number", {"value": 2}), c="node.a + 1")
    names = {"a": "b", "b": "first"}
    assert pairs(old, with_steps_renamed(old, names).workflow).renamed == names


def test_a_long_chain_of_steps_that_are_all_alike_is_followed():
    ids = [f"s{n}" for n in range(200)]
    old = flow(*map("{}>{}".format, ids, ids[1:], strict=False), **dict.fromkeys(ids, "input"))
    names = dict(zip(ids, reversed(ids), strict=True))
    assert pairs(old, with_steps_renamed(old, names).workflow).new_ids == names


def test_all_examples_are_followed_with_their_ids_shuffled():
    rng, count = random.Random(1), 0
    for path in sorted([*ROOT.glob("examples/*.json"), *ROOT.glob("templates/*/workflow.json")]):
        old = json.loads(path.read_text())
        ids = [node["id"] for node in old.get("nodes", ())]
        names = dict(zip(ids, rng.sample(ids, len(ids)), strict=True))
        new, left = with_steps_renamed(old, names)
        rng.shuffle(new.get("nodes", []))
        try:
            found = pairs(old, new)
        except LoadError:
            continue
        count += not left
        assert left or found.new_ids == names, path
    assert count > 20
