"""The workload identity audiences that are reserved for the cluster. Steps cannot request tokens for them."""

from __future__ import annotations

from typing import Final

RESERVED: Final = "thaiyyal:"
CERTIFICATE_AUDIENCE: Final = f"{RESERVED}certificate"
"""The audience that represents certificates in policies. A certificate is valid for anyone who trusts its CA."""
STORE_AUDIENCE: Final = f"{RESERVED}store:"
"""The prefix of the audience with which a node logs in to a named secret store on behalf of a step."""


def audience_error(audience: str) -> str:
    """Return why a step cannot request a token for this audience, or "" if it can."""
    if not audience or not audience.isprintable() or audience != audience.strip():
        return (
            f"{audience[:100]!r} is not a valid audience: name the service that the token is for, such as "
            "'sts.amazonaws.com'"
        )
    if audience.lower().startswith(RESERVED):
        return (
            f"steps cannot use the audience {audience[:100]}: audiences that start with {RESERVED} are "
            "reserved for nodes"
        )
    return ""
