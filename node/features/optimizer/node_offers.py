"""Summarizes the capacity and price of the members, so that no patch requires what no node has."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.leader.scheduling.placement import placement_allows
from node.language.messages import ResourceSize, StepPolicy
from node.language.policies.policy import required_labels

if TYPE_CHECKING:
    from node.coordinator.state.state import State

offers_max: Final = 200
"""The maximum number of distinct offers. Above it, the rules receive none."""


class NodeOffer(Struct, frozen=True):
    """The capacity and price of a member that is up and accepts tasks.

    `per_hour` is the price for each resource: `cpu`, `memory` and counted resources. It is empty if no row of the price
    list matches.
    """

    labels: dict[str, str]
    slots: int
    queues: tuple[str, ...] | None = None  # None: every queue
    size: ResourceSize | None = None  # for steps with `resources`
    per_hour: dict[str, float] = {}
    count: int = 1  # The number of identical members.

    def can_run(self, policy: StepPolicy) -> bool:
        """Return whether a step with this policy may run on the member."""
        if self.queues is not None and (policy.queue or "default") not in self.queues:
            return False
        if not required_labels(policy.labels).items() <= self.labels.items():
            return False
        if policy.resources is None:
            return True
        required, available = policy.resources.size, self.size
        return (
            available is not None
            and required.millicpu <= available.millicpu
            and required.memory <= available.memory
            and all(count <= dict(available.counts).get(name, 0) for name, count in required.counts)
        )


def offers_of(state: State, now: float) -> tuple[NodeOffer, ...]:
    """Return one offer for each group of identical members."""
    from node.coordinator.state.cost.usage import DAY_S
    from node.features.cost.prices.price_list import PriceLookup, price_list_of

    chooser, found = PriceLookup(price_list_of(state).prices), dict[str, NodeOffer]()
    for _, member in sorted(state.membership.members.items()):
        if not member.up or not member.slots or member.draining or member.paused is not None:
            continue
        if not placement_allows(state, member):
            continue
        price = chooser.node(member.labels, int(now // DAY_S))
        offer = NodeOffer(
            dict(sorted(member.labels.items())),
            member.slots,
            None if member.queues is None else tuple(sorted(member.queues)),
            None if member.offer is None else member.offer.size,
            {name: float(price.per_hour) * float(part) for name, part in price.parts.items()}
            if price
            else {},
        )
        identical = found.get(repr(offer))
        found[repr(offer)] = offer if identical is None else replace(offer, count=identical.count + 1)
    return tuple(found.values()) if len(found) <= offers_max else ()
