"""`client.webhooks`: URLs that start a workflow for each HTTP request.

    paid = await client.webhooks.put("paid", {"workflow": "order", "signature": "stripe"})
    print(paid.url)
    for delivery in await client.webhooks.deliveries("paid"):
        print(delivery.received_at, delivery.execution_status)

A webhook is also a schedule, so `client.schedules` pauses it, resumes it and rotates its URL.
"""

from __future__ import annotations

import secrets
from urllib.parse import quote

from thaiyyal._generated.triggers_webhooks import Webhook as Webhook
from thaiyyal._generated.triggers_webhooks import WebhookDelivery as WebhookDelivery
from thaiyyal._generated.triggers_webhooks import WebhookRequests
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal.models import Execution, parse_execution


class WebhookCalls(WebhookRequests):
    """The methods of `client.webhooks`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def resend(
        self, name: str, delivery_id: str, *, key: str | None = None, repeat_writes: bool = False
    ) -> Execution:
        """Start a new execution with the request of a recent delivery.

        If that could repeat a write, the call fails with `consent_required` unless you pass `repeat_writes`. As in
        `client.start`, each `key` starts only one execution.
        """
        key = key or secrets.token_hex(12)
        path = _path(name, "deliveries", delivery_id, "resend")
        body = {"key": key, **consent(repeat_writes=repeat_writes)}
        return parse_execution(await self._connection.call("POST", path, body=body, key=key))


def _path(*segments: str) -> str:
    return "/v1/webhooks/" + "/".join(quote(each, safe="") for each in segments)
