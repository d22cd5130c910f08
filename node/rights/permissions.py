"""What each role may do. One table: every route names one of these permissions, and docs/features/access.md has it.

Roles form a ladder: each may do what those before it may. A role is given for one tenant, or for all of them
(`Caller.everywhere`); what belongs to no tenant (nodes, queues, backups) needs a role that holds for all.
What is not in the table is not permitted.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Final, NamedTuple

from node.caller import Caller

ROLES: Final = ("guest", "viewer", "operator", "author", "admin")
"""A guest gets in, and may do what rules permit (rules.py)."""
BY_RULE: Final = "a rule"
"""In the place of the role for what no role may do."""
_HEIGHTS: Final = {role: place for place, role in enumerate((*ROLES, BY_RULE))}


class Permission(StrEnum):
    """A route has exactly one. The values are what `GET /v1/whoami` lists, and stable."""

    OPEN = "open"
    LOOK = "look"
    READ = "executions:read"
    START = "executions:start"
    OPERATE = "executions:operate"
    WORKFLOWS = "workflows:read"
    WRITE = "workflows:write"
    ACCESS = "access:manage"
    AUDIT = "audit:read"
    DATA_READ = "data:read"
    DATA_HELD = "data:held"
    DATA = "data:manage"
    DATA_ERASE = "data:erase"
    CLUSTER = "cluster:read"
    CLUSTER_OPERATE = "cluster:operate"
    CLUSTER_ADMIN = "cluster:admin"


class Rule(NamedTuple):
    """`role` None: nobody needs to log in. `everywhere`: only a role that holds for all tenants counts."""

    role: str | None
    meaning: str
    everywhere: bool = False


RULES: Final[dict[Permission, Rule]] = {
    Permission.OPEN: Rule(
        None,
        "health checks, the cluster's CA certificate, keys of steps' names, the console's own files; hooks and links",
    ),
    Permission.LOOK: Rule("guest", "who one is, step types, the schema, the OpenAPI document"),
    Permission.READ: Rule(
        "viewer", "executions with their values, histories, dead letters, breakers, payloads"
    ),
    Permission.WORKFLOWS: Rule(
        "viewer", "registered workflows, connections, the names of HTTP clients and secrets; check a workflow"
    ),
    Permission.START: Rule("operator", "start registered workflows, upload payloads"),
    Permission.OPERATE: Rule(
        "operator",
        "signal, cancel, pause, retry, skip, fork, terminate; dead letters; breakpoints; force breakers",
    ),
    Permission.WRITE: Rule(
        "author",
        "register and delete workflows, connections, HTTP clients and secrets; start a workflow sent along",
    ),
    Permission.ACCESS: Rule("admin", "make, list and revoke the tenant's API tokens"),
    Permission.AUDIT: Rule("admin", "read the audit log"),
    Permission.DATA_READ: Rule("admin", "see the values of a class of data, where others see a mask"),
    Permission.DATA_HELD: Rule(BY_RULE, "see data that would be erased but for a hold"),
    Permission.DATA: Rule(
        "admin", "find and export a person's data, see who has read it; classes, marks and holds"
    ),
    Permission.DATA_ERASE: Rule("admin", "erase a person's data"),
    Permission.CLUSTER: Rule("viewer", "nodes, queues, figures, metrics", everywhere=True),
    Permission.CLUSTER_OPERATE: Rule(
        "operator", "pause queues; drain and pause nodes; move leadership", everywhere=True
    ),
    Permission.CLUSTER_ADMIN: Rule(
        "admin", "let nodes in, remove them, back up, set tenants' quotas, encryption keys", everywhere=True
    ),
}


def permits(caller: Caller | None, permission: Permission) -> bool:
    """May this caller do that within its tenant? None is a request that nobody has authenticated."""
    rule = RULES[permission]
    if rule.role is None:
        return True
    if caller is None or caller.role not in ROLES or (rule.everywhere and not caller.everywhere):
        return False
    return _HEIGHTS[caller.role] >= _HEIGHTS[rule.role]


def height(role: str | None) -> int:
    """Its place on the ladder; below all for what is no role."""
    return ROLES.index(role) if role in ROLES else -1


def role_in(roles: Mapping[str, str], tenant: str) -> tuple[str, bool]:
    """(role, does it hold everywhere?) of somebody who has these by tenant, `*` for all. Without one it is ""."""
    everywhere, here = roles.get("*", ""), roles.get(tenant, "")
    return (here, False) if height(here) > height(everywhere) else (everywhere, bool(everywhere))


def refusal(caller: Caller, permission: Permission) -> str:
    """Why `permits` said no, for the caller."""
    rule = RULES[permission]
    has = f"{caller.subject} has the role {caller.role or 'of nobody'} in tenant {caller.tenant}"
    if rule.everywhere and not caller.everywhere:
        return f"{has}; this concerns the whole cluster ({permission}) and needs {rule.role} for all tenants"
    return f"{has}; this ({permission}) needs {rule.role}"


def permitted(caller: Caller) -> list[Permission]:
    """Everything that this caller may do."""
    return [permission for permission in Permission if permits(caller, permission)]
