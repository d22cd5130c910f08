"""Tests that `ctx.secret` is authorized with the step's identity, and that the secret does not leak."""

from __future__ import annotations

import pytest

from tests.support.rigs.access_broker_rig import access_broker_node, one_step, put_rules, run
from tests.transcripts import transcribed

pytestmark = pytest.mark.smoke

SECRET = "s3cret-of-the-shop"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with access_broker_node(tmp_path_factory.mktemp("door"), "tests.process.workers.secret_steps") as running:
        running.request("PUT", "/v1/secrets/shop", {"value": SECRET})
        yield running


def test_without_policies_a_step_reads_a_secret_and_its_result_is_redacted(served):
    put_rules(served, "")
    found = run(served, "refund", one_step("pay_out", "tell_secret", name="shop"))
    assert found["final_output"] == {"length": len(SECRET), "text": "<[secret shop]>"}
    assert run(served, "later", one_step("wait", "await_secret", name="shop"))["final_output"] == len(SECRET)


def test_a_secret_policy_permits_only_the_step_that_it_names(served):
    put_rules(
        served,
        'permit (principal == Step::"refund/pay_out", action == Action::"secret", resource == Secret::"shop");',
    )
    assert run(served, "refund", one_step("pay_out", "tell_secret", name="shop"))["status"] == "completed"
    error = run(served, "payroll", one_step("pay_out", "tell_secret", name="shop"))["error"]
    assert error["code"] == "step_refused"
    assert error["message"] == transcribed("payroll/pay_out", "shop")


def test_a_secret_policy_also_applies_to_templates(served):
    put_rules(
        served,
        'permit (principal == Step::"refund/pay_out", action == Action::"secret", resource == Secret::"shop");',
    )
    workflow = one_step("pay_out", "measure", text="{{ secrets.shop }}")
    assert run(served, "refund", workflow)["final_output"] == len(SECRET)
    error = run(served, "payroll", workflow)["error"]
    assert (error["code"], error["node"]) == ("step_refused", "pay_out")
    assert error["message"] == transcribed("payroll/pay_out", "shop")
