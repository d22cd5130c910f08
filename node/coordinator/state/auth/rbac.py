"""Rules of access, and roles that are given for a time: part of the replicated state. What they mean: node/rights."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.auth.principals import Principals
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

ALL: Final = "*"
"""In the place of a tenant: of all of them."""


class RightsLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Bounds that decide inside `apply`; replicated with the others (limits.py)."""

    grants_max: int = 10_000
    """Maximum temporary role grants per tenant, 300 bytes each in every voter's memory. Further grants are rejected."""


class PolicyText(Struct, array_like=True, frozen=True):
    """The rules of a tenant, as they were written. Belongs to the tenant; those of `*` to the cluster."""

    text: str
    revision: int
    changed_at: float
    changed_by: str


class TemporaryGrant(Struct, array_like=True, frozen=True):
    """A role for a time. Belongs to its tenant; those of `*` to the cluster."""

    who: str  # as approvers are named: `ann`, `jwt:ann`, `token:4f1c…`, `group:finance`
    role: str
    until: float  # cluster time
    reason: str
    made_at: float
    made_by: str
    workflows: tuple[str, ...] = ()  # only for these; (): for all that the tenant has
    rules: tuple[
        str, ...
    ] = ()  # that ask for an agreement, and let this one go before it: then it gives no role
    everywhere: bool = (
        False  # an admin of the cluster has given it: it counts for what belongs to no tenant, too
    )
    used_at: float = 0.0  # when whoever has it has last called something, to the minute; 0: never
    suspended: bool = False  # without effect until an admin confirms it; from feature level 20 on


GrantKey = tuple[str, str]
"""(tenant, id)"""


class RbacTables:
    """Holds the access rules, the temporary grants, and the last known attributes of SSO users."""

    __slots__ = ("changes", "grants", "principals", "text_changes", "texts")

    def __init__(self) -> None:
        self.texts: Rows[str, PolicyText] = Rows()  # by tenant
        self.grants: Rows[GrantKey, TemporaryGrant] = Rows()
        self.principals = Principals()
        self.changes = 0
        """Grows when anything here changes: what was decided before is decided anew. Each replica counts its own."""
        self.text_changes = 0
        """The same of the rules alone."""

    def texts_for(self, tenant: str) -> tuple[str, ...]:
        """The rules of all tenants, then its own."""
        texts = self.texts
        return (
            tuple([texts[each].text for each in dict.fromkeys((ALL, tenant)) if each in texts])
            if texts
            else ()
        )

    def put_rules(self, tenant: str, text: str, revision: int, now: float, by: str) -> PolicyText:
        """Instead of those before, which had this revision; an empty text takes them away."""
        known = self.texts.get(tenant)
        if revision != (known.revision if known is not None else 0):
            raise Refusal("conflict", "the rules were changed meanwhile: look at them, and put yours again")
        self.changes += 1
        self.text_changes += 1
        for key in [key for key, grant in self.grants.items() if grant.rules and tenant in (key[0], ALL)]:
            del self.grants[key]  # it opens rules by their names, which others may have from now on
        written = PolicyText(text, revision + 1, now, by)
        if text:
            self.texts[tenant] = written
        elif known is not None:
            del self.texts[tenant]
        return written

    def grant(
        self, tenant: str, id: str, grant: TemporaryGrant, now: float, limits: RightsLimits
    ) -> TemporaryGrant:
        """The same again changes nothing. When the table is full, what is over makes room."""
        known = self.grants.get((tenant, id))
        if known is not None:
            return known
        own = [key for key in self.grants if key[0] == tenant]
        if len(own) >= limits.grants_max:
            for key in own:
                if self.grants[key].until <= now:
                    del self.grants[key]
            own = [key for key in own if key in self.grants]
        if len(own) >= limits.grants_max:
            text = f"{len(own)} roles are given for a time; take some back (limit {limits.grants_max})"
            raise Refusal("overloaded", text, limit="grants_max")
        self.changes += 1
        self.grants[tenant, id] = grant
        return grant

    def revoke_grant(self, tenant: str, id: str) -> None:
        """The role of this grant is over."""
        if (tenant, id) not in self.grants:
            raise Refusal("not_found", f"there is no grant {id}")
        self.changes += 1
        del self.grants[tenant, id]

    def record_use(self, keys: Iterable[GrantKey], now: float) -> None:
        """Nothing is decided otherwise by that."""
        for key in keys:
            if key in self.grants:
                self.grants[key] = replace(self.grants[key], used_at=now)

    def check_invariants(self) -> None:
        """Raise AssertionError where the tables contradict themselves."""
        assert all(row.text for row in self.texts.values()), "no rules are no row"


RULE_TEXTS: Final = Table(
    "access_rules", "tenant TEXT, row BLOB", Rows[str, PolicyText], home="tenant", at="rights.texts"
)
GRANTS: Final = Table(
    "access_grants",
    "tenant TEXT, id TEXT, row BLOB",
    Rows[GrantKey, TemporaryGrant],
    home="tenant",
    at="rights.grants",
)
