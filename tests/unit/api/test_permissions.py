"""Tests role permissions: the role hierarchy, tenant scope, and denial by default."""

from __future__ import annotations

import itertools

import pytest

from node.authorization.caller import Caller
from node.authorization.permissions import (
    PERMISSION_REQUIREMENTS,
    POLICY_ONLY,
    ROLES,
    Permission,
    list_permissions,
    permits,
    role_in,
)


def caller(role: str, *, everywhere: bool = False) -> Caller:
    return Caller("token:1", "acme", role, "token", everywhere=everywhere)


def test_every_permission_has_its_rule() -> None:
    assert set(PERMISSION_REQUIREMENTS) == set(Permission)
    assert all(rule.role in (None, POLICY_ONLY, *ROLES) for rule in PERMISSION_REQUIREMENTS.values())


@pytest.mark.parametrize("everywhere", [False, True])
def test_each_role_has_a_strict_superset_of_the_permissions_of_lower_roles(everywhere: bool) -> None:
    allowed = [set(list_permissions(caller(role, everywhere=everywhere))) for role in ROLES]
    assert all(lower < higher for lower, higher in itertools.pairwise(allowed))


def test_a_global_role_does_not_make_a_higher_tenant_role_global() -> None:
    roles = {"*": "viewer", "acme": "admin"}
    assert role_in(roles, "acme") == ("admin", False)
    assert role_in(roles, "other") == ("viewer", True)


def test_a_tenant_admin_has_no_cluster_permissions() -> None:
    assert not permits(caller("admin"), Permission.CLUSTER)
    assert not permits(caller("admin"), Permission.CLUSTER_ADMIN)
    assert permits(caller("admin", everywhere=True), Permission.CLUSTER_ADMIN)


def test_anonymous_callers_and_unknown_roles_get_only_public_routes() -> None:
    for who in (None, caller("root", everywhere=True), caller("", everywhere=True)):
        assert [each for each in Permission if permits(who, each)] == [Permission.OPEN]
