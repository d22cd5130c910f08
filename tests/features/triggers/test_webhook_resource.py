"""Webhooks that are created through /v1/webhooks, on the encrypted cluster of test_webhooks.py."""

from __future__ import annotations

import gzip
import hmac
import http.client
import json
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from typing import Any
from urllib.parse import urlsplit

import pytest

from node.features.triggers.deliveries import webhook_run
from tests.features.triggers.test_webhooks import (
    IS_SOAK,
    Response,
    Webhook,
    admin_json,
    admin_request,
    follower,
    hook,
    result,
)
from tests.features.triggers.test_webhooks import cluster as cluster
from tests.features.triggers.test_webhooks import collector as collector
from tests.process.privacy.test_encryption import found_in_files
from tests.support.nodes.cluster_process import Cluster
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually

pytestmark = pytest.mark.shard("cluster")

_numbers = count()
ECHO = {"type": "expression", "data": {"expression": "inputs"}}
APPROVAL = {"type": "approval", "data": {"title": "Pay?"}}
BRANCHES = [
    {"source": "s0", "target": "s1", "sourceHandle": "true"},
    {"source": "s0", "target": "s2", "sourceHandle": "false"},
]
JSON = {"Content-Type": "application/json"}


def respond(**data: Any) -> dict[str, Any]:
    return {"type": "respond", "data": data}


def workflow(cluster: Cluster, *steps: dict[str, Any], **more: Any) -> str:
    """Register a chain of steps, whose ids are s0, s1 and so on."""
    id, nodes = f"flow-{next(_numbers)}", [{"id": f"s{at}", **step} for at, step in enumerate(steps)]
    edges = [
        {"source": f"s{at}", "target": f"s{at + 1}", "sourceHandle": "approved" if step == APPROVAL else None}
        for at, step in enumerate(steps[:-1])
    ]
    definition = {"language": 2, "nodes": nodes, "edges": edges, **more}
    admin_json(cluster, "POST", "/v1/workflows", {"id": id, "workflow": definition})
    return id


def webhook(cluster: Cluster, *steps: dict[str, Any], secret: str = "", **body: Any) -> Webhook:
    name = f"webhook_{next(_numbers)}"
    if secret:
        admin_json(cluster, "PUT", f"/v1/secrets/hook_{name}", {"value": secret})
    body = {"workflow": body.pop("workflow", None) or workflow(cluster, *(steps or [ECHO])), **body}
    return Webhook(
        name, follower(cluster).address + admin_json(cluster, "PUT", f"/v1/webhooks/{name}", body)["url"]
    )


def call(url: str, body: Any = None, headers: dict[str, str] | None = None, method: str = "POST") -> Response:
    """Send a request without following redirects. A body other than bytes is sent as JSON."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=70)
    try:
        content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        connection.request(method, url.partition(parts.netloc)[2], content, {**JSON, **(headers or {})})
        answer = connection.getresponse()
        return Response(answer.status, answer.headers["Content-Type"], answer.read(), answer.headers)
    finally:
        connection.close()


def inputs_of(cluster: Cluster, response: Response) -> Any:
    assert response.status == 202, response
    return result(cluster, response.json()["execution_id"])


def deliveries(cluster: Cluster, to: Webhook) -> list[dict[str, Any]]:
    """Return the details of the deliveries, oldest first, once each has its response."""
    path = f"/v1/webhooks/{to.name}/deliveries"
    eventually(lambda: all(each["response"] for each in admin_json(cluster, "GET", path)["items"]))
    return [
        admin_json(cluster, "GET", f"{path}/{each['id']}")
        for each in admin_json(cluster, "GET", path)["items"]
    ][::-1]


def status_of(cluster: Cluster, id: str) -> str:
    return admin_json(cluster, "GET", f"/v1/executions/{id}")["status"]


# ---- definitions -------------------------------------------------------------------------------------------


def test_the_workflow_gets_the_request_also_with_a_mapping(cluster: Cluster) -> None:
    request = inputs_of(cluster, call(webhook(cluster).url + "?shop=7", {"id": 1}, {"X-Topic": "paid"}))[
        "request"
    ]
    assert (request["method"], request["query"], request["body"]) == ("POST", {"shop": "7"}, {"id": 1})
    assert request["headers"]["x-topic"] == "paid"
    mapped = webhook(cluster, inputs={"order": "{{ request.body.id }}"})
    inputs = inputs_of(cluster, call(mapped.url, {"id": 1}))
    assert (inputs.pop("request")["body"], inputs) == ({"id": 1}, {"order": 1})


def test_an_execution_that_waits_for_an_approval_blocks_no_later_delivery(cluster: Cluster) -> None:
    to = webhook(cluster, APPROVAL)
    ids = [call(to.url, {}).json()["execution_id"] for _ in range(3)]
    eventually(lambda: [status_of(cluster, id) for id in ids] == ["waiting"] * 3)
    assert admin_json(cluster, "GET", f"/v1/webhooks/{to.name}")["waiting"] == 0


@pytest.mark.parametrize(
    "body",
    [
        {},
        {"inputs": {}, "concurrency": {"max": 1}, "status": 200, "zone": "Europe/Berlin"},
        {"methods": ["GET", "PUT"], "cors_origins": ["*"], "deduplicate_by": "body.id", "retry_failed": True},
        {"wait_for_result": True, "failure_handler": "body", "priority": 0, "tags": {"a": "b"}, "version": 1},
    ],
)
def test_a_definition_is_returned_as_it_was_saved(cluster: Cluster, body: dict[str, Any]) -> None:
    to = webhook(cluster, workflow="body", **body)
    assert admin_json(cluster, "GET", f"/v1/webhooks/{to.name}")["definition"] == {"workflow": "body", **body}


def test_a_schedule_with_a_hook_is_a_webhook_and_saving_it_as_one_changes_nothing(cluster: Cluster) -> None:
    old = hook(cluster, signed="slack", secret="signing-key")
    before = admin_json(cluster, "GET", f"/v1/schedules/{old.name}")
    shown = admin_json(cluster, "GET", f"/v1/webhooks/{old.name}")
    assert (shown["definition"]["concurrency"], shown["definition"]["status"]) == ({"max": 1}, 202)
    assert (
        admin_json(cluster, "PUT", f"/v1/webhooks/{old.name}", shown["definition"])["url"]
        == before["address"]
    )
    assert admin_json(cluster, "GET", f"/v1/schedules/{old.name}")["definition"] == before["definition"]
    assert old.name in [
        each["name"] for each in admin_json(cluster, "GET", "/v1/webhooks?limit=500")["items"]
    ]


def test_the_routes_of_webhooks_leave_other_triggers_alone(cluster: Cluster) -> None:
    id = workflow(cluster, ECHO)
    admin_json(cluster, "PUT", "/v1/schedules/yearly", {"workflow": id, "when": {"cron": "0 0 1 1 *"}})
    to = webhook(cluster, workflow=id)
    assert admin_request(cluster, "PUT", "/v1/webhooks/yearly", {"workflow": id}).status == 409
    assert [admin_request(cluster, method, "/v1/webhooks/yearly").status for method in ("GET", "DELETE")] == [
        404
    ] * 2
    for resource, names in (("schedules", [to.name, "yearly"]), ("webhooks", [to.name])):
        assert [
            each["name"] for each in admin_json(cluster, "GET", f"/v1/{resource}?workflow={id}")["items"]
        ] == names
    assert admin_request(cluster, "DELETE", f"/v1/webhooks/{to.name}").status == 204
    assert call(to.url, {}).status == 404


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("methods", []),
        ("methods", ["TRACE"]),
        ("cors_origins", ["https://shop.example/cart"]),
        ("cors_origins", ["https://*.shop.example"]),
        ("status", 303),
        ("status", 0),
        ("signature", "gitub"),
        ("secret", "A"),
        ("unsigned_get", True),
        ("deduplicate_by", "body."),
        ("deduplicate_by", "'constant'"),
        ("deduplicate_by", "update_id"),
        ("deduplicate_by", "{{ body.id }}"),
        ("deduplicate_by", "body.id + string(now())"),
        ("inputs", {"id": "{{ body.id }}"}),
    ],
)
def test_an_invalid_setting_is_refused_under_its_own_name(cluster: Cluster, field: str, value: Any) -> None:
    refusal = admin_request(cluster, "PUT", "/v1/webhooks/invalid", {"workflow": "body", field: value})
    assert refusal.status == 400
    assert refusal.json()["detail"].startswith(f"{field}: ")
    assert [each["path"] for each in refusal.json()["problems"]] == [field]


# ---- methods, CORS, gzip and the immediate status ----------------------------------------------------------


def test_only_the_allowed_methods_start_the_workflow(cluster: Cluster) -> None:
    to = webhook(cluster, methods=["GET", "PUT", "PATCH", "DELETE"])
    for method in ("PUT", "PATCH", "DELETE"):
        request = inputs_of(cluster, call(to.url, {"n": 1}, method=method))["request"]
        assert (request["method"], request["body"]) == (method, {"n": 1})
    assert inputs_of(cluster, call(to.url + "?order=7", method="GET"))["request"]["query"] == {"order": "7"}
    assert call(to.url, method="HEAD").status == 200
    refused = call(to.url, {})
    assert (refused.status, refused.headers["Allow"]) == (405, "GET, PUT, PATCH, DELETE")
    assert [each["response"]["status"] for each in deliveries(cluster, to)] == [202, 202, 202, 202, 405]
    assert call(webhook(cluster).url, {}, method="PUT").status == 405


def test_only_pages_at_the_listed_origins_can_call(cluster: Cluster) -> None:
    to, shop = webhook(cluster, cors_origins=["HTTPS://Shop.example:443"]), {"Origin": "https://shop.example"}
    asks = {"Access-Control-Request-Method": "POST", "Access-Control-Request-Headers": "content-type"}
    preflight = call(to.url, None, shop | asks, "OPTIONS")
    assert preflight.status == 204
    assert [preflight.headers[f"Access-Control-Allow-{name}"] for name in ("Origin", "Methods", "Headers")] == [
        "https://shop.example", "POST", "content-type",
    ]  # fmt: skip
    for method, status in (("POST", 202), ("PUT", 405)):
        answer = call(to.url, {}, shop, method)
        assert (answer.status, answer.headers["Access-Control-Allow-Origin"]) == (
            status,
            "https://shop.example",
        )
    other = call(to.url, {}, {"Origin": "https://shop.example.evil.test"})
    assert (other.status, other.headers["Access-Control-Allow-Origin"]) == (403, None)
    assert call(to.url, {}).status == 202
    assert call(webhook(cluster).url, None, shop | asks, "OPTIONS").status == 405


def test_a_gzip_body_is_accepted_within_the_limit_after_decompression(cluster: Cluster) -> None:
    to, zipped = webhook(cluster), {"Content-Encoding": "gzip"}
    body = gzip.compress(b'{"n":') + gzip.compress(b" 1}")
    assert inputs_of(cluster, call(to.url, body, zipped))["request"]["body"] == {"n": 1}
    assert call(to.url, gzip.compress(bytes(5 * 1024 * 1024 + 1)), zipped).status == 413
    assert [call(to.url, each, zipped).status for each in (body[:-3], b"{}")] == [400, 400]
    assert call(to.url, b"{}", {"Content-Encoding": "br"}).status == 415


def github_signature(body: bytes, secret: bytes = b"signing-key") -> dict[str, str]:
    return {"X-Hub-Signature-256": "sha256=" + hmac.new(secret, body, "sha256").hexdigest()}


def test_a_signature_may_cover_the_compressed_bytes_or_the_content(cluster: Cluster) -> None:
    to, body = webhook(cluster, signature="github", secret="signing-key"), gzip.compress(b"{}")
    headers = [{"Content-Encoding": "gzip", **github_signature(each)} for each in (body, b"{}", b"[]")]
    assert [call(to.url, body, each).status for each in headers] == [202, 202, 401]


def test_a_signature_can_cover_the_url_that_the_sender_called(cluster: Cluster) -> None:
    scheme = {"header": "X-Signature", "hmac": "sha1", "text": "{method} {url} {body}"}
    url = webhook(cluster, signature=scheme, secret="signing-key").url + "?a=%20b"
    signed = {"X-Signature": hmac.new(b"signing-key", f"POST {url} {{}}".encode(), "sha1").hexdigest()}
    assert [call(each, b"{}", signed).status for each in (url, url + "&c=1")] == [202, 401]


def test_the_immediate_status_is_configurable_and_is_200_for_slack(cluster: Cluster) -> None:
    created, empty = (call(webhook(cluster, status=status).url, {}) for status in (201, 204))
    assert (created.status, created.json()["repeated"], empty.status, empty.body) == (201, False, 204, b"")
    at, body = str(int(time.time())), b'{"type": "event_callback", "event_id": "Ev1"}'
    digest = hmac.new(b"signing-key", f"v0:{at}:".encode() + body, "sha256").hexdigest()
    headers = {"X-Slack-Request-Timestamp": at, "X-Slack-Signature": f"v0={digest}"}
    assert call(webhook(cluster, signature="slack", secret="signing-key").url, body, headers).status == 200
    assert call(hook(cluster, signed="slack", secret="signing-key").url, body, headers).status == 202


# ---- the respond step --------------------------------------------------------------------------------------


def test_a_respond_step_answers_the_caller_and_the_workflow_continues(cluster: Cluster) -> None:
    headers = {
        "Location": "https://shop.example/thanks/{{ inputs.request.body.id }}",
        "Cache-Control": "max-age=5",
    }
    to = webhook(
        cluster, respond(status=303, headers=headers, body={"id": "{{ inputs.request.body.id }}"}), APPROVAL
    )
    first, again = (call(to.url, {"id": 7}, {"Idempotency-Key": "k"}) for _ in range(2))
    for answer in (first, again):
        assert (answer.status, answer.type, answer.json()) == (303, "application/json", {"id": 7})
        assert answer.headers["Location"] == "https://shop.example/thanks/7"
        assert answer.headers.get_all("Cache-Control") == ["max-age=5"]
    [delivery] = deliveries(cluster, to)
    assert (delivery["request"]["body"], json.loads(delivery["response"]["body"])) == ({"id": 7}, {"id": 7})
    assert (delivery["response"]["status"], delivery["response"]["headers"]["Location"][-2:]) == (303, "/7")
    eventually(lambda: status_of(cluster, delivery["execution_id"]) == "waiting")


def test_a_response_after_an_approval_reaches_a_caller_that_still_waits(cluster: Cluster) -> None:
    to = webhook(cluster, APPROVAL, respond(body="approved"))
    with ThreadPoolExecutor(1) as pool:
        answer = pool.submit(call, to.url, {})
        [waiting] = eventually(
            lambda: admin_json(cluster, "GET", f"/v1/webhooks/{to.name}/deliveries")["items"]
        )
        assert waiting["response"] is None
        eventually(lambda: status_of(cluster, waiting["execution_id"]) == "waiting")
        path = f"/v1/executions/{waiting['execution_id']}/signals/approval:s0"
        admin_json(cluster, "POST", path, {"payload": {"approved": True}})
        assert answer.result()[:3] == (200, "text/plain; charset=utf-8", b"approved")


@pytest.mark.skipif(IS_SOAK, reason="changes the time limit inside the test process")
def test_a_caller_gets_the_immediate_response_if_the_step_comes_too_late(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(webhook_run, "RESULT_WAIT_S", 0.05)
    to = webhook(cluster, APPROVAL, respond(body="approved"))
    answer = call(to.url, {})
    assert answer.status == 202
    assert json.loads(deliveries(cluster, to)[0]["response"]["body"]) == answer.json()


def test_a_workflow_answers_an_unsigned_challenge_and_other_deliveries_do_not_wait(cluster: Cluster) -> None:
    token = "{{ hmac(secrets.app_key, inputs.request.query.crc_token) }}"
    admin_json(cluster, "PUT", "/v1/secrets/app_key", {"value": "consumer-key"})
    steps = (
        {"type": "condition", "data": {"condition": "inputs.request.method == 'GET'"}},
        respond(body={"response_token": token}),
        APPROVAL,
    )
    settings = {
        "workflow": workflow(cluster, *steps, edges=BRANCHES),
        "methods": ["GET", "POST"],
        "signature": "github",
    }
    assert (
        call(webhook(cluster, secret="signing-key", **settings).url + "?crc_token=x", method="GET").status
        == 401
    )
    to, same_id = (
        webhook(cluster, secret="signing-key", unsigned_get=True, **settings),
        {"X-GitHub-Delivery": "1"},
    )
    answer = call(to.url + "?crc_token=x", None, same_id, "GET")
    assert answer.json() == {"response_token": hmac.new(b"consumer-key", b"x", "sha256").hexdigest()}
    assert call(to.url, b"{}").status == 401
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            webhook_run, "RESULT_WAIT_S", 1000.0
        )  # Waiting for the skipped step would time the test out.
        signed = call(to.url, b"{}", github_signature(b"{}") | same_id)
    assert (signed.status, signed.json()["repeated"]) == (202, False)


def test_a_failure_is_reported_only_if_it_prevents_a_respond_step(cluster: Cluster) -> None:
    fails = {"type": "fail", "data": {}}
    assert call(webhook(cluster, fails, respond()).url, {}).status == 502
    steps = {"type": "condition", "data": {"condition": "false"}}, respond(), fails
    to, key = webhook(cluster, workflow=workflow(cluster, *steps, edges=BRANCHES)), {"Idempotency-Key": "k"}
    id = call(to.url, {}, key).json()["execution_id"]
    eventually(lambda: status_of(cluster, id) == "failed")
    assert call(to.url, {}, key).status == 202


def test_shopify_deliveries_of_one_event_each_run_once(cluster: Cluster) -> None:
    to = webhook(cluster, signature="shopify", secret="shared")

    def execution_of(id: str) -> str:
        body = json.dumps({"product": id}).encode()
        headers = {
            "X-Shopify-Hmac-Sha256": b64encode(hmac.digest(b"shared", body, "sha256")).decode(),
            "X-Shopify-Event-Id": "98",
            "X-Shopify-Topic": "products/update",
            "X-Shopify-Webhook-Id": id,
        }
        return call(to.url, body, headers).json()["execution_id"]

    first, second, repeated = map(execution_of, "aba")
    assert first == repeated != second
    assert result(cluster, second)["request"]["body"] == {"product": "b"}


def test_twilio_gets_twiml(cluster: Cluster) -> None:
    headers = {"X-Twilio-Signature": "a", "Content-Type": "application/x-www-form-urlencoded"}
    reply = call(webhook(cluster).url, b"Body=Hi", headers)
    assert (reply.status, reply.headers.get_content_type()) == (200, "text/xml")
    assert reply.body.endswith(b"?><Response/>")
    twiml = "<Response><Message>{{ inputs.request.body.Body }}</Message></Response>"
    to = webhook(cluster, respond(headers={"Content-Type": "text/xml"}, body=twiml))
    reply = call(to.url, b"Body=%3CRedirect%3E", headers)
    assert reply.body == b"<Response><Message>&lt;Redirect&gt;</Message></Response>"


def test_a_value_cannot_inject_a_header_and_html_cannot_run_scripts(cluster: Cluster) -> None:
    headers = {"X-Name": "{{ inputs.request.body.name }}", "Content-Type": "{{ inputs.request.body.type }}"}
    to = webhook(cluster, respond(headers=headers, body="<script>alert(1)</script>"))
    page = call(to.url, {"name": "Ada", "type": "text/html"})
    assert (page.status, page.headers.get_all("Content-Type"), page.headers["X-Name"]) == (
        200,
        ["text/html"],
        "Ada",
    )
    assert (page.headers["Content-Security-Policy"], page.headers["X-Content-Type-Options"]) == (
        "sandbox",
        "nosniff",
    )
    for body in (
        {"name": "a\r\nSet-Cookie: a=b", "type": "text/html"},
        {"name": "a", "type": "text/javascript"},
    ):
        refused = call(to.url, body)
        assert (refused.status, refused.headers["Set-Cookie"], refused.json()["code"]) == (
            502,
            None,
            "workflow_failed",
        )


def test_a_response_with_personal_data_is_sent_only_if_the_step_declassifies_it(cluster: Cluster) -> None:
    classified = {"inputs": {"request": {"type": "object", "class": "personal"}}}
    step = respond(body="{{ inputs.request.body.email }}")
    hidden, shown = (
        webhook(cluster, workflow=workflow(cluster, each, **classified))
        for each in (step, step | {"class": "none"})
    )
    assert call(hidden.url, {"email": "ada@example.org"}).status == 202
    assert call(shown.url, {"email": "ada@example.org"})[::2] == (200, b"ada@example.org")
    [delivery] = deliveries(cluster, hidden)
    assert "ada@" not in json.dumps(delivery)
    assert (
        admin_request(
            cluster, "POST", f"/v1/webhooks/{hidden.name}/deliveries/{delivery['id']}/resend"
        ).status
        == 404
    )
    assert (delivery["can_resend"], delivery.get("request"), delivery["method"]) == (False, None, "POST")


def test_a_paused_webhook_stores_a_delivery_without_waiting_for_its_response(cluster: Cluster) -> None:
    to = webhook(cluster, respond(status=201))
    admin_json(cluster, "POST", f"/v1/schedules/{to.name}/pause")
    accepted = call(to.url, {})
    admin_json(cluster, "POST", f"/v1/schedules/{to.name}/resume")
    assert inputs_of(cluster, accepted)["status"] == 201


# ---- duplicates and resending ------------------------------------------------------------------------------


def test_an_expression_identifies_duplicates(cluster: Cluster) -> None:
    to = webhook(cluster, deduplicate_by="body.update_id ?? null")
    bodies = [{"update_id": 501, "try": 1}, {"update_id": 501, "try": 2}, {"update_id": 502}, {}, {}, None]
    answers = [call(to.url, body).json() for body in bodies]
    assert [each["repeated"] for each in answers] == [False, True, False, False, False, False]
    assert answers[0]["execution_id"] == answers[1]["execution_id"]
    assert call(webhook(cluster, deduplicate_by="body.update_id").url, {"updateId": 501}).status == 422


@pytest.mark.parametrize("retries", [True, False])
def test_a_repeated_delivery_can_retry_its_failed_execution_without_repeating_a_write(
    cluster: Cluster, retries: bool
) -> None:
    with ledger() as service:
        service.behave = lambda request: Behaviour(status=400 if request.name == "ship" else 200)
        steps = [
            {"type": "http", "data": {"method": "POST", "url": service.url(path)}} for path in ("pay", "ship")
        ]
        to = webhook(cluster, *steps, deduplicate_by="body.id", retry_failed=retries)
        id = call(to.url, {"id": 1}).json()["execution_id"]
        eventually(lambda: status_of(cluster, id) == "failed")
        service.behave = lambda _: Behaviour()
        with ThreadPoolExecutor(3) as pool:
            again = list(pool.map(lambda _: call(to.url, {"id": 1}), range(3)))
        assert {(each.status, each.json()["execution_id"]) for each in again} == {(202, id)}
        ended = admin_json(cluster, "GET", f"/v1/executions/{id}?wait_s=60")
        assert ended["status"] == ("completed" if retries else "failed")
        assert [each.name for each in service.attempts] == ["pay", "ship", "ship"][: 2 + retries]


def test_a_rejected_delivery_is_listed_and_can_be_sent_again_once_for_each_key(cluster: Cluster) -> None:
    to = webhook(cluster, signature="github", secret="signing-key")
    assert call(to.url, {"note": "a rejected canary"}).status == 401
    [rejected] = deliveries(cluster, to)
    assert (rejected["execution_id"], rejected["response"], rejected["can_resend"]) == (
        None,
        {"status": 401},
        True,
    )
    assert "x-hub-signature-256" in rejected["error"]
    path = f"/v1/webhooks/{to.name}/deliveries/{rejected['id']}/resend"
    [id] = {admin_json(cluster, "POST", path, {"key": "once"})["id"] for _ in range(2)}
    assert result(cluster, id) == rejected["inputs"]
    assert not found_in_files(cluster.directory, "a rejected canary")


# ---- test calls --------------------------------------------------------------------------------------------


def test_a_test_url_captures_the_latest_request_and_starts_nothing(cluster: Cluster) -> None:
    to = webhook(cluster, inputs={"order": "{{ request.body.id }}"})
    for body, inputs in (({}, ["request"]), ({"webhook": to.name}, ["order", "request"])):
        listener = admin_json(cluster, "POST", "/v1/webhook-tests", body)
        url, path = follower(cluster).address + listener["url"], f"/v1/webhook-tests/{listener['id']}"
        assert call(url, {"type": "url_verification", "challenge": "c"}).body == b"c"
        assert admin_json(cluster, "GET", path)["request"] is None
        assert [call(url, {"id": id}, {"Authorization": "x"}, "PUT").status for id in (1, 2)] == [200, 200]
        captured = admin_json(cluster, "GET", path)
        assert (captured["request"]["body"], sorted(captured["inputs"])) == ({"id": 2}, inputs)
        assert "authorization" not in captured["request"]["headers"]
    assert call(url[:-1] + "x", {}).status == 404
    assert call(url, b" " * 300_000).status == 413
    assert deliveries(cluster, to) == []


def test_a_draft_gets_the_inputs_and_errors_of_a_live_delivery(cluster: Cluster) -> None:
    draft = {"language": 2, "inputs": {"count": {"type": "number"}}, "nodes": [{"id": "s0", **ECHO}]}
    id = workflow(cluster, ECHO, inputs=draft["inputs"])
    form = {"Content-Type": "application/x-www-form-urlencoded", "X-Key": "letmein-letmein"}
    listener = admin_json(cluster, "POST", "/v1/webhook-tests", {})
    call(follower(cluster).address + listener["url"], b"count=2&other=7", form)
    request = admin_json(cluster, "GET", f"/v1/webhook-tests/{listener['id']}")["request"]

    def preview(**changes: Any) -> Response:
        body = {"request": request, "workflow": draft} | changes
        return admin_request(cluster, "POST", "/v1/webhook-tests:inputs", body)

    plain = webhook(cluster, workflow=id)
    assert preview().json()["inputs"] == inputs_of(cluster, call(plain.url, b"count=2&other=7", form))
    assert preview().json()["inputs"]["count"] == 2
    signed = {"signature": {"header": "X-Key"}, "secret": "letmein-letmein"}
    mapped = webhook(cluster, workflow=id, inputs={"count": "{{ number(request.body.other) }}"}, **signed)
    inputs = preview(webhook=mapped.name).json()["inputs"]
    assert inputs == inputs_of(cluster, call(mapped.url, b"count=2&other=7", form))
    assert inputs["count"] == 7

    refused, live = preview(request=request | {"body": {"count": "x"}}), call(plain.url, b"count=x", form)
    assert (refused.status, refused.json()["detail"]) == (422, live.json()["detail"])
    assert preview(webhook="absent").status == 404
    for odd in (
        {"inputs": 1},
        {"language": 2, "types": 1, "inputs": []},
        {"language": 2, "types": {"A": 1}},
        [],
    ):
        assert preview(workflow=odd).status < 500
    for odd in ({"$payload": "x"}, {"count": {"$bytes": "!"}}, [None], 10**400):
        assert preview(request={"body": odd}, webhook=mapped.name).status < 500
