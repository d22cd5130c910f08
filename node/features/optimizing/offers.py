"""What the members offer and cost, as far as rules need it: so that no patch asks for what none of them has."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.sites import site_of
from workflow.messages import Size, StepPolicy
from workflow.policy import required_labels

if TYPE_CHECKING:
    from node.coordinator.state.state import State

offers_max: Final = 200
"""Different ones; of more, rules are told none."""


class NodeOffer(Struct, frozen=True):
    """Of a member that is up and takes work. `per_hour`: its price by part (`cpu`, `memory`, what is counted); empty
    where no row of the price list fits."""

    labels: dict[str, str]
    slots: int
    queues: tuple[str, ...] | None = None  # None: every queue
    size: Size | None = None  # for steps with `resources`
    per_hour: dict[str, float] = {}
    count: int = 1  # members that are alike

    def takes(self, policy: StepPolicy) -> bool:
        """Whether a step with this policy may run there."""
        if self.queues is not None and (policy.queue or "default") not in self.queues:
            return False
        if not required_labels(policy.labels).items() <= self.labels.items():
            return False
        if policy.resources is None:
            return True
        wanted, has = policy.resources.size, self.size
        return (
            has is not None
            and wanted.millicpu <= has.millicpu
            and wanted.memory <= has.memory
            and all(count <= dict(has.counts).get(name, 0) for name, count in wanted.counts)
        )


def offers_of(state: State, now: float) -> tuple[NodeOffer, ...]:
    """Members that are alike have one together."""
    from node.coordinator.state.prices import Chooser, price_list_of
    from node.coordinator.state.usage import DAY_S

    chooser, found = Chooser(price_list_of(state).prices), dict[str, NodeOffer]()
    for _, member in sorted(state.membership.members.items()):
        if not member.up or not member.slots or member.draining or member.paused is not None:
            continue
        if not state.regions.takes_tasks(site_of(member.labels).region):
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
        alike = found.get(repr(offer))
        found[repr(offer)] = offer if alike is None else replace(offer, count=alike.count + 1)
    return tuple(found.values()) if len(found) <= offers_max else ()
