"""`client.webhooks`: URLs that start a workflow for each HTTP request.

    paid = await client.webhooks.put("paid", {"workflow": "order", "signature": "stripe"})
    print(paid.url)
    for delivery in await client.webhooks.deliveries("paid"):
        print(delivery.received_at, delivery.execution_status)

A webhook is also a schedule, so `client.schedules` pauses it, resumes it and rotates its URL.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode, decode_all
from thaiyyal._transport.paging import page_query
from thaiyyal.api.triggers.schedules import ScheduleLogEntry
from thaiyyal.models import Execution, parse_execution


@dataclass(frozen=True, slots=True)
class Webhook:
    """A webhook and its status.

    - `url`: the secret URL. Lists omit it, and so do responses to callers who may not edit the webhook. It is only a
      path if the cluster has no public URL.
    - `running`: the ids of the ten oldest running executions. `running_total` counts all of them.
    - `waiting`: the number of queued executions, of which a pause has delayed `backlog`.
    """

    name: str
    definition: Mapping[str, Any]
    revision: int
    changed_at: str
    changed_by: str
    paused: Mapping[str, str] | None
    last_run: ScheduleLogEntry | None
    failures: int
    running: tuple[str, ...]
    waiting: int
    backlog: int
    url: str | None = None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    running_total: int = 0


@dataclass(frozen=True, slots=True)
class WebhookDelivery:
    """A recent request to a webhook.

    - `error`: why it was rejected or skipped.
    - `response`: the `status`, and outside lists also the `headers` and `body`. It is None while the sender waits.
    - `request` and `inputs`: the request, and the workflow inputs for it. Lists omit them.
    """

    id: str
    received_at: str
    method: str | None
    execution_id: str | None
    execution_status: str | None
    error: str | None
    can_resend: bool
    response: Mapping[str, Any] | None
    request: Mapping[str, Any] | None = None
    inputs: Mapping[str, Any] | None = None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


class WebhookCalls:
    """The methods of `client.webhooks`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def put(
        self, name: str, definition: Mapping[str, Any], *, if_revision: int | None = None
    ) -> Webhook:
        """Create or update a webhook. An update does not change its URL.

        With `if_revision`, the call fails with `conflict` unless that is the current revision. 0 requires a new name.
        """
        query = {} if if_revision is None else {"if_revision": str(if_revision)}
        return decode(Webhook, await self._connection.call("PUT", _path(name), query=query, body=definition))

    async def get(self, name: str) -> Webhook:
        """Return a webhook with its URL, or fail with `not_found`."""
        return decode(Webhook, await self._connection.call("GET", _path(name)))

    async def list(
        self, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[Webhook, ...], str | None]:
        """Return a page of webhooks sorted by name, and the next page's cursor."""
        response = await self._connection.call("GET", "/v1/webhooks", query=page_query(limit, cursor))
        return decode_all(Webhook, response["items"]), response["cursor"]

    async def delete(self, name: str, *, force: bool = False) -> None:
        """Delete a webhook. Its running executions continue, and its queued ones are cancelled.

        Without `force`, the call fails with `conflict` if acknowledged deliveries are queued.
        """
        await self._connection.call("DELETE", _path(name), query={"force": "true"} if force else {})

    async def deliveries(self, name: str) -> tuple[WebhookDelivery, ...]:
        """List the last 50 deliveries, newest first."""
        response = await self._connection.call("GET", _path(name, "deliveries"))
        return decode_all(WebhookDelivery, response["items"])

    async def delivery(self, name: str, delivery_id: str) -> WebhookDelivery:
        """Return a recent delivery with its request and response."""
        return decode(
            WebhookDelivery, await self._connection.call("GET", _path(name, "deliveries", delivery_id))
        )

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
