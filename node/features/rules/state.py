"""Commands that change rules and grants. Their tables are the coordinator's, which judges by them."""

from __future__ import annotations

from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.moment import Moment
from node.coordinator.state.rights import ALL, Grant, RuleText


class PutRules(Command, frozen=True, tag=140):
    """The rules of a tenant, instead of those with this revision (0: there were none). An empty text: no rules."""

    feature_level = 5
    tenant: str
    text: str
    revision: int
    by: str

    def apply(self, at: Moment) -> RuleText:
        return at.state.rights.put_rules(self.tenant, self.text, self.revision, at.now, self.by)

    def told(self) -> Told:
        return Told("putRules", "", of_cluster=self.tenant == ALL)


class PutGrant(Command, frozen=True, tag=141):
    """Give somebody a role for a time."""

    feature_level = 5
    tenant: str
    id: str
    grant: Grant

    def apply(self, at: Moment) -> Grant:
        return at.state.rights.grant(self.tenant, self.id, self.grant, at.now, at.state.limits.rights)

    def told(self) -> Told:
        return Told("grantRole", self.id, f"{self.grant.role} for {self.grant.who}", self.tenant == ALL)


class RevokeGrant(Command, frozen=True, tag=142):
    """It is over before its time."""

    feature_level = 5
    tenant: str
    id: str

    def apply(self, at: Moment) -> None:
        at.state.rights.take_back(self.tenant, self.id)

    def told(self) -> Told:
        return Told("revokeGrant", self.id, of_cluster=self.tenant == ALL)


class GrantsUsed(Own, frozen=True, tag=162):
    """Those who have these, each as (tenant, id), have called something of late."""

    feature_level = 5
    grants: list[tuple[str, str]]

    def apply(self, at: Moment) -> None:
        at.state.rights.used(self.grants, at.now)
