"""Where a cluster's nodes stand, and what is done with a region: `client.regions` of a `Client` or a `SyncClient`.

if (await client.regions.view()).survives_any_loss:
    drill = await client.regions.drill("eu-west", for_s=600)
    async for drill in client.regions.follow(drill):
        print(drill.phase, drill.detail)
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.errors import ApiError, ClientError, Unreachable
from thaiyyal.models import parse_dataclass

_POLL_S: Final = 0.5
_leader_silence_s_max: Final = 180.0
"""Beyond the time of a drill: its preparation and the return of its nodes are bounded by less."""
_PHASES: Final = ("preparing", "silent", "returning", "ended")


@dataclass(frozen=True, slots=True)
class RegionDrain:
    """`drained`: the region does not lead, and no task is left there. `steps_waiting` may run nowhere else."""

    region: str
    draining: bool
    since: str | None = None
    by: str = ""
    drained: bool = False
    leads: bool = False
    tasks_left: int | None = None
    steps_waiting: int | None = None
    detail: str = ""
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class Drill:
    """`phase`: preparing, silent, returning, ended. `outcome`: completed, stopped, ended_early or called_off.
    `pause_s`: for how long nobody decided. `detail`: what it waits for, or its report."""

    number: int
    region: str
    for_s: float
    phase: str
    asked_at: str
    by: str = ""
    silent_at: str | None = None
    until: str | None = None
    returned_at: str | None = None
    ended_at: str | None = None
    outcome: str | None = None
    reason: str = ""
    leader_before: str = ""
    pause_s: float | None = None
    took_over: str = ""
    took_over_region: str = ""
    tasks_repeated: int = 0
    not_as_before: tuple[str, ...] = ()
    detail: str = ""
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)

    @property
    def has_ended(self) -> bool:
        """Its report is complete."""
        return self.phase == "ended"


@dataclass(frozen=True, slots=True)
class Region:
    """`name` "": the nodes that name none. `status`: up, partly_up, down, or silent in a drill. `witnesses` are
    among the `voters`. `round_trips_ms`: by the name of the other region, as far as they are measured."""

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
    round_trips_ms: Mapping[str, float]
    drain: RegionDrain | None = None


@dataclass(frozen=True, slots=True)
class RegionsOverview:
    """All regions; none if no node names one. `fatal`: those whose loss would stop the cluster; `missing`: what would
    change that. Without `leader_id` it is what the node `answered_by` sees, and what only a leader knows is None."""

    regions: tuple[Region, ...]
    leader_id: str | None
    survives_any_loss: bool | None
    fatal: tuple[str, ...]
    verdict: str
    missing: tuple[str, ...]
    warnings: tuple[str, ...]  # about `--home`
    plans: tuple[str, ...]  # what is done about votes and the leader once it has been quiet
    commit_ms: float | None
    drills: tuple[Drill, ...]  # newest first
    answered_by: str = ""
    answered_in: str = ""  # its region
    silent: bool = False  # it is, in a drill
    time: str = ""
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)

    @property
    def drill(self) -> Drill | None:
        """The one that runs."""
        return next((drill for drill in self.drills if not drill.has_ended), None)


class RegionCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def view(self) -> RegionsOverview:
        """Nodes, voters and round trips of each region, whether any loss is survived, drains and drills."""
        response = await self._connection.call("GET", "/v1/regions")
        changed = {
            "regions": tuple(map(_parse_region, response["regions"])),
            **{name: tuple(response[name]) for name in ("fatal", "missing", "warnings", "plans")},
            "drills": tuple(map(_parse_drill, response["drills"])),
            "raw": response,
        }
        return parse_dataclass(RegionsOverview, response | changed)

    async def drain(self, region: str) -> RegionDrain:
        """The leader leaves it, its tasks end, and new ones go elsewhere. `conflict` for the last region."""
        return _parse_drain(await self._connection.call("POST", _path(region, "drain"), body={"on": True}))

    async def undrain(self, region: str) -> RegionDrain:
        """It gets tasks again, and may lead."""
        return _parse_drain(await self._connection.call("POST", _path(region, "drain"), body={"on": False}))

    async def drill(self, region: str, *, for_s: float) -> Drill:
        """Once its writes have ended, its nodes are silent for so long. Returns while that is being prepared.

        `conflict` if the cluster would not survive it now, or another drill runs."""
        return _parse_drill(
            await self._connection.call("POST", _path(region, "drill"), body={"for_s": for_s})
        )

    async def end_drill(self, region: str) -> Drill:
        """Its nodes are to speak again. `not_found` if no drill of it runs."""
        return _parse_drill(await self._connection.call("DELETE", _path(region, "drill"), repeatable=False))

    async def follow(self, drill: Drill) -> AsyncIterator[Drill]:
        """The drill each time that its phase or its `detail` changes, the ended one last.

        The nodes that this client knows may be the silent ones: it asks on until they speak again, and raises
        Unreachable only when no leader was heard for the time of the drill and three minutes."""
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
                        raise ClientError(f"the cluster does not know the drill {drill.number} any more")
            if not drill.has_ended and time.monotonic() - heard_at > drill.for_s + _leader_silence_s_max:
                raise Unreachable(
                    f"no leader has told of the drill of {drill.region} for {time.monotonic() - heard_at:.0f} s; "
                    "ask a node of another region"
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


class SyncRegions:
    """`SyncClient.regions`: the methods of `RegionCalls`, blocking."""

    def __init__(self, calls: RegionCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def view(self) -> RegionsOverview:
        """See RegionCalls.view."""
        return cast(RegionsOverview, self._wait(self._calls.view()))

    def drain(self, region: str) -> RegionDrain:
        """See RegionCalls.drain."""
        return cast(RegionDrain, self._wait(self._calls.drain(region)))

    def undrain(self, region: str) -> RegionDrain:
        """See RegionCalls.undrain."""
        return cast(RegionDrain, self._wait(self._calls.undrain(region)))

    def drill(self, region: str, *, for_s: float) -> Drill:
        """See RegionCalls.drill."""
        return cast(Drill, self._wait(self._calls.drill(region, for_s=for_s)))

    def end_drill(self, region: str) -> Drill:
        """See RegionCalls.end_drill."""
        return cast(Drill, self._wait(self._calls.end_drill(region)))

    def follow(self, drill: Drill) -> Iterator[Drill]:
        """See RegionCalls.follow."""
        changes = self._calls.follow(drill)

        async def step() -> Drill | None:
            return await anext(changes, None)

        while (found := self._wait(step())) is not None:
            yield found


def _has_progressed(found: Drill, previous: Drill, *, is_from_leader: bool) -> bool:
    """A node without a leader may know less than was told before: of it only a later phase counts."""
    if found.phase not in _PHASES or previous.phase not in _PHASES:
        return found.phase != previous.phase
    ahead = _PHASES.index(found.phase) - _PHASES.index(previous.phase)
    return ahead > 0 or (ahead == 0 and is_from_leader and found.detail != previous.detail)


def _path(region: str, action: str) -> str:
    if not region:
        raise ValueError("a region is named as `--region` of its nodes has it; the name is empty")
    return f"/v1/regions/{quote(region, safe='')}/{action}"


def _parse_drain(item: Mapping[str, Any]) -> RegionDrain:
    return parse_dataclass(RegionDrain, {**item, "raw": item})


def _parse_drill(item: Mapping[str, Any]) -> Drill:
    return parse_dataclass(Drill, {**item, "not_as_before": tuple(item["not_as_before"]), "raw": item})


def _parse_region(item: Mapping[str, Any]) -> Region:
    changed = {
        "round_trips_ms": {trip["to"]: trip["ms"] for trip in item["round_trips"]},
        "drain": None if item["drain"] is None else _parse_drain(item["drain"]),
    }
    return parse_dataclass(Region, {**item, **changed})
