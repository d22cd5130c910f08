"""Tests for diffs and three-way merges of definitions, and for the formatting of the output."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.language.loading.source import read_source
from node.language.versions.difference import (
    ABSENT,
    Tree,
    diff_definitions,
    edges_of,
    steps_of,
    summarize_changes,
)
from node.language.versions.fingerprint import definition_fingerprint
from node.language.versions.layout import as_json, format_json_like, parse_tree
from node.language.versions.three_way_merge import merge_definitions
from node.language.versions.yaml_layout import as_yaml, merge_yaml_text
from tests.support.nodes.node_process import ROOT
from tests.transcripts import Transcribed, transcribed


def flow(steps: str, edges: str = "", top: Tree | None = None, **fields: Tree) -> Any:
    """Build a definition in which each letter is a step, as in `flow("ab", "ab", b={...})`."""
    nodes = [{"id": id, "type": "expression", **fields.get(id, {})} for id in steps]
    lines = [{"source": edge[0], "target": edge[1]} for edge in edges.split()]
    return parse_tree(json.dumps({"language": 2, "nodes": nodes, "edges": lines, **(top or {})}))


def expression_data(expression: Any, **more: Any) -> Tree:
    return {"data": {"expression": expression, **more}}


def clean(base: Tree, ours: Tree, theirs: Tree) -> Tree:
    tree, conflicts = merge_definitions(base, ours, theirs)
    assert conflicts == []
    return tree


def test_a_diff_lists_steps_fields_and_edges_but_not_layout() -> None:
    before = flow("abc", "ab bc", a=expression_data(1), b={"position": {"x": 1}})
    changes = diff_definitions(before, flow("abd", "ab bd", a=expression_data(True, width=None)))
    assert [(each.kind, each.name, each.field) for each in changes] == [
        ("changed", "a", "data.expression"),
        ("added", "a", "data.width"),
        ("added", "d", ""),
        ("removed", "c", ""),
        ("added", "b -> d", ""),
        ("removed", "b -> c", ""),
    ]
    assert summarize_changes(changes).startswith("2 fields changed, 1 step added")


def test_swapped_operands_are_a_difference() -> None:
    assert diff_definitions(flow("abc", "ac bc"), flow("abc", "bc ac")) == [
        ("step", "c", "order of inputs", ["a", "b"], ["b", "a"])
    ]


def test_different_fields_of_a_step_merge_and_its_place_is_no_conflict() -> None:
    def one(expression: str, label: str, x: int) -> Any:
        return flow("a", a=expression_data(expression, label=label) | {"position": {"x": x}})

    assert clean(one("1", "A", 0), one("2", "A", 1), one("1", "B", 2)) == one("2", "B", 1)


def test_a_conflict_keeps_ours_and_merges_the_rest() -> None:
    tree, conflicts = merge_definitions(
        flow("a", a=expression_data("1")), flow("a", a=expression_data("2")), flow("ab", a={"data": {}})
    )
    assert tree == flow("ab", a=expression_data("2"))
    assert conflicts == [("a", "data.expression", transcribed(), "2", ABSENT)]


SETS = {"type": "variable", "data": {"var_name": "v", "var_op": "set"}}
V1_STEP_TYPES, INPUT = {"language": 1}, {"inputs": {"n": {"type": "number"}}}


@pytest.mark.parametrize(
    ("base", "one", "other", "step", "why"),
    [
        (flow("ab"), flow("a"), flow("ab", b=expression_data("1")), "b", transcribed()),
        (flow("ab"), flow("a"), flow("abc", "bc"), "b", transcribed("b -> c")),
        (flow("ab"), flow("a"), flow("ab", a=expression_data("node['b'] + 1")), "a", transcribed("step b")),
        (
            flow("ab", "", V1_STEP_TYPES),
            flow("a", "", V1_STEP_TYPES),
            flow("ab", "", V1_STEP_TYPES, a=expression_data("node.b")),
            "a",
            transcribed("step b"),
        ),
        (
            flow("a", "", INPUT),
            flow("a"),
            flow("a", "", INPUT, a=expression_data("inputs.n")),
            "a",
            transcribed("input n"),
        ),
        (
            flow("a"),
            flow("ab", b=expression_data("1")),
            flow("ab", b=expression_data("2")),
            "b",
            transcribed(),
        ),
        (flow("ab"), flow("abc", "ac"), flow("abc", "bc"), "c", transcribed()),
        (flow("ab", "ab"), flow("axb", "ax xb"), flow("ayb", "ay yb"), "b", transcribed("a -> b")),
        (flow("abcd", "ad bd cd"), flow("abcd", "bd ad cd"), flow("abcd", "ad cd bd"), "d", transcribed()),
        (flow("ab"), flow("ab", "ab"), flow("ab", "ba"), "ab", transcribed()),
        (flow("abs", "as bs"), flow("abs", "bs as"), flow("abxs", "ax xs bs"), "s", transcribed()),
        (flow("abs", "as bs"), flow("abs", "as"), flow("abs", "bs"), "s", transcribed()),
        (flow("abs", "as bs"), flow("as", "as"), flow("bs", "bs"), "s", transcribed()),
        (flow("abcd", "ab"), flow("abcd", "ac"), flow("abcd", "ad"), "a", transcribed("a -> b")),
        (flow("a"), flow("a", a={"type": "map"}), flow("a", a=expression_data("input")), "a", transcribed()),
        (flow("a", "", V1_STEP_TYPES), flow("a"), flow("ab", "", V1_STEP_TYPES), "b", transcribed("1")),
        (
            flow("a", a=SETS),
            flow("a"),
            flow("ab", a=SETS, b=expression_data("variables.v")),
            "b",
            transcribed("variable v"),
        ),
    ],
)
def test_changes_that_do_not_go_together_conflict(
    base: Tree, one: Tree, other: Tree, step: str, why: Transcribed
) -> None:
    for sides in ((one, other), (other, one)):
        (conflict,) = merge_definitions(base, *sides).conflicts
        assert conflict.step in list(step)
        assert conflict.why == why


@pytest.mark.parametrize("edges", [("ab", "ac", "ad"), ("ac bc", "ac", "bc"), ("ac bc", "bc ac", "dc bc")])
def test_edges_in_conflict_stay_ours(edges: tuple[str, ...]) -> None:
    base, one, other = (flow("abcd", each) for each in edges)
    assert merge_definitions(base, one, other).tree == one
    assert merge_definitions(base, other, one).tree == other


def test_a_text_that_only_looks_like_a_removed_step_is_no_conflict() -> None:
    assert clean(flow("ab"), flow("a"), flow("ab", a=expression_data("'node.b'"))) == flow(
        "a", a=expression_data("'node.b'")
    )


def test_a_step_that_stays_at_a_conflict_keeps_its_edges_and_its_pinned_result() -> None:
    pins = {"_samples": {"results": {"b": 1}}}
    ours = flow("ab", "ab", pins, b=expression_data("1"))
    assert merge_definitions(flow("ab", "ab", pins), ours, flow("a")).tree == ours
    assert clean(flow("ab", "ab"), flow("ab", "ab", pins), flow("a")) == flow("a")


def test_operands_keep_their_places_when_each_side_replaces_one() -> None:
    base, one, other = flow("abs", "as bs"), flow("axbs", "ax xs bs"), flow("abys", "as by ys")
    for sides in ((one, other), (other, one)):
        assert [key.source for key in edges_of(clean(base, *sides)) if key.target == "s"] == ["x", "y"]


def test_new_edges_with_the_same_id_get_distinct_ids() -> None:
    one, other = (flow("abc", "", {"edges": [{"id": "e1", "source": "a", "target": to}]}) for to in "bc")
    assert [edge["id"] for edge in clean(flow("abc"), one, other)["edges"]] == ["e1_2", "e1"]


def test_new_notes_of_one_id_both_stay() -> None:
    one, other = (flow("a", "", {"_notes": [{"id": "n", "text": text}]}) for text in "xy")
    assert clean(flow("a"), one, other)["_notes"] == [{"id": "n", "text": "y"}, {"id": "n_2", "text": "x"}]


@st.composite
def flows(draw: st.DrawFn) -> Any:
    ids = draw(st.lists(st.sampled_from("abcd"), unique=True, min_size=1))
    edges = draw(st.lists(st.tuples(st.sampled_from(ids), st.sampled_from(ids)).map("".join), max_size=4))
    fields = st.sampled_from(
        [
            {},
            expression_data("1"),
            expression_data("2"),
            expression_data("1", label="x"),
            {"position": {"x": 1}},
        ]
    )
    return flow("".join(ids), " ".join(edges), None, **{id: draw(fields) for id in ids})


@settings(max_examples=100, deadline=None)
@given(flows(), flows(), flows())
def test_the_laws_of_a_merge_hold(base: Tree, ours: Tree, theirs: Tree) -> None:
    assert clean(base, ours, base) == clean(base, base, ours) == clean(base, ours, ours) == ours
    tree, conflicts = merge_definitions(base, ours, theirs)
    assert bool(conflicts) == bool(merge_definitions(base, theirs, ours).conflicts)
    assert all({key.source, key.target} <= steps_of(tree).keys() for key in edges_of(tree))
    assert parse_tree(format_json_like(tree, as_json(ours, "\t"), as_json(theirs, "\t"))) == tree
    is_one_version = definition_fingerprint(as_json(base).encode()) == definition_fingerprint(
        as_json(ours).encode()
    )
    assert is_one_version == (not diff_definitions(base, ours))


TEXTS = st.text(max_size=5) | st.sampled_from(
    ["1e3", "null", "<<", "a\n b\n", "{{ a }}", "0o7", "\u2028", "~"]
)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | TEXTS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXTS, inner, max_size=3),
    max_leaves=8,
)


@settings(max_examples=100, deadline=None)
@given(VALUES, VALUES, st.sampled_from([None, 0, 4]))
def test_what_is_written_reads_back_the_same(value: Any, model: Any, indent: int | None) -> None:
    tree = parse_tree(json.dumps({"a": value}))
    assert as_json(parse_tree(format_json_like(tree, json.dumps({"a": model}, indent=indent)))) == as_json(
        tree
    )
    assert parse_tree(read_source(as_yaml(tree), "yaml").json) == tree


def test_a_file_laid_out_by_hand_changes_only_where_somebody_changed_it() -> None:
    def ours(text: str) -> str:
        return text.replace("500", "5.00e2").replace('"400ms"', '"\\u0034s"')

    def theirs(text: str) -> str:
        new = '{"id":"n",  "type": "number", "data": {"value": 12345678901234567890.10}},\n    {"id": "lines"'
        return text.replace("0.1}", "0.10}").replace('{"id": "lines"', new)

    base = (ROOT / "examples/order.json").read_text()
    tree = clean(*map(parse_tree, (base, ours(base), theirs(base))))
    assert format_json_like(tree, ours(base), theirs(base)) == ours(theirs(base))


def test_yaml_keeps_its_comments_or_says_which_are_lost() -> None:
    def merge(*texts: str) -> tuple[str, list[str]]:
        return merge_yaml_text(clean(*(parse_tree(read_source(text).json) for text in texts)), *texts)

    base = "# größe\nnodes:\n  - {id: a, p: 1, q: 2}  # why\n  - {id: b, r: 3, s: '# no'}\n"
    ours = base.replace("1", "7")
    assert merge(base, base.replace("\n", " \n"), ours)[1] == []
    assert merge(base, ours, base.replace("3", "9")) == (ours.replace("3", "9"), [])
    text, lost = merge(base, ours, base.replace("2", "8"))
    assert read_source(text).value["nodes"][0] == {"id": "a", "p": 7, "q": 8}
    assert lost == ["# größe", "# why"]


@pytest.mark.parametrize(
    ("sides", "gives", "fields"),
    [
        (("{a: 1, b: 2}", "{a: 9, b: 2}", "{b: 2, a: 1}"), "{b: 2, a: 9}", []),
        (
            ("{a: 1, b: 2, c: 3}", "{b: 2, a: 1, c: 3}", "{a: 1, c: 3, b: 2}"),
            "{b: 2, a: 1, c: 3}",
            ["order of data.v"],
        ),
        (("[{a: 1, b: 2}]", "[{a: 9, b: 2}]", "[{b: 2, a: 1}]"), "[{a: 9, b: 2}]", ["order of data.v.0"]),
    ],
)
def test_column_order_is_preserved_or_conflicts(sides, gives, fields):
    text = (
        "language: 2\nnodes:\n- {id: r, data: {v: %s}}\n- {id: f, type: format, data: {output_type: CSV}}\n"
    )
    texts = [text % each for each in sides]
    tree, conflicts = merge_definitions(*[parse_tree(read_source(each).json) for each in texts])
    assert [each.field for each in conflicts] == fields
    assert read_source(merge_yaml_text(tree, *texts)[0]).json == read_source(text % gives).json
