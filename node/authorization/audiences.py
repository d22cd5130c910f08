"""Audiences of names that mean something to the cluster itself. No step is given a token for one of them."""

from __future__ import annotations

from typing import Final

RESERVED: Final = "thaiyyal:"
CERTIFICATE_AUDIENCE: Final = f"{RESERVED}certificate"
"""A certificate is good for whoever trusts its CA: rules name it by this."""
STORE_AUDIENCE: Final = f"{RESERVED}store:"
"""With the name of a store of secrets: by such a token a node logs in there for a step."""


def audience_error(audience: str) -> str:
    """Why a step cannot ask for a token for this; "" when it can."""
    if not audience or not audience.isprintable() or audience != audience.strip():
        return f"{audience[:100]!r} is no audience: say whom the token is for, such as 'sts.amazonaws.com'"
    if audience.lower().startswith(RESERVED):
        return f"the audience {audience[:100]} is not for steps: those that begin with {RESERVED} are the nodes' own"
    return ""
