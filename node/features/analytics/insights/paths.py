"""Finds the paths that executions took, and the data needed to show them on a graph.

A path lists steps in the order in which they started. Adjacent steps may be in parallel branches, and the two ends of
an edge may be far apart. A workflow's edges are therefore weighted by `pairs`, the number of executions that ran both
steps. An imported log has no definition or branches, so its graph is built from `follows`.
"""

# ruff: noqa: S608 - see scope.py
from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.features.analytics import limits
from node.features.analytics.insights.scope import ATTEMPT_DURATION, HAS_FAILED, InsightScope, steps_max
from node.features.analytics.schema import EXECUTIONS, STEPS
from node.schema.json_fields import Count, Seconds

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews

variants_max: Final = 10_000
variants_bytes_max: Final = limits.answer_bytes_max // 2
"""The total size of the step names in all paths of a response. Further variants count as rare."""
paired_steps_max: Final = 200
"""The number of most frequent steps that are paired, which gives at most 19,900 pairs."""
follows_max: Final = 10_000
executions_exact_max: Final = 8_000_000
"""Above this many executions, quantiles are approximate. Exact ones need all durations in memory."""


class StepRepetition(Struct, frozen=True):
    """How often a step started within one execution, for a step that sometimes repeats."""

    step: str
    min: Count
    max: Count


class PathVariant(Struct, frozen=True):
    """Statistics for the executions that share one path. `example` is the one that ended last."""

    steps: list[str]
    loops: list[StepRepetition]
    executions: Count
    failed: Count
    median_s: Seconds
    p95_s: Seconds
    example: str


class RareVariants(Struct, frozen=True):
    """Totals for the variants that are not listed."""

    variants: Count = 0
    executions: Count = 0
    failed: Count = 0
    mean_s: float | None = None


class PathStepStats(Struct, frozen=True):
    """Statistics for one step. `mean_s` is the mean time from when an attempt became ready until it ended."""

    step: str
    executions: Count
    attempts: Count
    failures: Count
    mean_s: Seconds


class PathReport(Struct, frozen=True):
    """The result of a path analysis.

    - `versions` has (version, executions) tuples.
    - `pairs` has (a, b, executions) tuples, with a < b.
    - `follows` has (a, b, count) tuples. None is the start or end of a case.
    - `is_graph_whole` is False if a limit truncated `pairs`, `follows` or `steps`.
    """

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
    """Return a report with the `limit` most frequent variants."""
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
        versions,
        variants,
        RareVariants(*rare),
        steps[:steps_max],
        pairs,
        follows[:follows_max],
        len(follows) <= follows_max and len(steps) <= (steps_max if scope.is_log else paired_steps_max),
        is_exact,
    )


def _create_temp_tables(tables: AnalyticsViews, scope: InsightScope, quantile: str) -> None:
    """Create the table `variants`, with one row per path, and `sets`, which ignores order and repetition."""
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
    """Return the repeated steps by variant rank. Executions without repetition are only counted, not expanded."""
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
    """Return step statistics, most frequent first. One extra row is fetched to detect truncation."""
    found = tables.rows(
        f"""SELECT step, executions, coalesce(attempts, 0), coalesce(failures, 0), coalesce(mean_s, 0)
        FROM (SELECT step, sum(n) AS executions FROM (SELECT unnest(taken) AS step, n FROM sets) GROUP BY step)
        LEFT JOIN (SELECT step, count(*) AS attempts, count_if({HAS_FAILED}) AS failures,
            avg({ATTEMPT_DURATION}) AS mean_s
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
    """Return directly-follows counts, most frequent first. One extra row is fetched to detect truncation."""
    return tables.rows(
        f"""SELECT a, b, sum(n) FROM (
          SELECT unnest(list_prepend(NULL, path)) AS a, unnest(list_append(path, NULL)) AS b, n FROM variants)
        GROUP BY ALL ORDER BY 3 DESC, 1, 2 LIMIT {follows_max + 1}"""
    )
