"""What a node finds out for the overview: from the leader, or by itself when none answers soon."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec.structs import replace

from node.cluster.admin import ClusterAdmin
from node.cluster.asking import Asker
from node.cluster.background import Around
from node.cluster.distances import Table, table_of
from node.cluster.survival import Vote, fatal_regions
from node.coordinator.state.levels import REGIONS_LEVEL
from node.errors import NotLeader, OutcomeUnknown, Unavailable
from node.features.regions.overview.picture import Picture, Seen, Stand, picture_of
from node.features.regions.questions import doings
from node.sites import site_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

METHOD: Final = "admin.regions_seen"
PATIENCE_S: Final = 3.0
"""As for the members: the overview is most wanted when there is no leader."""

_decode_seen: Final = msgspec.msgpack.Decoder(Seen).decode


class Sight:
    """Of one node, whatever its role. It works only when somebody asks."""

    def __init__(self, node: Around) -> None:
        self.node_id = node.node_id
        self.region = node.site.region
        self._node = node
        self._asker = Asker(node.calls, node.watch)
        if node.coordinator is not None:
            node.calls.serve(METHOD, self._tell)

    async def look(self, admin: ClusterAdmin) -> tuple[Picture, Seen]:
        """Within PATIENCE_S, with a leader or without."""
        leader_id = self._node.watch.leader_id
        if leader_id not in (None, self.node_id) and self._node.level() < REGIONS_LEVEL:
            # It may be of a release that knows nothing of regions: asking it would take all the patience.
            known = Seen(leader_id, self._own_round_trips())
            return picture_of(await self._stands(admin), known, None, here=self.region), known
        stands, seen, outlook = await asyncio.gather(self._stands(admin), self._of_leader(), admin.regions())
        seen = seen or self._own()
        return picture_of(stands, seen, outlook, here=self.region), seen

    async def _stands(self, admin: ClusterAdmin) -> list[Stand]:
        try:
            members = await admin.members()
        except (Unavailable, NotLeader, OutcomeUnknown):
            heard = [
                Stand(each.id, site_of(each.meta.labels), each.state in ("alive", "suspect"), None)
                for each in self._node.distances.others()
            ]
            return [Stand(self.node_id, self._node.site, True, None), *heard]
        return [
            Stand(each.id, site_of(each.labels), each.status == "up", each.vote in ("leader", "voter"))
            for each in members
        ]

    async def _of_leader(self) -> Seen | None:
        try:
            return _decode_seen(await self._asker.ask(METHOD, b"", patience_s=PATIENCE_S, repeatable=True))
        except (Unavailable, NotLeader, OutcomeUnknown):
            return None

    async def _tell(self, sender: str, payload: bytes) -> bytes:
        leader, distances = self._node.coordinator, self._node.distances
        assert leader is not None, "only a node with a log is asked"
        await leader.read_barrier()
        table = await distances.table()
        if not leader.is_leading:
            raise NotLeader(f"{self.node_id} does not lead any more")
        seen = replace(
            _rows_of(leader),
            leader_id=self.node_id,
            round_trips_s=table,
            commit_s=distances.commit_s(),
            tasks_per_s=leader.leader.demand.per_s_by_region(self.region),
        )
        return msgspec.msgpack.encode(seen)

    def _own(self) -> Seen:
        replica = self._node.coordinator
        seen = Seen() if replica is None else _rows_of(replica)
        # What a running one was doing when the last entry came is no longer so.
        drills = [replace(each, detail="") if each is seen.drill else each for each in seen.drills]
        is_silent = bool(self._node.silence.reason)
        return replace(seen, round_trips_s=self._own_round_trips(), drills=drills, is_silent=is_silent)

    def _own_round_trips(self) -> Table:
        distances = self._node.distances
        others = {site_of(each.meta.labels).region for each in distances.others()} - {self.region}
        row = {other: took_s for other in others if (took_s := distances.to_region(other)) is not None}
        return table_of({**{other: {} for other in row}, self.region: row})

    def figures(self) -> Mapping[str, Any]:
        """For the metrics; nothing without regions. Round trips are each node's own: a scrape asks nobody."""
        distances, leader = self._node.distances, self._node.coordinator
        if not self.region and not distances.is_spread:
            return {}
        own = self._own_round_trips()[self.region]
        figures: dict[str, Any] = {"round_trips_s": {(self.region, to): took_s for to, took_s in own.items()}}
        if leader is None or not leader.is_leading:
            return figures
        regions, voters = leader.state.regions, self._node.voters()
        sites = [(member, site_of(member.labels)) for member in leader.members()]
        votes = [
            Vote(site.region, member.up, site.is_witness) for member, site in sites if member.id in voters
        ]
        up: Counter[str] = Counter()
        for member, site in sites:
            up[site.region] += member.up
        return figures | {
            "loss_survived": not fatal_regions(votes),
            "nodes_up": up,
            "drill": regions.drill is not None,
            "away": {
                name: name in regions.drained or (regions.drill is not None and regions.drill.region == name)
                for name in up
            },
            "commit_s": distances.commit_s(),
        }


def _rows_of(replica: Coordinator) -> Seen:
    done = doings(replica)
    return Seen(home=replica.state.regions.home.region, drains=done.drains, drills=done.drills)
