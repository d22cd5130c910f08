"""Tests path analysis on real files."""

from __future__ import annotations

import random
from collections import Counter
from itertools import pairwise

from node.features.analytics.insights import paths
from node.features.analytics.insights.analytics_queries import FindPaths
from node.features.analytics.insights.paths import PathReport, PathStepStats, RareVariants, StepRepetition
from node.features.analytics.insights.scope import InsightScope
from node.features.analytics.schema import RowBatch
from tests.features.analytics.insights.synthetic_executions import MONDAY, add
from tests.features.analytics.rig import tables_with


def took(*steps):
    return [(step, 1.0) for step in steps]


def test_loops_are_collapsed_and_rare_paths_are_grouped(tmp_path):
    rows = RowBatch()
    for at, items in enumerate((3, 40, 5)):
        add(rows, MONDAY + at, took("each", *["item"] * items), version=1 + at // 2)
    add(rows, MONDAY, took("each", "other"))
    add(rows, MONDAY, took("each", "other", "other"), status="failed")
    add(rows, MONDAY, [("each", 5.0, {"status": "failed"})], status="failed")
    add(rows, MONDAY, [], status="cancelled")
    add(rows, MONDAY, took("each"), kind="trial")
    with tables_with(tmp_path, rows) as tables:
        found = FindPaths(InsightScope("order"), 2).answer(tables)
        assert [each.steps for each in FindPaths(InsightScope("order"), 9).answer(tables).variants[2:]] == [
            [],
            ["each"],
        ]
        assert FindPaths(InsightScope("other")).answer(tables) == PathReport()
    first, second = found.variants
    assert (first.steps, first.loops, first.executions) == (
        ["each", "item"],
        [StepRepetition("item", 3, 40)],
        3,
    )
    assert (first.median_s, first.p95_s, first.example) == (6.0, 37.5, "x000002")
    assert (second.loops, second.failed) == ([StepRepetition("other", 1, 2)], 1)
    assert found.rare == RareVariants(2, 2, 1, 2.5)
    assert (found.executions, found.versions) == (7, [(2, 1), (1, 6)])
    assert found.steps[:2] == [PathStepStats("each", 6, 6, 1, 10 / 6), PathStepStats("item", 3, 48, 0, 1.0)]


def test_pairs_identify_the_edges_of_parallel_branches_and_of_a_bypass(tmp_path, monkeypatch):
    """The paths are `if.true > check > end` and `if.false > end`. A parallel branch starts at any time."""
    rows = RowBatch()
    for path, count in [(("if", "side", "check", "end"), 2), (("side", "if", "check", "end"), 1)]:
        for _ in range(count):
            add(rows, MONDAY, took(*path))
    for _ in range(4):
        add(rows, MONDAY, took("if", "side", "end"))
    with tables_with(tmp_path, rows) as tables:
        found = FindPaths(InsightScope("order"), 1).answer(tables)
        monkeypatch.setattr(paths, "paired_steps_max", 3)
        cut = FindPaths(InsightScope("order")).answer(tables)
    both = {(a, b): count for a, b, count in found.pairs}
    assert (both["check", "if"], both["check", "end"]) == (3, 3)
    assert both["end", "if"] - both["check", "end"] == 4, (
        "the edge from the port that `check` tells was not taken"
    )
    assert (found.follows, found.is_graph_whole) == ([], True)
    assert (len(cut.pairs), cut.is_graph_whole) == (3, False)


def test_an_event_log_has_one_variant_per_sequence_and_a_directly_follows_graph(tmp_path, monkeypatch):
    rows, chance = RowBatch(), random.Random(3)
    cases = [tuple(chance.choices(["a", "b'", "ç"], k=chance.randint(1, 7))) for _ in range(1500)]
    for case in cases:
        add(rows, MONDAY, took(*case), workflow="log/bank", kind="imported", version=None)
    with tables_with(tmp_path, rows) as tables:
        found = FindPaths(InsightScope("log/bank"), 10_000).answer(tables)
        monkeypatch.setattr(paths, "variants_bytes_max", 100)
        monkeypatch.setattr(paths, "executions_exact_max", 1499)
        cut = FindPaths(InsightScope("log/bank"), 10_000).answer(tables)
    assert {tuple(each.steps): each.executions for each in found.variants} == Counter(cases)
    follows = Counter(pair for case in cases for pair in pairwise([None, *case, None]))
    assert {(a, b): count for a, b, count in found.follows} == follows
    assert {each.step: each.executions for each in found.steps} == Counter(
        s for case in cases for s in set(case)
    )
    assert (found.rare, found.pairs, found.are_quantiles_exact) == (RareVariants(), [], True)
    assert 0 < len(cut.variants) < 30
    assert cut.rare.executions + sum(each.executions for each in cut.variants) == 1500
    assert not cut.are_quantiles_exact
