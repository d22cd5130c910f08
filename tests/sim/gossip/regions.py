"""Simulates gossip with the settings of a real node, across regions that are 80, 150 and 200 ms apart."""

from __future__ import annotations

import random
from collections.abc import Iterable

import msgspec

from gossip.core import Membership
from gossip.effects import Effect
from gossip.settings import GossipSettings
from gossip.table import SharedMemberRows
from tests.sim.gossip.simulation import Network, Simulation, _Request, base_of, node_address, node_name

ROUND_TRIPS_S = {"ab": 0.08, "ac": 0.15, "bc": 0.2}
JITTER = 0.1
NODE_SETTINGS = GossipSettings(rest_periods=2, rest_exchanges=4)


class Regions(Simulation):
    """A multi-region gossip simulation.

    `places` has one region letter per member. `far_loss` is the datagram loss rate between regions. With `told`,
    members know each other's regions.
    """

    def __init__(
        self,
        places: str,
        *,
        seed: int,
        far_loss: float = 0.0,
        told: bool = True,
        settings: GossipSettings = NODE_SETTINGS,
    ) -> None:
        self.places = places
        self.far_loss = far_loss
        self.slowness = 1.0
        self.awareness_peak = 0
        self._told = told
        self._sender = 0
        rows = base_of(len(places)).rows.values()
        self._rows = SharedMemberRows(
            {
                row.node_id: msgspec.structs.replace(row, meta=place.encode())
                for row, place in zip(rows, places, strict=True)
            }
        )
        super().__init__(len(places), seed=seed, settings=settings, network=Network())

    def cut_off(self, place: str) -> None:
        self.cut(lambda index: self.places[index] == place)

    def round_trip_s(self, one: int, other: int) -> float:
        return self.slowness * ROUND_TRIPS_S.get("".join(sorted(self.places[one] + self.places[other])), 0.0)

    def _core(self, index: int) -> Membership:
        return Membership(
            node_id=node_name(index),
            address=node_address(index),
            meta=self.places[index].encode(),
            instance=index + 1,
            settings=self.settings,
            rng=random.Random(self.rng.getrandbits(64)),
            base=self._rows,
            place_of=bytes.decode if self._told else None,
        )

    def _delay(self, index: int) -> float:
        way_s = self.round_trip_s(self._sender, index) / 2
        return super()._delay(index) + (way_s and way_s * self.rng.uniform(1, 1 + 2 * JITTER))

    def _perform(self, index: int, effects: Iterable[Effect], *, arm: bool = True) -> None:
        self._sender = index
        super()._perform(index, effects, arm=arm)
        self.awareness_peak = max(self.awareness_peak, self.cores[index].awareness)

    def _send(self, index: int, effect) -> None:
        is_far = self.places[index] != self.places[self._index[effect.address]]
        if not (is_far and self.far_loss and self.rng.random() < self.far_loss):
            super()._send(index, effect)

    def _serve(self, index: int, what: _Request) -> None:
        self._sender = index
        super()._serve(index, what)
