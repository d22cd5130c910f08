"""The replicated access policies and temporary grants. They are evaluated in node/authorization."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.auth.principals import Principals
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table

ALL: Final = "*"
"""The tenant name that stands for all tenants."""


class RightsLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits on temporary grants. `apply` enforces them, so they are replicated as part of `Limits`."""

    grants_max: int = 10_000
    """Maximum temporary role grants per tenant, 300 bytes each in every voter's memory. Further grants are rejected."""


class PolicyText(Struct, array_like=True, frozen=True):
    """The source text of a tenant's access policy. The policy of `*` belongs to the cluster."""

    text: str
    revision: int
    changed_at: float
    changed_by: str


class TemporaryGrant(Struct, array_like=True, frozen=True):
    """A role that is granted temporarily in a tenant. Grants for `*` belong to the cluster."""

    who: str  # named like an approver: `ann`, `jwt:ann`, `token:4f1c…`, `group:finance`
    role: str
    until: float  # cluster time
    reason: str
    made_at: float
    made_by: str
    workflows: tuple[str, ...] = ()  # only for these workflows; empty: the whole tenant
    # four-eyes rules under which the holder may act before approval; if set, no role is granted
    rules: tuple[str, ...] = ()
    everywhere: bool = False  # granted by a cluster admin, so it also covers cluster-wide objects
    used_at: float = 0.0  # the holder's last call, to the minute; 0: never
    suspended: bool = False  # without effect until an admin confirms it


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
        """A local counter that increases with every change, and so invalidates cached authorization decisions."""
        self.text_changes = 0
        """A local counter of changes to the policy texts only."""

    def texts_for(self, tenant: str) -> tuple[str, ...]:
        """Return the policy for all tenants, followed by the tenant's own."""
        texts = self.texts
        return (
            tuple([texts[each].text for each in dict.fromkeys((ALL, tenant)) if each in texts])
            if texts
            else ()
        )

    def put_rules(self, tenant: str, text: str, revision: int, now: float, by: str) -> PolicyText:
        """Replace a tenant's policy if its current revision is `revision`. An empty text deletes the policy."""
        known = self.texts.get(tenant)
        if revision != (known.revision if known is not None else 0):
            raise Refusal(
                "conflict", "the rules were changed in the meantime: review them, and submit yours again"
            )
        written = PolicyText(text, revision + 1, now, by)
        self.store_rules(tenant, written if text else None)
        return written

    def store_rules(self, tenant: str, row: PolicyText | None) -> None:
        """Replace or delete a tenant's policy, whatever its revision."""
        self.changes += 1
        self.text_changes += 1
        for key in [key for key, grant in self.grants.items() if grant.rules and tenant in (key[0], ALL)]:
            del self.grants[key]  # it refers to rules by name, and the names may now mean other rules
        if row is None:
            self.texts.drop(tenant)
        else:
            self.texts[tenant] = row

    def grant(
        self, tenant: str, id: str, grant: TemporaryGrant, now: float, limits: RightsLimits
    ) -> TemporaryGrant:
        """Store a grant. This is idempotent. If the tenant is at its limit, expired grants are removed first."""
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
            text = f"there are {len(own)} temporary grants; revoke some (limit {limits.grants_max})"
            raise Refusal("overloaded", text, limit="grants_max")
        self.changes += 1
        self.grants[tenant, id] = grant
        return grant

    def revoke_grant(self, tenant: str, id: str) -> None:
        """Delete a grant. Raises `Refusal` if it does not exist."""
        if (tenant, id) not in self.grants:
            raise Refusal("not_found", f"there is no grant {id}")
        self.changes += 1
        del self.grants[tenant, id]

    def record_use(self, keys: Iterable[GrantKey], now: float) -> None:
        """Record that these grants were used. This does not affect authorization decisions."""
        for key in keys:
            if key in self.grants:
                self.grants[key] = replace(self.grants[key], used_at=now)

    def check_invariants(self) -> None:
        """Raise `AssertionError` if the tables are inconsistent."""
        assert all(row.text for row in self.texts.values()), "no rules are no row"


RULE_TEXTS: Final = Table(
    "access_rules",
    "tenant TEXT, row BLOB",
    Rows[str, PolicyText],
    home="tenant",
    at="rights.texts",
)
GRANTS: Final = Table(
    "access_grants",
    "tenant TEXT, id TEXT, row BLOB",
    Rows[GrantKey, TemporaryGrant],
    home="tenant",
    at="rights.grants",
)
