"""Checks that stalled disks and paused nodes leave no payment in doubt.

The orders are those of `payments.py`. Here, the service is reliable and no operator steps in, so only the cluster can
cause an in-doubt write. The loss of a node would rightly cause one, so this workload allows only stalls as faults.
"""

from __future__ import annotations

import random
from typing import Any, Final

from tests.support.servers.ledger import Behaviour
from workloads.base import Event, Run, ends
from workloads.payments import Order, Payments

RESPONSE_S: Final = 2.0  # longer than a worker's lease
REQUEST_TIMEOUT_S: Final = 30.0  # longer than any stall


class Stalls(Payments):
    """Customers place orders whose writes are slow, and run on all nodes."""

    name = "stalls"
    responses = {Behaviour(delay_s=RESPONSE_S): 1}  # noqa: RUF012
    abandoned_share = 1.0  # A retry would hide an in-doubt write.

    def _adapt(self, workflow: dict[str, Any], run: Run, rng: random.Random) -> dict[str, Any]:
        for step in workflow["nodes"]:
            if step["type"] == "http":
                step["data"]["timeout"] = f"{REQUEST_TIMEOUT_S:g}s"
                step["policy"] = {**step["policy"], "labels": {"prefer:host": str(rng.choice(run.nodes))}}
        return workflow

    async def _attend_to(self, run: Run, number: int, order: Order, rng: random.Random) -> None:
        """Detect only the end of an order, so that the customers place another."""
        if (await self._read(run, order, rng.choice(run.nodes))).has_ended:
            self._open.pop(order.key, None)

    async def finish(self, run: Run) -> None:
        """Record the orders, and each request that was waiting for its response when its node stalled."""
        await super().finish(run)
        for request in run.ledger.attempts:
            if any(node == request.sender and 0 < at - request.at < RESPONSE_S for node, at in run.stalls):
                run.record.write(self.name, "stalled", key=request.name)

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Check the guarantees of `payments`, and that every order has completed without an in-doubt write."""
        return Payments.check(events) + [
            f"{key}: {end['id']} is {end['status']} ({end['error']}), with these writes in doubt: "
            + (", ".join(write for write, _ in end["in_doubt"]) or "none")
            for key, end in ends(events).items()
            if end["status"] in ("failed", "cancelled")
        ]

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """Count the completed orders, and the writes that a stall of their node has hit."""
        return {
            "completed orders": sum(end["status"] == "completed" for end in ends(events).values()),
            "writes on a stalled node": sum(event["type"] == "stalled" for event in events),
        }
