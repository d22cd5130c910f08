"""Data for the time travel pages: an order whose third basket costs less than its voucher is worth."""

from __future__ import annotations

from typing import Any, Final

from tests.support.rigs.classified_data import flow, step
from thaiyyal.client import SyncClient

BASKETS: Final = [{"price": price, "count": count} for price, count in ((20, 2), (5, 5), (4, 3), (31, 1))]
FEE: Final = flow(step("rate", "expression", expression="inputs.baskets * 2"))


def order(charges: str) -> dict[str, Any]:
    """Return the order workflow. `charge` posts to `charges`, and reads `fee` without a direct edge from it."""
    body = {"amount": "{{ sum(input.results.map(one => one.total)) }}", "fee": "{{ node.fee.value }}"}
    return flow(
        step("fee", "sub_workflow", workflow_id="fee", inputs={"baskets": "{{ length(inputs.baskets) }}"}),
        step("each", "for_each", items="{{ inputs.baskets }}", max_concurrency=1),
        step("basket", "expression", expression="{total: item.price * item.count}"),
        step("discount", "expression", expression="{total: input.total - inputs.voucher}"),
        step("charge", "http", method="POST", url=charges, body=body),
        edges="fee>each each.item>basket basket>discount each.done>charge",
    )


def place_order(client: SyncClient, charges: str) -> str:
    """Run an order to completion and return the execution id."""
    client.register_workflow(FEE, workflow_id="fee")
    client.register_workflow(order(charges), workflow_id="order")
    return client.run(workflow_id="order", inputs={"baskets": BASKETS, "voucher": 15}).id


def event_of(client: SyncClient, id: str, type: str, step: str, *path: int) -> int:
    """Return the sequence number of the matching history event."""
    return next(
        one.seq for one in client.history(id) if (one.type, one.step, tuple(one.path)) == (type, step, path)
    )
