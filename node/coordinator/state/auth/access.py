"""Who outside the cluster is let in, and how much each tenant may have: part of the replicated state.

API tokens (their hashes: the state lets nobody in) and the quotas of tenants. Nothing but the arguments decides. Act
when full: what has expired makes room, then refuse.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.auth.api_tokens import ApiToken
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table


class AccessLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Bounds that decide inside `apply`; replicated with the others (limits.py)."""

    api_tokens_max: int = 10_000
    """Maximum unexpired API tokens, 300 bytes each in every voter's memory. Further tokens are rejected."""
    quotas_max: int = 10_000
    """Maximum tenants with their own quota. Quotas for further tenants are rejected."""


class Quota(Struct, array_like=True, frozen=True):
    """What a tenant may have at once; None: what the settings say for every tenant."""

    executions_live_max: int | None = None
    tasks_queued_max: int | None = None
    state_bytes_max: int | None = None
    payload_bytes_max: int | None = None  # None: as much as all together
    # From feature level 14 on:
    millicpu_max: int | None = None  # of what runs at once, as the next; None: no bound
    memory_bytes_max: int | None = None
    share: float | None = None  # its weight among those who wait; None: 1


NO_QUOTA: Final = Quota()
QUOTA_ADMISSION_FIELDS: Final = (
    "executions_live_max",
    "tasks_queued_max",
    "state_bytes_max",
    "payload_bytes_max",
)
QUOTA_SCHEDULING_FIELDS: Final = ("millicpu_max", "memory_bytes_max", "share")
"""The fields that say how much is taken in, and those that say how much of it runs."""


class AccessTables:
    """Owner of both tables."""

    __slots__ = ("quota_changes", "quotas", "tokens")

    def __init__(self) -> None:
        self.tokens: Rows[str, ApiToken] = Rows()  # by id
        self.quotas: Rows[str, Quota] = Rows()  # by tenant
        self.quota_changes = 0  # in this process; not replicated

    def create(self, token: ApiToken, now: float, limits: AccessLimits) -> ApiToken:
        """Let somebody in from now on; the same token again changes nothing."""
        known = self.tokens.get(token.id)
        if known is not None:
            if known.hash != token.hash:
                raise Refusal("conflict", f"there is another API token {token.id}")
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
        """Let its holder in no more."""
        if id not in self.tokens:
            raise Refusal("not_found", f"there is no API token {id}")
        del self.tokens[id]

    def record_use(self, ids: list[str], now: float) -> None:
        """These have let somebody in of late."""
        for id in ids:
            token = self.tokens.get(id)
            if token is not None:
                self.tokens[id] = replace(token, used_at=now)

    def set_quota(self, tenant: str, quota: Quota, limits: AccessLimits) -> None:
        """Limits of one tenant; an empty quota: those of everybody."""
        if quota == Quota():
            self.quotas.drop(tenant)
        elif tenant not in self.quotas and len(self.quotas) >= limits.quotas_max:
            text = f"{len(self.quotas)} tenants have quotas of their own (limit {limits.quotas_max})"
            raise Refusal("overloaded", text, limit="quotas_max")
        else:
            self.quotas[tenant] = quota
        self.quota_changes += 1

    def check_invariants(self) -> None:
        """Raise AssertionError where the tables contradict themselves."""
        assert all(id == token.id for id, token in self.tokens.items())
        assert Quota() not in self.quotas.values(), "an empty quota is none"


API_TOKENS: Final = Table(
    "api_tokens", "id TEXT, row BLOB", Rows[str, ApiToken], home="cluster", at="access.tokens"
)
QUOTAS: Final = Table("quotas", "tenant TEXT, row BLOB", Rows[str, Quota], home="tenant", at="access.quotas")
