"""The analytics query that finds suggestions."""

from __future__ import annotations

from typing import ClassVar, Final

from msgspec import Struct, field

from node.api.shared.analytics_query import AnalyticsQuery, AnalyticsTables
from node.features.optimizer.node_offers import NodeOffer
from node.features.optimizer.simulation.messages import SimulationMember
from node.features.optimizer.suggestion import RuleFinding
from node.language.messages import ControlPlan
from node.language.runtime.input_digest import EdgeInputUsage

rule_s_max: Final = 10.0
other_versions_max: Final = 10
"""Other versions of a workflow whose history is used for identical steps."""
other_versions_bytes_max: Final = 2**20
"""The maximum total size of the other versions' definitions that are sent with a query."""


class RuleResult(Struct, frozen=True):
    """The findings and faults of one run of a rule.

    `faults` has a log line for each rejected patch, and for an exception. The run is incomplete if the rule ran out of
    time (`is_cut`) or raised an exception (`has_raised`).
    """

    found: tuple[RuleFinding, ...] = ()
    faults: tuple[str, ...] = ()
    is_cut: bool = False
    has_raised: bool = False


class FindSuggestions(AnalyticsQuery[RuleResult], frozen=True):
    """Runs one rule on one workflow version.

    The evidence is reproducible if the tables are complete up to `until`.

    - `control`: the stored plan, which gives the effects of Python steps. Without it, they count as writes.
    - `others`: the definitions of other versions, whose history counts for identical steps.
    - `has_callers`: whether a `sub_workflow` step refers to this workflow.
    - `nodes`: the cluster members.
    """

    s_max: ClassVar[float] = rule_s_max

    workflow: str
    version: int
    payload: bytes
    kind: str
    since: float
    until: float
    control: ControlPlan | None = None
    others: dict[int, bytes] = field(default_factory=dict)
    has_callers: bool = False
    offers: tuple[NodeOffer, ...] = ()
    takes: dict[str, EdgeInputUsage] = field(default_factory=dict)  # Copied from `CompiledDefinition`.
    nodes: tuple[SimulationMember, ...] = ()

    def period(self) -> tuple[float, float]:
        """Return the time range that the query reads."""
        return self.since, self.until

    def answer(self, tables: AnalyticsTables) -> RuleResult:
        """Run the rule."""
        from node.features.optimizer.rule_runner import run_rule

        return run_rule(tables, self)
