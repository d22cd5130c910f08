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


def test_a_key_that_was_stored_without_its_content_still_deduplicates(
    tenant: Tenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = webhook(tenant)
    with monkeypatch.context() as patch:  # Release 0.23.0 stored no digest of the content.
        patch.setattr(webhook_run, "_content_digest", lambda delivery, token: b"")
        first = send(url, b"{}", KEY).json()
    assert send(url, b"{}", KEY).json()["execution_id"] == first["execution_id"]
