"""A failure with the attempts that followed it."""

from __future__ import annotations

from typing import Final, NamedTuple

from node.features.optimizing.outline import Placed
from node.features.optimizing.rules.rule import Look, listed, quoted

chains_read_max: Final = 2000
"""The newest ones of a step, from which its waits are judged."""

CHAINS_MIN: Final = 20
ENDED: Final = "outcome IN ('completed', 'failed', 'dead_letter')"
"""Of what was stopped nobody knows whether it would have been cured."""


def tries(look: Look, step: Placed) -> str:
    """`WITH … tries AS (…)`: the attempts of tasks that were tried again, each with its `chain` and how that ended. At
    level 1 a policy is that of all steps of the task."""
    where = look.attempts_of(step.id)
    if len(step.together) > 1:
        where = (
            f"{look.attempts(look.versions_of(step.id))}\n"
            f"  AND (step = {quoted(step.id)} OR step IN ({listed(step.together[:-1])}) AND status <> 'completed')"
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


class Chain(NamedTuple):
    """`began_s`: when each retry began, from the first failure. `well_s`: when the next attempt began that completed,
    of any execution; `spell` is the same for all that failed before that one. `wait_s`: the first."""

    is_cured: bool
    began_s: list[float]
    wait_s: float
    ran_s: float
    well_s: float | None
    spell: float | None


def chains_of(look: Look, step: Placed, where: str = "true") -> list[Chain]:
    """Those that have ended, and of which one attempt fits the condition; without such as lost their worker."""
    found = look.tables.rows(f"""{tries(look, step)},
        chains AS (
          SELECT any_value(outcome) = 'completed' AS is_cured, epoch(any_value(failed_at)) AS failed,
            list(epoch(ready_at) - epoch(failed_at) ORDER BY seq)[2:] AS began_s, arg_min(retried_s, seq) AS wait_s,
            avg(ran_s) FILTER (status <> 'completed') AS ran_s
          FROM tries WHERE {ENDED} GROUP BY chain HAVING bool_or({where}) AND NOT bool_or(coalesce(lost, false))
          ORDER BY failed DESC LIMIT {chains_read_max}
        )
        SELECT is_cured, began_s, wait_s, ran_s, well - failed, well FROM chains
        ASOF LEFT JOIN (SELECT epoch(ready_at) AS well FROM own WHERE status = 'completed') ON failed <= well
        ORDER BY failed""")  # noqa: S608
    return [Chain(*row) for row in found]


def spells_of(chains: list[Chain]) -> int:
    """How many occasions they are: between two of them an attempt has completed."""
    return len({each.spell for each in chains})
