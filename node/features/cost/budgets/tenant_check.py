"""Checks that the tenant of a new budget exists, because a budget with a typo would limit nothing."""

from __future__ import annotations

from difflib import get_close_matches
from itertools import islice
from typing import TYPE_CHECKING, Final

from node.authorization.caller import DEFAULT_TENANT
from node.authorization.tenants import name_of, own_tenant
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.state.auth.api_tokens import ALL_TENANTS
from node.errors import RequestInvalid
from node.features.cost.budgets.table import BUDGETS

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_COMPARED_MAX: Final = 2000
"""The most names that are compared to find a suggestion."""


async def check_tenant_exists(leader: Coordinator, tenant: str) -> None:
    """Raise `RequestInvalid`, with the most similar name, unless the tenant is the caller's or is in use."""
    if tenant == own_tenant() or tenant in (known := await _tenants_in_use(leader)):
        return
    similar = get_close_matches(tenant, list(islice(known, _COMPARED_MAX)), n=1)
    advice = (
        f"did you mean {similar[0]!r}?" if similar else "to start a new tenant, create an API token for it"
    )
    raise RequestInvalid(f"there is no tenant {tenant!r}; {advice}", code="invalid_value", status=400)


async def _tenants_in_use(leader: Coordinator) -> set[str]:
    """Return the tenants that have users, data, limits or recorded usage, or that have been moved."""
    state = leader.state
    found = {
        DEFAULT_TENANT,
        *state.tenants,
        *state.tenant_homes,
        *state.access.quotas,
        *state.vault.tenants(),
    }
    found.update(token.tenant for token in state.access.tokens.values())
    found.update(tenant for login in leader.authorizer.logins.known() for tenant in login.roles)
    found.update(key[0] for key in BUDGETS.of(state))
    found.update([name_of(key)[0] async for key in scan_in_chunks(state.workflows)])
    found.update([key[1] async for key in scan_in_chunks(state.usage.rows)])
    return found - {ALL_TENANTS}
