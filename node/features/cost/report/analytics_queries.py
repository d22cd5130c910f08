"""The analytics query that allocates costs to tags, steps or executions by their usage in the `steps` table."""

from __future__ import annotations

import math
from typing import Final

from msgspec import Struct

from node.api.shared.analytics_query import AnalyticsQuery, AnalyticsTables

_DAY_S: Final = 86_400


class WorkflowCharge(Struct, array_like=True, gc=False):
    """A workflow's cost for one resource or meter on one day."""

    day: int
    tenant: str
    workflow: str
    kind: str | None  # The node class, or None if `counted` is a meter.
    counted: str
    quantity: float
    billionths: float


class CostShare(Struct, array_like=True, frozen=True):
    """The cost of one step, execution or tag value. A tag value has no tenant or workflow."""

    tenant: str
    workflow: str
    name: str
    billionths: float


class CostAllocation(Struct, frozen=True):
    """The result of an allocation. `found` has the largest shares.

    The amounts are inexact floats, and are only used as weights.
    """

    found: list[CostShare]
    others: int  # The number of shares that are not listed.
    rest: float  # The total of the unlisted shares.
    untagged: float
    lacking: float  # The cost of usage that is missing from the tables. Exactly 0 if none is.


_NAMES: Final = {
    "tag": "'' AS of_tenant, '' AS of_workflow, executions.tags[$2] AS name",
    "step": "tenant AS of_tenant, workflow AS of_workflow, step AS name",
    "execution": "tenant AS of_tenant, workflow AS of_workflow, execution_id AS name",
}
_SQL: Final = """
WITH charges AS (
  SELECT (c->>0)::BIGINT AS day, c->>1 AS tenant, c->>2 AS workflow, c->>3 AS class, c->>4 AS counted,
    (c->>5)::DOUBLE AS quantity, (c->>6)::DOUBLE AS amount, row_number() OVER () AS charge
  FROM (SELECT unnest(json_extract($1::JSON, '$[*]')) AS c)
), attempts AS (
  -- What an attempt occupied is spread over the days before its end, as in the usage rows.
  SELECT steps.tenant, steps.workflow, {names}, node_class, occupied, occupied_by_class, meters,
    epoch(steps.ended_at) AS ended,
    greatest(0.000001, least(
      epoch(steps.ended_at) - epoch(ready_at), coalesce(occupied['slots'], occupied['cpu'] / reserved['cpu'])
    )) AS held
  FROM {source} WHERE steps.kind <> 'imported' AND steps.ended_at >= to_timestamp({since})
), by_class AS (
  SELECT *, unnest(map_entries(
    CASE WHEN cardinality(occupied_by_class) > 0 THEN occupied_by_class ELSE MAP {{node_class: occupied}} END
  )) AS on_class FROM attempts WHERE node_class IS NOT NULL
), by_day AS (
  SELECT *, unnest(generate_series(floor((ended - held) / 86400)::BIGINT, floor(ended / 86400)::BIGINT)) AS day
  FROM by_class
), had AS (
  SELECT tenant, workflow, of_tenant, of_workflow, name, day, on_class.key AS class,
    unnest(map_entries(on_class.value)) AS entry,
    CASE WHEN floor((ended - held) / 86400) = floor(ended / 86400) THEN 1
      ELSE (least(ended, (day + 1) * 86400) - greatest(ended - held, day * 86400)) / held END AS part
  FROM by_day
  UNION ALL
  SELECT tenant, workflow, of_tenant, of_workflow, name, floor(ended / 86400)::BIGINT, NULL,
    unnest(map_entries(meters)), 1 FROM attempts
), named AS MATERIALIZED (
  SELECT charge, of_tenant, of_workflow, name, sum(entry.value * part) AS quantity
  FROM had JOIN charges ON had.day = charges.day AND had.tenant = charges.tenant AND had.workflow = charges.workflow
    AND had.class IS NOT DISTINCT FROM charges.class AND entry.key = counted
  GROUP BY ALL
), rates AS (
  -- Two sums of the same floats differ in their last digits.
  SELECT charge, amount, coalesce(sum(named.quantity), 0) AS there,
    CASE WHEN there >= charges.quantity * (1 - 1e-9) THEN there ELSE charges.quantity END AS whole
  FROM charges LEFT JOIN named USING (charge) GROUP BY charge, amount, charges.quantity
), shares AS MATERIALIZED (
  SELECT of_tenant, of_workflow, name, sum(amount * quantity / whole) AS amount
  FROM named JOIN rates USING (charge) GROUP BY ALL
), largest AS MATERIALIZED (
  SELECT * FROM shares WHERE name IS NOT NULL ORDER BY amount DESC, 1, 2, 3 LIMIT {limit}
)
SELECT 'found', of_tenant, of_workflow, name, amount, 1 FROM largest
UNION ALL SELECT 'untagged', '', '', '', sum(amount), 0 FROM shares WHERE name IS NULL
UNION ALL SELECT 'lacking', '', '', '', sum(amount * (whole - there) / whole), 0 FROM rates
UNION ALL SELECT 'rest', '', '', '', sum(amount), count(*)
  FROM shares ANTI JOIN largest USING (of_tenant, of_workflow, name) WHERE name IS NOT NULL
"""


class SplitCharges(AnalyticsQuery[CostAllocation], frozen=True):
    """Allocates charges by `step`, by `execution`, or by the values of a `tag`.

    `charges` is a JSON array of `WorkflowCharge`. No charge may have a quantity of 0 or a day before `since`.
    """

    charges: str
    since: int
    by: str
    tag: str
    limit: int

    def period(self) -> tuple[float, float]:
        """Return a period with no end, because an execution may end long after its attempts."""
        return self.since * float(_DAY_S), math.inf

    def answer(self, tables: AnalyticsTables) -> CostAllocation:
        is_tag = self.by == "tag"
        joined = "steps JOIN executions ON id = execution_id AND executions.tenant = steps.tenant"
        sql = _SQL.format(
            names=_NAMES[self.by],
            source=joined if is_tag else "steps",
            since=self.period()[0],
            limit=self.limit,
        )
        rows = tables.rows(sql, self.charges, *([self.tag] if is_tag else []))
        found = sorted(
            (CostShare(*row[1:5]) for row in rows if row[0] == "found"),
            key=lambda share: (-share.billionths, share.tenant, share.workflow, share.name),
        )
        sums = {row[0]: (row[4] or 0.0, row[5]) for row in rows if row[0] != "found"}
        return CostAllocation(
            found, sums["rest"][1], sums["rest"][0], sums["untagged"][0], sums["lacking"][0]
        )
