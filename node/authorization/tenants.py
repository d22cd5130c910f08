"""Tenant isolation: visibility checks, and keys that keep equal names of different tenants apart.

Code that looks up a resource for a caller must check `may_see` first, and must report another tenant's resource as not
found. The node's own work has no caller and sees everything.
"""

from __future__ import annotations

from typing import Final

from node.authorization.caller import DEFAULT_TENANT, current_caller

_SEPARATOR: Final = "/"  # cannot occur in a tenant name


def may_see(tenant: str) -> bool:
    """Return whether the current caller may see this tenant's resources."""
    caller = current_caller()
    return caller is None or caller.tenant == tenant


def visible_tenant() -> str | None:
    """Return the only tenant that the current caller can see, or None if it can see all."""
    caller = current_caller()
    return None if caller is None else caller.tenant


def own_tenant() -> str:
    """Return the tenant in which the current caller's names are resolved."""
    return visible_tenant() or DEFAULT_TENANT


def key_of(tenant: str, name: str) -> str:
    """Return the cluster-wide key for a tenant's name. The default tenant gets no prefix if that is unambiguous."""
    if tenant == DEFAULT_TENANT and _SEPARATOR not in name:
        return name
    return f"{tenant}{_SEPARATOR}{name}"


def name_of(key: str) -> tuple[str, str]:
    """Split a key from `key_of` into (tenant, name)."""
    tenant, between, name = key.partition(_SEPARATOR)
    return (tenant, name) if between else (DEFAULT_TENANT, key)
