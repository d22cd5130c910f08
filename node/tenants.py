"""The wall between tenants: what a caller sees, and how names of one tenant are kept apart from equal ones of others.

Whoever looks something up for a caller asks `may_see` first, and says the same of what is another tenant's as of what
does not exist. Work of the node itself (no caller) sees everything.
"""

from __future__ import annotations

from typing import Final

from node.caller import DEFAULT_TENANT, current_caller

_SEPARATOR: Final = "/"  # in no name of a tenant


def may_see(tenant: str) -> bool:
    """Is what belongs to this tenant there for the present caller?"""
    caller = current_caller()
    return caller is None or caller.tenant == tenant


def visible_tenant() -> str | None:
    """The only tenant that is there for the present caller; None: all of them."""
    caller = current_caller()
    return None if caller is None else caller.tenant


def own_tenant() -> str:
    """Whose the names are that the present caller uses."""
    return visible_tenant() or DEFAULT_TENANT


def key_of(tenant: str, name: str) -> str:
    """A name as it is kept among those of all tenants. Those of the default tenant stay as they are, if they can."""
    if tenant == DEFAULT_TENANT and _SEPARATOR not in name:
        return name
    return f"{tenant}{_SEPARATOR}{name}"


def name_of(key: str) -> tuple[str, str]:
    """(tenant, name) of `key_of`."""
    tenant, between, name = key.partition(_SEPARATOR)
    return (tenant, name) if between else (DEFAULT_TENANT, key)
