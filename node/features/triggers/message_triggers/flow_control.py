"""Limits prefetching from a broker that deletes a message after too many deliveries. This module does no I/O.

A RabbitMQ quorum queue counts every delivery that a consumer returns, whatever the reason, and takes deliveries back
that stay unacknowledged for too long. A reader of such a broker therefore connects only when it can start an execution,
and uses one of two modes for each connection:

- *Prefetching*, if there is plenty of capacity: it fetches up to `prefetch` messages.
- *On demand*, otherwise: it fetches the messages of one execution.

A message is thus returned at most twice. A quorum queue puts a returned message behind earlier returned ones, so
returning only some of them would change their order. On demand, the reader therefore delays the acknowledgement of a
redelivered message until the next execution can start: the broker answers an acknowledgement with the next delivery.

The reader stays subscribed in both modes. The broker would otherwise delete an `auto-delete` queue, let an `x-expires`
queue expire, or activate a standby consumer, and a stream would skip messages. A reader that is blocked may have no
subscription, so it also runs the trigger as a dry run with a prefetch of 0, which keeps the queue in use.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from node.features.triggers.message_triggers.subscription import TriggerSubscription
from node.worker.hosts.interfaces import TriggerItem

DELIVERY_LIMITED: Final = {"rabbitmq.messages"}
"""The triggers that need flow control. The node lists them, because schedules stay pinned to old package versions.

Other triggers must connect at once: an MQTT broker, for example, does not store QoS 0 messages for an absent client.
"""


def needs_flow_control(subscription: TriggerSubscription | None) -> bool:
    """Return whether the trigger's broker limits the number of deliveries of a message."""
    return subscription is not None and subscription.type in DELIVERY_LIMITED


class FlowControl:
    """Chooses the mode for each connection of one reader."""

    def __init__(self) -> None:
        self.is_on_demand = False
        self._prefetch = self._batch = 0
        self._is_first_delivery = True
        self._survives_disconnect = False

    def begin(self, subscription: TriggerSubscription, capacity: int) -> int:
        """Choose the mode of a new connection by the number of executions that can start, and return its prefetch."""
        self._prefetch, self._batch = subscription.prefetch, subscription.batch or 1
        self._is_first_delivery = True
        self.is_on_demand = not self.is_plenty(capacity)
        return self._batch if self.is_on_demand else self._prefetch

    def record(self, reads: Sequence[TriggerItem]) -> None:
        """Note whether the connection begins with a redelivery, which proves that the queue outlives its consumers."""
        if self._is_first_delivery and (first := next((each for each in reads if each.is_message), None)):
            self._is_first_delivery = False
            self._survives_disconnect |= first.redelivered

    def may_reconnect(self, last: TriggerItem) -> bool:
        """Return whether it is safe and useful to leave the on-demand mode after this acknowledged event."""
        is_past_redeliveries = last.is_message and not last.redelivered
        return (
            self.is_on_demand
            and self._survives_disconnect
            and is_past_redeliveries
            and self._batch < self._prefetch
        )

    def is_plenty(self, capacity: int) -> bool:
        """Return whether half of the prefetched messages can start."""
        return capacity > 1 and 2 * capacity * self._batch >= self._prefetch
