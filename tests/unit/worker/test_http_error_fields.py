"""An HTTP error gives its status, headers and body to the steps that handle it, and to nothing else."""

from __future__ import annotations

import asyncio
import json

import msgspec
import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import Stage, encode_execution
from node.language import codec
from node.language.messages import SegmentResult, StepError
from node.language.runtime.executor import run_segment
from node.language.steps.base import HttpResponse, Services, Settings
from node.language.v2.steps.http_response_bodies import ERROR_PART_BYTES_MAX, error_response
from node.schema.feature_levels import LEVEL_0_23
from node.values.class_keys import ClassKeys
from node.values.classified_format import mask
from node.values.encryption import DataKey, TenantEncryptor
from node.worker.data_protection.redaction import Redactor
from node.worker.data_protection.result_encryption import encrypt_result
from node.worker.data_protection.task_access import _redacted
from tests.property.language.classified_runs import CLINIC, TENANT_KEY, Run
from tests.property.language.test_data_classification import keys_of
from tests.support.rigs.saga_rig import SagaDriver, step, workflow

JSON = {"content-type": "application/json"}
BODY = {"padding": "." * 300, "reason": "card s3cr3t-value expired"}
RESPONSE = HttpResponse(402, JSON, json.dumps(BODY).encode())
PAY = step("pay", "http", url="https://bank.example/pay")
SHOW = step("show", "expression", expression="input.error")


def run(definition, protect=lambda result: result, level=LEVEL_0_23):
    """Run a workflow whose requests get `RESPONSE`. Stop after the `http` step if its result is protected."""

    async def respond(request):
        return RESPONSE

    driver = SagaDriver()
    driver.start(definition)
    while driver.ready():
        key = driver.dispatch(driver.ready()[0][0])
        task = msgspec.structs.replace(driver.dispatched.pop(key), level=level)
        services = Services(Settings(allow_http=True), http=respond)
        result = asyncio.run(run_segment(driver._plans[task.plan_hash], task, services))
        driver.apply(c.Completed(*key, protected := protect(result)))
        if protected is not result:
            break
    return driver


@pytest.mark.parametrize(
    ("guards", "path"),
    [
        ([], "pay:error show"),
        ([step("catch", "try_catch")], "pay catch show"),
        ([step("again", "retry"), step("catch", "try_catch")], "pay again catch show"),
        ([step("catch", "try_catch", continue_on_error=False)], "pay catch:error show"),
    ],
)
def test_the_handling_step_reads_the_response(guards, path):
    driver = run(workflow([PAY, *guards, SHOW], path))
    error = driver.result("show")
    assert (error["code"], error["status"], error["headers"], error["body"]) == (
        "http_status",
        402,
        JSON,
        BODY,
    )
    assert b"expired" not in msgspec.msgpack.encode(driver.root.journal)
    driver.check_recordings()


def test_an_unhandled_error_stores_no_response():
    driver = run(workflow([PAY | {"policy": {"on_exhausted": "dead_letter"}}]))
    assert driver.root.attempts[0].stage == Stage.DEAD
    assert b"expired" not in encode_execution(driver.root) + repr(driver._moves).encode()


def test_the_fields_are_absent_until_all_nodes_are_upgraded():
    error = run(workflow([PAY, SHOW], "pay:error show"), level=LEVEL_0_23 - 1).result("show")
    assert list(error) == ["code", "message", "step", "type", "attempts"]


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b"", None),
        (b"<html>", "<html>"),
        (b"[" * 249 + b"]" * 249, "[" * 249 + "]" * 249),
        (b" " * ERROR_PART_BYTES_MAX + b"1", None),
    ],
    ids=["empty", "invalid", "deep", "large"],
)
def test_an_unusable_body_is_text_or_null(body, expected):
    assert error_response(HttpResponse(500, JSON, body))["body"] == expected


def test_large_headers_are_omitted():
    assert error_response(HttpResponse(500, {"x": "y" * ERROR_PART_BYTES_MAX}, b""))["headers"] == {}


def test_secrets_are_redacted():
    redactor = Redactor({"card": "s3cr3t-value"})
    driver = run(workflow([PAY, SHOW], "pay:error show"), lambda result: _redacted(result, redactor, None))
    reason = driver.result("pay")["error"]["body"]["reason"]
    assert reason.endswith(" expired")
    assert "s3cr3t-value" not in reason


def test_a_tenant_with_encryption_at_rest_stores_the_response_encrypted():
    encryptor = TenantEncryptor([DataKey(b"key1", bytes(32))], b"key1", bytes(12))
    driver = run(workflow([PAY, SHOW], "pay:error show"), lambda r: encrypt_result(r, encryptor, None, ()))
    assert b"expired" not in encode_execution(driver.root) + repr(driver._moves).encode()
    assert codec.decode(encryptor.decrypt(driver.root.outputs[0]))["error"]["body"] == BODY


def test_the_response_has_the_data_classes_of_its_step():
    ask = step("ask", "http", url=f"{CLINIC}400") | {"class": "health"}
    show = step("show", "expression", expression="input.error.body")
    definition = workflow([ask, show], "ask:error show") | {"subject": "inputs.email"}
    done = Run({"main": definition}, None, {"email": "ann@example.org"}, "a broken leg")
    assert b"broken leg" not in msgspec.msgpack.encode([each.result for each in done.done])
    shown = done.done[-1].result.outputs[1]
    assert codec.decode(keys_of(done).decrypt(shown)) == "a broken leg"
    assert codec.decode(ClassKeys(TENANT_KEY).decrypt(shown, lambda lock: mask(lock.classes))) == "[health]"


@pytest.mark.parametrize("response", [b"", b"\x83", codec.encode([1])])
def test_a_malformed_response_from_a_runner_fails_the_step(response):
    driver = SagaDriver()
    driver.start(workflow([PAY, SHOW], "pay:error show"))
    error = StepError("http_status", "402", "pay", False)
    driver.apply(
        c.Completed(*driver.dispatch("pay"), SegmentResult({}, (), None, {}, error, error_response=response))
    )
    assert driver.result("pay")["error"]["code"] == "result_invalid"
