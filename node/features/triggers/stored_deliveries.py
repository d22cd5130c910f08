"""Maintains the stored deliveries of webhooks in the replicated state. The changes run inside `apply`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.state.state import State
from node.features.triggers.rows import DELIVERIES, RESENT_DELIVERIES, Key, WebhookDelivery

RESENT_MAX: Final = 1000
"""The number of resent deliveries that a webhook remembers."""
_QUOTING_ERROR_PREFIXES: Final = (
    "the inputs of the schedule",
    "concurrency.key",
    "the input mapping",
    "deduplicate_by",
    "policy key",
    "policy.key",
    "signal.",
    "the body",
    "the query",
)
"""The prefixes of error messages that may quote a part of the delivery."""


def store_delivery(t: Transition, key: Key, id: str, delivery: WebhookDelivery) -> None:
    """Store a delivery, and evict the oldest ones beyond the retention limit."""
    rows = DELIVERIES.of(t.state)
    rows[(*key, id)] = delivery
    ids = rows.keys_for(key)
    for old in ids[: max(len(ids) - t.state.limits.schedules.deliveries_kept, 0)]:
        del rows[(*key, old)]


def move_deliveries(t: Transition, key: Key, execution_id: str, successor_id: str) -> None:
    """Assign the deliveries of an execution that restarts to its successor."""
    rows = DELIVERIES.of(t.state)
    for id in rows.keys_for(key):
        if (row := rows[(*key, id)]).execution_id == execution_id:
            rows[(*key, id)] = replace(row, execution_id=successor_id)


def without_request(row: WebhookDelivery) -> WebhookDelivery:
    """Return a delivery without its request, and without error details that may quote the request."""
    what = row.reason.partition(":")[0]
    if what.startswith(_QUOTING_ERROR_PREFIXES):
        return replace(row, event=b"", reason=f"{what}: the details were returned only to the sender")
    return replace(row, event=b"")


def delete_requests(t: Transition, key: Key, ids: Iterable[str]) -> None:
    """Delete the requests of these deliveries. The deliveries remain listed."""
    rows = DELIVERIES.of(t.state)
    for id in ids:
        if (row := rows.get((*key, id))) is not None:
            rows[(*key, id)] = without_request(row)


def record_resend(t: Transition, key: Key, id: str) -> None:
    """Remember that a delivery was resent, and forget the oldest one beyond the limit."""
    rows = RESENT_DELIVERIES.of(t.state)
    rows[(*key, id)] = t.now
    for old in rows.keys_for(key)[:-RESENT_MAX]:
        del rows[(*key, old)]


def may_have_been_resent(state: State, key: Key, id: str) -> bool:
    """Return whether a delivery was resent, or is so old that its resend would have been forgotten."""
    ids = RESENT_DELIVERIES.of(state).keys_for(key)
    return id in ids or (len(ids) >= RESENT_MAX and id < ids[0])
