"""`client.regions`: region status, region draining and outage drills.

For example:

    if (await client.regions.view()).survives_any_loss:
        drill = await client.regions.drill("eu-west", for_s=600)
        async for drill in client.regions.follow(drill):
            print(drill.phase, drill.detail)
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote

from thaiyyal._generated.regions import DrillFields, RegionRequests, RegionsOverviewFields
from thaiyyal._generated.regions import RegionDrain as RegionDrain
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import computed, decode
from thaiyyal.errors import ApiError, ClientError, Unreachable

_POLL_S: Final = 0.5
_leader_silence_s_max: Final = 180.0
"""The time to wait for a leader beyond a drill's duration. Its preparation and recovery take less."""
_PHASES: Final = ("preparing", "silent", "returning", "ended")


class Drill(DrillFields):
    """A simulated outage of a region.

    - `phase`: `preparing`, `silent`, `returning` or `ended`.
    - `outcome`: `completed`, `stopped`, `ended_early` or `called_off`.
    - `pause_s`: how long the cluster could not commit anything.
    - `detail`: what the drill is waiting for, or its final report.
    """

    __slots__ = ()

    @property
    def has_ended(self) -> bool:
        """Whether the drill has ended and its report is complete."""
        return self.phase == "ended"


@dataclass(frozen=True, slots=True)
class Region:
    """The status of one region. An empty `name` groups the nodes that have no region.

    `status` is `up`, `partly_up`, `down`, or `silent` during a drill. `voters` includes the `witnesses`.
    `round_trips_ms` has the measured round-trip times, keyed by the other region.
    """

    name: str
    status: str
    nodes: int
    nodes_up: int
    voters: int | None
    voters_up: int | None
    witnesses: int | None
    leads: bool
    home: bool
    tasks_per_s: float | None
    round_trips_ms: Mapping[str, float] = field(
        metadata=computed(lambda item: {trip["to"]: trip["ms"] for trip in item["round_trips"]})
    )
    drain: RegionDrain | None = None


class RegionsOverview(RegionsOverviewFields):
    """The status of all regions. `regions` is empty if no node has a region.

    `fatal` lists the regions whose loss would stop the cluster, and `missing` says what would fix that. Without a
    `leader_id`, this is the view of the node `served_by`, and the fields that only a leader knows are None.
    """

    __slots__ = ()

    @property
    def drill(self) -> Drill | None:
        """The running drill, if there is one."""
        return next((drill for drill in self.drills if not drill.has_ended), None)


class RegionCalls(RegionRequests):
    """The methods of `client.regions`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def drain(self, region: str) -> RegionDrain:
        """Move the leader and new tasks out of a region, and let its running tasks finish.

        This fails with `conflict` for the last remaining region.
        """
        return decode(
            RegionDrain, await self._connection.call("POST", _path(region, "drain"), body={"on": True})
        )

    async def undrain(self, region: str) -> RegionDrain:
        """Let a drained region receive tasks and host the leader again."""
        return decode(
            RegionDrain, await self._connection.call("POST", _path(region, "drain"), body={"on": False})
        )

    async def drill(self, region: str, *, for_s: float) -> Drill:
        """Start a drill that silences a region's nodes for `for_s` seconds, once their write steps have ended.

        This returns while the drill is being prepared. It fails with `conflict` if the cluster would not survive the
        drill now, or if another drill is running.
        """
        return decode(
            Drill, await self._connection.call("POST", _path(region, "drill"), body={"for_s": for_s})
        )

    async def end_drill(self, region: str) -> Drill:
        """End a region's drill early, or fail with `not_found` if none is running."""
        return decode(Drill, await self._connection.call("DELETE", _path(region, "drill"), repeatable=False))

    async def follow(self, drill: Drill) -> AsyncIterator[Drill]:
        """Yield the drill whenever its `phase` or `detail` changes, until it has ended.

        The client's own nodes may be the silenced ones, so polling continues until they return. `Unreachable` is raised
        only if no leader responds for the drill's duration plus three minutes.
        """
        yield drill
        heard_at = time.monotonic()
        while not drill.has_ended:
            await asyncio.sleep(_POLL_S)
            view = await self._try_view()
            if view is not None:
                found = next((each for each in view.drills if each.number == drill.number), None)
                if found is not None and _has_progressed(
                    found, drill, is_from_leader=view.leader_id is not None
                ):
                    drill = found
                    yield drill
                if view.leader_id is not None:
                    heard_at = time.monotonic()
                    if found is None:
                        raise ClientError(f"the cluster no longer has a record of drill {drill.number}")
            if not drill.has_ended and time.monotonic() - heard_at > drill.for_s + _leader_silence_s_max:
                raise Unreachable(
                    f"no leader has reported on the drill in {drill.region} for {time.monotonic() - heard_at:.0f} s; "
                    "connect to a node in another region"
                )

    async def _try_view(self) -> RegionsOverview | None:
        try:
            return await self.view()
        except Unreachable:
            return None
        except ApiError as error:
            if error.status < 500 and error.status != 429:
                raise
            return None


def _has_progressed(found: Drill, previous: Drill, *, is_from_leader: bool) -> bool:
    """Return whether a drill has progressed. A leaderless node may be stale, so only a later phase counts."""
    if found.phase not in _PHASES or previous.phase not in _PHASES:
        return found.phase != previous.phase
    ahead = _PHASES.index(found.phase) - _PHASES.index(previous.phase)
    return ahead > 0 or (ahead == 0 and is_from_leader and found.detail != previous.detail)


def _path(region: str, action: str) -> str:
    if not region:
        raise ValueError("the region name is empty; use the `--region` value of the region's nodes")
    return f"/v1/regions/{quote(region, safe='')}/{action}"
