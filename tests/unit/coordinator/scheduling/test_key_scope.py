"""`scope` decides which workflows share a concurrency key, and whose executions `cancel_oldest` cancels."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from node.coordinator.compiler import language_compiler
from node.coordinator.shared_keys import registration_key_problems
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.flow_control.keyed_state import owned_key, shared_key
from node.errors import RequestInvalid
from node.language import codec
from node.language.messages import Concurrency, ControlPlan
from node.schema.feature_levels import LEVEL_0_23, LEVEL_0_24
from node.values.key_collisions import KeyUse, key_uses_in
from tests.unit.coordinator.plans import Machine, waits
from tests.unit.coordinator.scheduling.test_slot_lending import ONE, Cluster, stages, step, workflow


@pytest.mark.parametrize("is_step_limit", [False, True])
@pytest.mark.parametrize(
    ("scope", "level", "ending", "runs"),
    [
        (None, LEVEL_0_23, "", False),
        ("workflow", LEVEL_0_23, "", True),
        ("tenant", LEVEL_0_23, "cancelled", False),
        (None, LEVEL_0_23 - 1, "cancelled", False),
    ],
)
def test_cancel_oldest_reaches_another_workflow_only_in_tenant_scope(
    is_step_limit, scope, level, ending, runs
):
    limit = replace(ONE, on_full="cancel_oldest", scope=scope)
    m = Cluster(
        level,
        payroll=workflow(ONE),
        preview=workflow(None, step(limit)) if is_step_limit else workflow(limit),
    )
    payroll, preview = m.run("payroll", "1"), m.run("preview", "2")
    assert (payroll.ending, stages(preview) == [Stage.ACTIVE]) == (ending, runs)
    m.complete(payroll)
    assert stages(preview) == [Stage.ACTIVE]


@pytest.mark.parametrize("scope", [None, "workflow"])
def test_cancel_oldest_skips_older_executions_of_other_workflows(scope):
    limit = Concurrency(1 if scope else 2, "'k'", "cancel_oldest", scope)
    m = Cluster(payroll=workflow(limit), preview=workflow(limit, step(), step()))
    started = [m.run("payroll", "1"), m.run("preview", "2"), m.run("preview", "3")]
    assert [x.ending for x in started] == ["", "cancelled", ""]


def problems(
    own: str | None, other: Concurrency, *, tenant="default", name="new", may_read=True
) -> list[str]:
    state = Cluster(payroll=workflow(None, step(other))).state
    keys = list(key_uses_in({"language": 2, "nodes": [{"policy": {"concurrency": {"key": own}}}]}))
    found = registration_key_problems(state, tenant, name, keys, lambda _: may_read)
    assert all(each.path == "nodes[0].policy.concurrency.key" for each in found)
    return [each.message for each in found]


@pytest.mark.parametrize(
    ("own", "other", "count"),
    [
        ("inputs.id", "inputs.employee", 1),
        ("'db'", '"db"', 1),
        ("'a/' + inputs.id", "'a/' + inputs.n", 1),
        ("'db'", "'mail'", 0),
        ("tenant", "inputs.id", 0),
        ("'a/' + inputs.id", "'b/' + inputs.id", 0),
        ("inputs.id + '/a'", "inputs.id", 0),
        ("execution.id", "execution.id", 0),
        (None, None, 0),
    ],
)
def test_registration_refuses_keys_that_can_be_the_same(own, other, count):
    assert len(problems(own, Concurrency(1, other))) == count


def test_only_another_workflow_of_the_tenant_that_shares_its_key_collides():
    assert problems(ONE.key, replace(ONE, scope="tenant"))
    assert problems(ONE.key, replace(ONE, scope="workflow")) == []
    assert problems(ONE.key, ONE, name="payroll") == problems(ONE.key, ONE, tenant="other") == []


def test_the_refusal_does_not_name_a_workflow_that_the_caller_cannot_read():
    [named], [hidden] = (problems(ONE.key, ONE, may_read=each) for each in (True, False))
    assert "payroll" in named
    assert "payroll" not in hidden


def keyed_plan(type: str, name: str, *, is_old: bool = False, **data) -> ControlPlan:
    """Return the plan of one keyed step, as a cluster below feature level 21 stores it if `is_old`."""
    data |= {"cache_op": "get", "cache_key": "k"} if type == "cache" else {"requests_per_second": 1}
    definition = {"language": 2, "workflow_id": name, "nodes": [{"id": "a", "type": type, "data": data}]}
    plan = language_compiler()(json.dumps(definition).encode()).control
    return replace(plan, key_scopes={}, key_owner="") if is_old else plan


@pytest.mark.parametrize(
    ("data", "is_old", "is_shared"),
    [
        ({}, False, False),
        ({}, True, True),
        ({"scope": "tenant"}, False, True),
        ({"key": "api"}, False, True),
        ({"key": "api", "scope": "workflow"}, False, False),
    ],
)
def test_workflows_share_a_limiter_only_by_a_key_or_a_scope_or_as_old_versions(data, is_old, is_shared):
    m = Cluster(LEVEL_0_24, **{name: keyed_plan("throttle", name, is_old=is_old, **data) for name in "ab"})
    for name in "ab":
        x = m.run(name, name)
        m.report(
            x,
            0,
            waits(m.plans[name], 0, "rate", name="k", data=codec.encode({"count": 1.0, "window_s": 1.0})),
        )
    assert (stages(x) == [Stage.TIMER]) == is_shared


def test_a_tenant_key_cannot_spell_the_key_of_a_workflow():
    owned = owned_key("default", "payroll", "k")
    assert shared_key(*owned) != owned


def test_workflows_without_an_id_do_not_share_the_limit_of_a_step_without_a_key():
    plans = [
        replace(workflow(None, step(Concurrency(1))), hash=bytes([n] * 32), key_owner=str(n)) for n in (1, 2)
    ]
    m = Machine(*plans)
    started = [m.start(plans[at], str(id), workflow_id="") for id, at in enumerate((0, 1, 0))]
    assert [stages(x) for x in started] == [[Stage.ACTIVE], [Stage.ACTIVE], [Stage.SLOT]]


@pytest.mark.parametrize(
    ("type", "old_workflows", "level", "is_refused"),
    [
        ("cache", "a", LEVEL_0_24, True),
        ("cache", "b", LEVEL_0_24, False),
        ("cache", "a", LEVEL_0_23, False),
        ("throttle", "a", LEVEL_0_24, False),
        ("throttle", "ab", LEVEL_0_24, True),
    ],
)
def test_a_new_version_needs_a_scope_if_it_would_lose_what_an_old_one_shares(
    type, old_workflows, level, is_refused
):
    state = Cluster(
        level, **{name: keyed_plan(type, name, is_old=name in old_workflows) for name in "ab"}
    ).state
    keys = [KeyUse("nodes[0].data", type, "a", "")]
    assert bool(registration_key_problems(state, "default", "a", keys, lambda _: True)) == is_refused


def compiled(**limit):
    nodes = [{"id": "a", "type": "number", "data": {"value": 1}}]
    definition = {"language": 2, "nodes": nodes, "policy": {"concurrency": {"max": 1, **limit}}}
    return language_compiler()(json.dumps(definition).encode())


@pytest.mark.parametrize(("scope", "field"), [("cluster", "scope"), ("tenant", "key")])
def test_an_unknown_scope_and_a_tenant_scope_without_a_key_are_refused(scope, field):
    with pytest.raises(RequestInvalid) as refused:
        compiled(scope=scope)
    assert [problem.path for problem in refused.value.problems] == [f"policy.concurrency.{field}"]


@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize(("length", "is_refused"), [(501, True), (500, False)])
def test_the_length_limit_applies_to_a_key_as_the_step_wrote_it(is_old, length, is_refused):
    name = "\x1f".ljust(length, "a")
    m = Cluster(LEVEL_0_24, a=keyed_plan("cache", "a", is_old=is_old))
    m.report(m.run("a", "1"), 0, waits(m.plans["a"], 0, "cache_set", name=name, data=b"\x01", duration_s=9.0))
    assert len(m.state.keyed.cache) == (not is_refused)
