"""What is asked of the tables to find suggestions."""

from __future__ import annotations

from typing import ClassVar, Final

from msgspec import Struct, field

from node.analytics_query import AnalyticsQuery, AnalyticsTables
from node.features.optimizer.node_offers import NodeOffer
from node.features.optimizer.simulation.messages import SimulationMember
from node.features.optimizer.suggestion import RuleFinding
from node.language.messages import ControlPlan
from node.language.runtime.input_digest import EdgeInputUsage

rule_s_max: Final = 10.0
other_versions_max: Final = 10
other_versions_bytes_max: Final = 2**20
"""Of the definitions of further versions that go with an inquiry."""


class RuleResult(Struct, frozen=True):
    """`faults`: a line for the log about each patch that validation has refused, and about a rule that has raised.
    `is_cut`: its time was over before it had seen every step. `has_raised`: it has not come to its end either."""

    found: tuple[RuleFinding, ...] = ()
    faults: tuple[str, ...] = ()
    is_cut: bool = False
    has_raised: bool = False


class FindSuggestions(AnalyticsQuery[RuleResult], frozen=True):
    """One rule looks at one version. The evidence can be repeated if the tables are complete up to `until`.

    `control`: the stored plan, which tells the effects of Python steps; without it they count as writes. `others`: the
    definitions of further versions, whose history counts for the steps that are the same in them. `has_callers`: a
    `sub_workflow` step names this workflow. `nodes`: the members."""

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
    takes: dict[str, EdgeInputUsage] = field(default_factory=dict)  # as `Compiled` has it
    nodes: tuple[SimulationMember, ...] = ()

    def period(self) -> tuple[float, float]:
        """See Inquiry."""
        return self.since, self.until

    def answer(self, tables: AnalyticsTables) -> RuleResult:
        """See Inquiry."""
        from node.features.optimizer.rule_runner import run_rule

        return run_rule(tables, self)
