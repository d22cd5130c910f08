"""The replicated tables of API tokens and tenant quotas.

Only token hashes are stored, so reading the state gives nobody access. All methods are deterministic. When a table is
full, expired tokens are removed first, and then new rows are rejected.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.auth.api_tokens import ApiToken
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table


class AccessLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits on API tokens and quotas. `apply` enforces them, so they are replicated as part of `Limits`."""

    api_tokens_max: int = 10_000
    """Maximum unexpired API tokens, 300 bytes each in every voter's memory. Further tokens are rejected."""
    quotas_max: int = 10_000
    """Maximum tenants with their own quota. Quotas for further tenants are rejected."""


class Quota(Struct, array_like=True, frozen=True):
    """The resources that a tenant may use at one time. None selects the configured default for all tenants."""

    executions_live_max: int | None = None
    tasks_queued_max: int | None = None
    state_bytes_max: int | None = None
    payload_bytes_max: int | None = None  # None: only the cluster-wide limit applies
    millicpu_max: int | None = None  # this and the next limit running tasks; None: unlimited
    memory_bytes_max: int | None = None
    share: float | None = None  # weight in fair scheduling; None: 1


NO_QUOTA: Final = Quota()
QUOTA_ADMISSION_FIELDS: Final = (
    "executions_live_max",
    "tasks_queued_max",
    "state_bytes_max",
    "payload_bytes_max",
)
QUOTA_SCHEDULING_FIELDS: Final = ("millicpu_max", "memory_bytes_max", "share")
"""The quota fields that limit how much work is admitted, and those that limit how much of it runs at once."""


class AccessTables:
    """Holds the API tokens and the tenant quotas."""

    __slots__ = ("quota_changes", "quotas", "tokens")

    def __init__(self) -> None:
        self.tokens: Rows[str, ApiToken] = Rows()  # by id
        self.quotas: Rows[str, Quota] = Rows()  # by tenant
        self.quota_changes = 0  # in this process; not replicated

    def create(self, token: ApiToken, now: float, limits: AccessLimits) -> ApiToken:
        """Store an API token. Storing the same token again changes nothing."""
        known = self.tokens.get(token.id)
        if known is not None:
            if known.hash != token.hash:
                raise Refusal("conflict", f"an API token with the ID {token.id} already exists")
            return known
        if len(self.tokens) >= limits.api_tokens_max:
            for id in [each.id for each in self.tokens.values() if each.expires_at <= now]:
                del self.tokens[id]
        if len(self.tokens) >= limits.api_tokens_max:
            text = f"there are {len(self.tokens)} API tokens; revoke some (limit {limits.api_tokens_max})"
            raise Refusal("overloaded", text, limit="api_tokens_max")
        made = self.tokens[token.id] = replace(token, created_at=now, used_at=0.0)
        return made

    def revoke(self, id: str) -> None:
        """Delete an API token. Raises `Refusal` if it does not exist."""
        if id not in self.tokens:
            raise Refusal("not_found", f"there is no API token {id}")
        del self.tokens[id]

    def record_use(self, ids: list[str], now: float) -> None:
        """Record that these tokens were used recently."""
        for id in ids:
            token = self.tokens.get(id)
            if token is not None:
                self.tokens[id] = replace(token, used_at=now)

    def set_quota(self, tenant: str, quota: Quota, limits: AccessLimits) -> None:
        """Set a tenant's quota. An empty quota restores the defaults."""
        if quota == Quota():
            self.quotas.drop(tenant)
        elif tenant not in self.quotas and len(self.quotas) >= limits.quotas_max:
            text = f"{len(self.quotas)} tenants have quotas of their own (limit {limits.quotas_max})"
            raise Refusal("overloaded", text, limit="quotas_max")
        else:
            self.quotas[tenant] = quota
        self.quota_changes += 1

    def check_invariants(self) -> None:
        """Raise `AssertionError` if the tables are inconsistent."""
        assert all(id == token.id for id, token in self.tokens.items())
        assert Quota() not in self.quotas.values(), "an empty quota is none"


API_TOKENS: Final = Table(
    "api_tokens", "id TEXT, row BLOB", Rows[str, ApiToken], home="cluster", shared=True, at="access.tokens"
)


QUOTAS: Final = Table(
    "quotas",
    "tenant TEXT, row BLOB",
    Rows[str, Quota],
    home="tenant",
    at="access.quotas",
)
