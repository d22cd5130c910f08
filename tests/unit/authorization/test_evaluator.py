"""Tests for the authorization decision for one caller, permission and resource."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.authorization.evaluator import (
    CLUSTER,
    TENANT,
    AuthorizationDecision,
    PolicyEvaluator,
    PolicyResource,
)
from node.authorization.permissions import PERMISSION_REQUIREMENTS, ROLES, Permission, permits
from node.authorization.policies import (
    RESOURCE_TYPES,
    PoliciesInvalid,
    PolicyApprovalRequirement,
    parse_policies,
)

ANN = Caller("jwt:ann", "acme", "author", "jwt", "10.1.2.3", groups=("authors",), login_at=1000.0)
REFUND = PolicyResource("Workflow", "refund")
NOW = 1060.0


def verdict(
    rules: str,
    permission: Permission = Permission.WRITE,
    thing: PolicyResource = REFUND,
    caller: Caller = ANN,
    agreed: tuple[str, ...] = (),
) -> AuthorizationDecision:
    parse_policies(rules)  # the rules must be valid
    return PolicyEvaluator([rules]).decide(caller, caller.role, permission, thing, NOW, agreed)


@pytest.mark.parametrize("everywhere", [False, True])
def test_built_in_policies_match_the_role_table(everywhere: bool) -> None:
    evaluator = PolicyEvaluator([])
    for role in (*ROLES, "", "boss"):
        for method, subject in (("jwt", "jwt:ann"), ("token", "token:4f1c (ci)"), ("local", "local:root")):
            caller = replace(ANN, subject=subject, method=method, role=role, everywhere=everywhere, groups=())
            for permission, kinds in RESOURCE_TYPES.items():
                for kind in kinds:
                    thing = PolicyResource(kind, "" if kind in ("Tenant", "Cluster") else "x")
                    found = evaluator.decide(caller, role, permission, thing, NOW)
                    wanted = "yes" if permits(caller, permission) else "no"
                    assert (found.answer, found.problem) == (wanted, ""), f"{role} {permission} {thing}"
                    assert bool(found.rules) == (wanted == "yes")


def test_a_permit_gives_what_the_role_does_not_and_a_forbid_beats_it() -> None:
    permit = '@id("one") permit (principal == User::"ann", action, resource == Workflow::"refund");'
    guest = replace(ANN, role="guest")
    assert verdict(permit, caller=guest) == AuthorizationDecision("yes", ("one",))
    assert verdict(
        permit, thing=PolicyResource("Workflow", "payroll"), caller=guest
    ) == AuthorizationDecision("no")
    forbid = '@id("wall") forbid (principal in Group::"authors", action, resource);'
    assert verdict(permit + forbid) == AuthorizationDecision("no", ("wall",))
    assert verdict(permit + forbid, caller=replace(ANN, groups=())).answer == "yes"


def test_a_rule_that_reads_a_missing_attribute_is_rejected_and_denies_if_stored() -> None:
    text = 'forbid (principal, action, resource) when { principal.department == "sales" };'
    with pytest.raises(PoliciesInvalid, match="department"):
        parse_policies(text)
    found = PolicyEvaluator([text]).decide(ANN, ANN.role, Permission.READ, TENANT, 0.0)
    assert (found.answer, "department" in found.problem) == ("no", True)


def test_an_evaluation_error_denies_regardless_of_other_rules() -> None:
    """Cedar skips a rule that fails, which would silently disable a `forbid` rule."""
    broken = "(principal, action, resource) when { context.login_age + 9223372036854775807 > 0 };"
    for effect in ("forbid", "permit"):
        found = verdict(f"{effect} {broken}")
        assert (found.answer, found.rules) == ("no", ())
        assert "overflow" in found.problem
    approval_rule = '@id("door") @agree("1 of x") forbid (principal, action, resource);'
    assert verdict(f"{approval_rule} forbid {broken}", agreed=("door",)).answer == "no"


def test_a_call_needs_approval_when_only_approval_rules_forbid_it() -> None:
    approval_rules = (
        '@id("one") @agree("1 of finance") @urgent("1h") forbid (principal, action, resource);'
        '@id("two") @agree("2 of board") @urgent("5m") forbid (principal, action, resource);'
    )
    found = verdict(approval_rules)
    both = (PolicyApprovalRequirement(1, "finance"), PolicyApprovalRequirement(2, "board"))
    assert found == AuthorizationDecision("held", ("one", "two"), both, 300.0, permitted_by=("role author",))
    assert verdict(approval_rules, agreed=("one",)) == replace(found, rules=("two",), agreements=both[1:])
    assert verdict(approval_rules, agreed=("one", "two")).answer == "yes"
    assert verdict(
        approval_rules + '@id("wall") forbid (principal, action, resource);'
    ) == AuthorizationDecision("no", ("wall",))
    as_guest = verdict(approval_rules, caller=replace(ANN, role="guest"))
    assert as_guest == AuthorizationDecision("no", approval_rules=("one", "two")), (
        "an approval cannot replace a permission"
    )


def test_an_approval_does_not_override_a_plain_forbid_with_the_same_name() -> None:
    """A rule without an `@id` is named by its position, which another rule may have taken since."""
    assert verdict("forbid (principal, action, resource);", agreed=("rule 1",)) == AuthorizationDecision(
        "no", ("rule 1",)
    )
    assert verdict("permit (principal, action, resource);", agreed=("role author",)).answer == "yes"


def test_a_tenant_rule_gets_a_suffix_if_a_global_rule_has_the_same_name() -> None:
    approval_rule = '@id("a") @agree("%s") forbid (principal, action, resource);'
    evaluator = PolicyEvaluator([approval_rule % "1 of role:admin", approval_rule % "2 of finance"])
    assert [evaluator.required_approval(name) for name in ("a", "a (2)")] == [
        PolicyApprovalRequirement(1, "role:admin"),
        PolicyApprovalRequirement(2, "finance"),
    ]
    assert evaluator.required_approval("b") is None


@pytest.mark.parametrize(
    ("condition", "caller", "holds"),
    [
        ('context.address.isInRange(ip("10.0.0.0/8"))', ANN, True),
        ('context.address.isInRange(ip("10.0.0.0/8"))', replace(ANN, address="::ffff:10.1.2.3"), True),
        ("context.address.isLoopback()", replace(ANN, address="::1%lo"), True),
        ('context.address.isInRange(ip("10.0.0.0/8"))', replace(ANN, address=""), False),
        ("context.login_age <= 60", ANN, True),
        ("context.login_age < 60", ANN, False),
        ("context.login_age == 0", replace(ANN, login_at=NOW + 5), True),
        (
            'principal.login == "token"',
            replace(ANN, subject="token:4f1c (ci (2))", method="token", groups=()),
            True,
        ),
        (
            'principal.name == "ci (2)"',
            replace(ANN, subject="token:4f1c (ci (2))", method="token", groups=()),
            True,
        ),
        (
            'principal == Token::"4f1c"',
            replace(ANN, subject="token:4f1c (ci)", method="token", groups=()),
            True,
        ),
        ('principal == User::"ann"', replace(ANN, subject="cert:ann", method="certificate"), True),
        ("principal.everywhere", replace(ANN, everywhere=True), True),
        ('resource in Tenant::"acme"', ANN, True),
        ('resource in Tenant::"acme"', replace(ANN, tenant="other"), False),
    ],
)
def test_rules_can_test_the_source_and_identity_of_a_caller(
    condition: str, caller: Caller, holds: bool
) -> None:
    found = verdict(
        f"permit (principal, action, resource) when {{ {condition} }};", caller=replace(caller, role="guest")
    )
    assert found.answer == ("yes" if holds else "no"), found


def test_permissions_across_tenants_are_checked_against_the_cluster() -> None:
    queue = 'permit (principal, action == Action::"cluster:operate", resource == Queue::"gpu");'
    assert verdict(queue, Permission.CLUSTER_OPERATE, PolicyResource("Queue", "gpu")).answer == "yes"
    assert verdict(queue, Permission.CLUSTER_OPERATE, CLUSTER).answer == "no"
    assert verdict(queue, Permission.ACCESS, TENANT).answer == "no"
    assert PERMISSION_REQUIREMENTS[Permission.CLUSTER_OPERATE].everywhere
