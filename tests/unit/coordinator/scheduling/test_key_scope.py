"""`scope` decides which workflows share a concurrency key, and whose executions `cancel_oldest` cancels."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from node.coordinator.compiler import language_compiler
from node.coordinator.shared_keys import shared_key_warnings
from node.coordinator.state.executions.execution import Stage
from node.errors import RequestInvalid
from node.feature_levels import LEVEL_0_23
from node.language.messages import Concurrency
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


def warnings(
    own: Concurrency, other: Concurrency, *, tenant="default", name="new", may_read=True
) -> list[str]:
    state = Cluster(payroll=workflow(None, step(other))).state
    return shared_key_warnings(state, tenant, name, workflow(own), lambda _: may_read)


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
def test_registration_warns_of_similar_keys(own, other, count):
    assert len(warnings(Concurrency(1, own), Concurrency(1, other))) == count


def test_there_is_no_warning_with_a_scope_or_about_a_workflow_that_the_caller_cannot_see():
    shared = replace(ONE, scope="tenant")
    assert warnings(ONE, shared) == warnings(shared, ONE) == warnings(ONE, ONE, name="payroll") == []
    assert warnings(ONE, ONE, tenant="other") == warnings(ONE, ONE, may_read=False) == []


def compiled(**limit):
    nodes = [{"id": "a", "type": "number", "data": {"value": 1}}]
    definition = {"language": 2, "nodes": nodes, "policy": {"concurrency": {"max": 1, **limit}}}
    return language_compiler()(json.dumps(definition).encode())


def test_a_scope_needs_the_new_feature_level():
    found = compiled(key="inputs.id", scope="workflow")
    assert (found.control.concurrency.scope, [need.level for need in found.needs]) == (
        "workflow",
        [LEVEL_0_23],
    )
    assert compiled(key="inputs.id").needs == ()


@pytest.mark.parametrize(("scope", "field"), [("cluster", "scope"), ("tenant", "key")])
def test_an_unknown_scope_and_a_tenant_scope_without_a_key_are_refused(scope, field):
    with pytest.raises(RequestInvalid) as refused:
        compiled(scope=scope)
    assert [problem.path for problem in refused.value.problems] == [f"policy.concurrency.{field}"]
