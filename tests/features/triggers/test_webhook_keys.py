"""A webhook refuses other content under a reused `Idempotency-Key`, and still deduplicates by a provider's ID."""

from __future__ import annotations

from typing import Any

import pytest

from node.features.triggers.deliveries import webhook_run
from tests.features.triggers.test_webhooks import send
from tests.support.nodes.embedded_node import Tenant

KEY = {"Content-Type": "application/json", "Idempotency-Key": "k"}


def webhook(tenant: Tenant, **settings: Any) -> str:
    workflow = {"language": 2, "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}
    tenant.request("POST", "/v1/workflows", {"id": "w", "workflow": workflow})
    return tenant.address + str(tenant.request("PUT", "/v1/webhooks/h", {"workflow": "w", **settings})["url"])


def test_a_reused_key_gets_422_unless_the_content_is_equal(tenant: Tenant) -> None:
    url = webhook(tenant)
    first = send(url, b'{"a": 1, "b": 123456789012345678901234567890}', KEY).json()
    again = send(url, b'{"b":123456789012345678901234567890,"a":1}', KEY | {"X-Attempt": "2"}).json()
    assert (again["execution_id"], again["repeated"]) == (first["execution_id"], True)
    for query, body in (("", b'{"a": 2}'), ("?shop=7", b'{"a": 1, "b": 123456789012345678901234567890}')):
        refused = send(url + query, body, KEY)
        assert (refused.status, refused.json()["code"]) == (422, "conflict")


@pytest.mark.parametrize(
    ("settings", "headers"),
    [
        ({}, {"X-GitHub-Delivery": "7"}),
        ({}, {"X-Amz-Sns-Message-Id": "7"}),
        ({"deduplicate_by": "body.id"}, {}),
    ],
)
def test_a_redelivery_with_a_changed_body_is_a_duplicate(
    tenant: Tenant, settings: dict[str, str], headers: dict[str, str]
) -> None:
    url = webhook(tenant, **settings)
    first, again = (send(url, b'{"id": 7, "try": %d}' % count, KEY | headers).json() for count in (1, 2))
    assert (again["execution_id"], again["repeated"]) == (first["execution_id"], True)


@pytest.mark.parametrize("change", ["recreated", "version", "workflow"])
def test_a_retry_is_a_duplicate_after_the_webhook_has_changed(tenant: Tenant, change: str) -> None:
    first = send(webhook(tenant), b'{"a": 1}', KEY).json()
    if change == "recreated":
        tenant.request("DELETE", "/v1/webhooks/h?force=true")
    other = {"language": 2, "nodes": [{"id": "b", "type": "number", "data": {"value": 2}}]}
    tenant.request("POST", "/v1/workflows", {"id": "other", "workflow": other})
    url = webhook(tenant, **{"version": {"version": 1}, "workflow": {"workflow": "other"}}.get(change, {}))
    again = send(url, b'{"a": 1}', KEY).json()
    shown = None if change == "workflow" else first["execution_id"]
    assert (again.get("execution_id"), again["repeated"]) == (shown, True)
    assert send(url, b'{"a": 2}', KEY).status == 422


def test_a_key_that_was_stored_without_its_content_still_deduplicates(
    tenant: Tenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = webhook(tenant)
    with monkeypatch.context() as patch:  # Release 0.23.0 stored no digest of the content.
        patch.setattr(webhook_run, "_content_digest", lambda delivery, hasher: b"")
        first = send(url, b"{}", KEY).json()
    assert send(webhook(tenant, version=1), b"{}", KEY).json()["execution_id"] == first["execution_id"]
