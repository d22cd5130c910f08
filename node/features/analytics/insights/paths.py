"""Which ways executions took, and what is needed to draw them on a graph.

A path has the steps in the order in which they began, so neighbours in it may be of parallel branches, and the ends of
an edge may lie far apart. The edges of a workflow are therefore told by `pairs`: how many executions took both steps.
A log has no definition and no branches of its own: its graph is made of `follows`.
"""

# ruff: noqa: S608 - see scope.py
from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.features.analytics import limits
from node.features.analytics.insights.scope import ATTEMPT_DURATION, HAS_FAILED, InsightScope, steps_max
from node.features.analytics.schema import EXECUTIONS, STEPS

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews

variants_max: Final = 10_000
variants_bytes_max: Final = limits.answer_bytes_max // 2
"""Of the names in all paths of an answer; further variants count as rare."""
paired_steps_max: Final = 200
"""Those that were taken most: 19,900 pairs at most."""
follows_max: Final = 10_000
versions_max: Final = 100
executions_exact_max: Final = 8_000_000
"""Quantiles of more are approximate: exact ones need all durations in memory."""


class StepRepetition(Struct, frozen=True):
    """How often a step began within one execution, where that is not always once."""

    step: str
    min: int
    max: int


class PathVariant(Struct, frozen=True):
    """The executions with one path. `example`: the one that ended last."""

    steps: list[str]
    loops: list[StepRepetition]
    executions: int
    failed: int
    median_s: float
    p95_s: float
    example: str


class RareVariants(Struct, frozen=True):
    """The variants that are not listed."""

    variants: int = 0
    executions: int = 0
    failed: int = 0
    mean_s: float | None = None


class PathStepStats(Struct, frozen=True):
    """`mean_s`: of an attempt, from its turn to its end."""

    step: str
    executions: int
    attempts: int
    failures: int
    mean_s: float


class PathReport(Struct, frozen=True):
    """`versions`: (version, executions). `pairs`: (a, b, executions), a < b. `follows`: (a, b, how often); None is the
    beginning or the end of a case. `is_graph_whole`: no bound has cut these or `steps`."""

    executions: int = 0
    versions: list[tuple[int | None, int]] = []
    variants: list[PathVariant] = []
    rare: RareVariants = RareVariants()
    steps: list[PathStepStats] = []
    pairs: list[tuple[str, str, int]] = []
    follows: list[tuple[str | None, str | None, int]] = []
    is_graph_whole: bool = True
    are_quantiles_exact: bool = True


def find_paths(tables: AnalyticsViews, scope: InsightScope, limit: int) -> PathReport:
    """The `limit` most frequent variants."""
    versions = tables.rows(
        f"SELECT version, count(*) FROM {scope.from_clause(EXECUTIONS)} GROUP BY 1 ORDER BY 1 DESC",
        scope.workflow,
    )
    executions = sum(count for _, count in versions)
    if not executions:
        return PathReport()
    is_exact = executions <= executions_exact_max
    _create_temp_tables(tables, scope, "quantile_cont" if is_exact else "approx_quantile")
    variants = _variants(tables, scope, min(limit, variants_max))
    [rare] = tables.rows(
        "SELECT count(*), coalesce(sum(n), 0), coalesce(sum(failed), 0), sum(seconds) / sum(n) "
        "FROM variants WHERE place > $1",
        len(variants),
    )
    steps = _steps(tables, scope)
    pairs = [] if scope.is_log else _pairs(tables, [each.step for each in steps[:paired_steps_max]])
    follows = _follows(tables) if scope.is_log else []
    return PathReport(
        executions,
        versions[:versions_max],
        variants,
        RareVariants(*rare),
        steps[:steps_max],
        pairs,
        follows[:follows_max],
        len(follows) <= follows_max and len(steps) <= (steps_max if scope.is_log else paired_steps_max),
        is_exact,
    )


def _create_temp_tables(tables: AnalyticsViews, scope: InsightScope, quantile: str) -> None:
    """The tables `variants`, with a row for each, and `sets`, the same without order and repetitions."""
    tables.rows(
        f"""CREATE OR REPLACE TEMP TABLE variants AS SELECT row_number() OVER (ORDER BY n DESC, path) AS place, * FROM (
          SELECT path, count(*) AS n, count_if(status = 'failed') AS failed, sum(duration_s) AS seconds,
            {quantile}(duration_s, [0.5, 0.95]) AS quantiles, arg_max(id, ended_at) AS example
          FROM {scope.from_clause(EXECUTIONS)} GROUP BY path)""",
        scope.workflow,
    )
    tables.rows(
        "CREATE OR REPLACE TEMP TABLE sets AS SELECT list_sort(list_distinct(path)) AS taken, sum(n) AS n "
        "FROM variants GROUP BY 1"
    )


def _variants(tables: AnalyticsViews, scope: InsightScope, limit: int) -> list[PathVariant]:
    found = tables.rows(
        """SELECT place, path, n, failed, quantiles, example FROM variants WHERE place <= $1
        QUALIFY sum(coalesce(strlen(array_to_string(path, '", "')), 0)) OVER (ORDER BY place) <= $2 ORDER BY place""",
        limit,
        variants_bytes_max,
    )
    loops = {} if scope.is_log else _loops(tables, scope, len(found))
    return [
        PathVariant(path, loops.get(rank, []), n, failed, quantiles[0], quantiles[1], example)
        for rank, path, n, failed, quantiles, example in found
    ]


def _loops(tables: AnalyticsViews, scope: InsightScope, count: int) -> dict[int, list[StepRepetition]]:
    """By the place of the variant. Executions without any repetition are not looked at, but counted."""
    found = tables.rows(
        f"""SELECT place, step, if(sum(looping) < any_value(n), 1, min(times)), max(times) FROM (
          SELECT place, n, looping, unnest(path) AS step, unnest(path_counts) AS times,
            generate_subscripts(path, 1) AS position
          FROM (SELECT path, path_counts, count(*) AS looping FROM {scope.from_clause(EXECUTIONS)}
                AND list_max(path_counts) > 1 GROUP BY ALL)
          JOIN variants USING (path) WHERE place <= $2)
        GROUP BY place, position, step HAVING max(times) > 1 ORDER BY place, position""",
        scope.workflow,
        count,
    )
    loops = defaultdict(list)
    for rank, *loop in found:
        loops[rank].append(StepRepetition(*loop))
    return loops


def _steps(tables: AnalyticsViews, scope: InsightScope) -> list[PathStepStats]:
    """Those that were taken most first; one beyond the bound."""
    found = tables.rows(
        f"""SELECT step, executions, coalesce(attempts, 0), coalesce(failures, 0), coalesce(mean_s, 0)
        FROM (SELECT step, sum(n) AS executions FROM (SELECT unnest(taken) AS step, n FROM sets) GROUP BY step)
        LEFT JOIN (SELECT step, count(*) AS attempts, count_if({HAS_FAILED}) AS failures, avg({ATTEMPT_DURATION}) AS mean_s
                   FROM {scope.from_clause(STEPS)} GROUP BY step) USING (step)
        ORDER BY executions DESC, step LIMIT {steps_max + 1}""",
        scope.workflow,
    )
    return [PathStepStats(*row) for row in found]


def _pairs(tables: AnalyticsViews, steps: list[str]) -> list[tuple[str, str, int]]:
    return tables.rows(
        """WITH took AS (
          SELECT * FROM (SELECT rowid AS way, n, unnest(taken) AS step FROM sets)
          WHERE step IN (SELECT unnest($1::VARCHAR[])))
        SELECT a.step, b.step, sum(a.n) FROM took a JOIN took b ON a.way = b.way AND a.step < b.step
        GROUP BY ALL ORDER BY 1, 2""",
        steps,
    )


def _follows(tables: AnalyticsViews) -> list[tuple[str | None, str | None, int]]:
    """The most frequent first; one beyond the bound."""
    return tables.rows(
        f"""SELECT a, b, sum(n) FROM (
          SELECT unnest(list_prepend(NULL, path)) AS a, unnest(list_append(path, NULL)) AS b, n FROM variants)
        GROUP BY ALL ORDER BY 3 DESC, 1, 2 LIMIT {follows_max + 1}"""
    )
