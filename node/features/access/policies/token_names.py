"""Checks that a name of the form `token:ID` belongs to an API token.

Users and groups cannot be checked, because an identity provider does not list them.
"""

from __future__ import annotations

from difflib import get_close_matches
from typing import TYPE_CHECKING

from node.authorization.caller import Caller
from node.authorization.evaluator import TENANT
from node.authorization.permissions import Permission
from node.coordinator.state.auth.api_tokens import ALL_TENANTS
from node.errors import RequestInvalid

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


def check_token_exists(leader: Coordinator, caller: Caller, who: str) -> None:
    """Raise `RequestInvalid` if `who` names a token that cannot act in the caller's tenant.

    The error suggests a similar token only if the caller may list that token.
    """
    if not who.startswith("token:"):
        return
    tokens = [
        each for each in leader.state.access.tokens.values() if each.tenant in (caller.tenant, ALL_TENANTS)
    ]
    if any(who in (f"token:{each.id}", f"token:{each.id} ({each.name})") for each in tokens):
        return
    wrong, advice = who.removeprefix("token:")[:100], "an admin can look up its ID in the list of API tokens"
    if leader.authorizer.verdict(caller, Permission.ACCESS, TENANT).answer == "yes":
        listed = [each for each in tokens if caller.everywhere or each.tenant == caller.tenant]
        known = {text: each for each in listed for text in (each.name, each.id)}
        for similar in get_close_matches(wrong, known, n=1):
            advice = f"did you mean token:{known[similar].id} ({known[similar].name})?"
    raise RequestInvalid(
        f"there is no API token with the ID {wrong!r}; {advice}", code="invalid_value", status=400
    )
