"""Queries retry chains: a failed attempt together with its retries."""

from __future__ import annotations

from typing import Final, NamedTuple

from node.features.optimizer.outline import OutlineStep
from node.features.optimizer.rules.rule import RuleContext, sql_list, sql_literal

chains_read_max: Final = 2000
"""The most chains of a step that are read to evaluate its retry delays. The newest are used."""

CHAINS_MIN: Final = 20
CHAIN_ENDED_SQL: Final = "outcome IN ('completed', 'failed', 'dead_letter')"
"""Excludes stopped chains, because it is unknown whether they would have recovered."""


def retry_chains_sql(context: RuleContext, step: OutlineStep) -> str:
    """Return a WITH clause that defines "tries": the attempts of retried tasks, with their chain and its outcome.

    In language version 1, a policy applies to all steps of the task.
    """
    where = context.step_filter(step.id)
    if len(step.task_steps) > 1:
        where = (
            f"{context.attempts_filter(context.versions_of(step.id))}\n"
            f"  AND (step = {sql_literal(step.id)} OR step IN "
            f"({sql_list(step.task_steps[:-1])}) AND status <> 'completed')"
        )
    return f"""\
WITH own AS NOT MATERIALIZED (
  SELECT execution_id, loop_path, seq, step, attempt, status, error_code, lost, ran_s, retried_s, ready_at, ended_at
  FROM steps WHERE {where}
), numbered AS (
  SELECT *, (execution_id, loop_path, count(*) FILTER (status <> 'retried') OVER (
    PARTITION BY execution_id, loop_path ORDER BY seq ROWS UNBOUNDED PRECEDING EXCLUDE CURRENT ROW)) AS chain
  FROM own SEMI JOIN (FROM own WHERE status = 'retried') USING (execution_id, loop_path)
), tries AS (
  SELECT *, last(status) OVER whole AS outcome, last(error_code) OVER whole AS last_code,
    first(ended_at) OVER whole AS failed_at
  FROM numbered
  WINDOW whole AS (PARTITION BY chain ORDER BY seq ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)
  QUALIFY first(status) OVER whole = 'retried'
)"""  # noqa: S608


class RetryChain(NamedTuple):
    """A failure and its retries. Times are measured from the first failure.

    `next_success_s` is when the next successful attempt of any execution started. All chains that failed before the
    same success share one `incident`. `wait_s` is the first retry delay.
    """

    has_recovered: bool
    retry_starts_s: list[float]
    wait_s: float
    ran_s: float
    next_success_s: float | None
    incident: float | None


def chains_of(context: RuleContext, step: OutlineStep, where: str = "true") -> list[RetryChain]:
    """Return the finished chains in which an attempt matches `where`, except those that lost a worker."""
    found = context.tables.rows(f"""{retry_chains_sql(context, step)},
        chains AS (
          SELECT any_value(outcome) = 'completed' AS is_cured, epoch(any_value(failed_at)) AS failed,
            list(epoch(ready_at) - epoch(failed_at) ORDER BY seq)[2:] AS began_s, arg_min(retried_s, seq) AS wait_s,
            avg(ran_s) FILTER (status <> 'completed') AS ran_s
          FROM tries WHERE {CHAIN_ENDED_SQL} GROUP BY chain
          HAVING bool_or({where}) AND NOT bool_or(coalesce(lost, false))
          ORDER BY failed DESC LIMIT {chains_read_max}
        )
        SELECT is_cured, began_s, wait_s, ran_s, well - failed, well FROM chains
        ASOF LEFT JOIN (SELECT epoch(ready_at) AS well FROM own WHERE status = 'completed') ON failed <= well
        ORDER BY failed""")  # noqa: S608
    return [RetryChain(*row) for row in found]


def count_incidents(chains: list[RetryChain]) -> int:
    """Return the number of separate incidents. A successful attempt separates two incidents."""
    return len({each.incident for each in chains})
