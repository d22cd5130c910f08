"""An in-process cluster for tests of voter management and operator requests.

The Raft logs and coordinators are real, and use an in-memory network. Peer connections and gossip are faked. Timeouts
are a hundredth of the real ones.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any
from unittest import mock

from node.cluster.control import ClusterControl
from node.cluster.control_settings import ControlSettings
from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership.autopilot import AutopilotSettings
from node.cluster.membership.discovery import GossipState
from node.coordinator.clock import SystemClock
from node.coordinator.compiler import language_compiler
from node.coordinator.coordinator import Coordinator
from node.coordinator.definition_cache import CompileFunction
from node.coordinator.settings import Settings as CoordinatorSettings
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.store.stores import Stores
from node.errors import Unavailable
from node.features import schema
from node.features.regions.autopilot.planner import RegionPlanner
from node.features.regions.autopilot.policy import RegionVoterPolicy
from node.features.regions.autopilot.report_calls import serve_report
from node.identity.sites import NO_SITE, Site
from node.language.steps.base import Settings as LanguageSettings
from node.language.steps.registry import V1_STEP_TYPES
from node.peers.settings import TrafficClass
from node.peers.status import PeerConnectionStatus
from raft import MemoryNetwork, Raft, RoleChanged, Settings
from tests.unit.coordinator.rig import member_up
from tests.waiting import until

RAFT = Settings(
    election_timeout_min_s=0.15, election_timeout_max_s=0.3, heartbeat_interval_s=0.03, read_timeout_s=1.0
)
AUTOPILOT = AutopilotSettings(
    interval_s=0.03,
    stable_s=0.2,
    first_stable_s=0.1,
    replace_after_s=1.0,
    lag_s=0.1,
    even_after_s=0.6,
    warm_after_s=0.3,
    drain_patience_s=2.0,
    learner_patience_s=5.0,
)


class Links:
    """Tracks which nodes are alive and reachable. It replaces the mesh, gossip and peer calls of all nodes."""

    def __init__(self) -> None:
        self.network = MemoryNetwork()
        self.calls: dict[str, MemoryCalls] = {}
        self.dead: set[str] = set()
        self.refused: set[tuple[str, str]] = set()  # (refusing node, refused node)

    def reaches(self, sender: str, to: str) -> bool:
        return to in self.calls and not {sender, to} & self.dead


class MemoryCalls:
    """An in-process replacement for `node.links.calls.Calls`."""

    def __init__(self, links: Links, node_id: str) -> None:
        self._links = links
        self._node_id = node_id
        self._handlers: dict[str, Callable[[str, bytes], Awaitable[bytes]]] = {}
        self._streams: dict[str, Callable[[str, bytes], AsyncIterator[bytes]]] = {}
        self.asked: list[tuple[str, str]] = []
        links.calls[node_id] = self

    def serve(self, method: str, handler: Callable[[str, bytes], Awaitable[bytes]]) -> None:
        self._handlers[method] = handler

    def serve_stream(self, method: str, handler: Callable[[str, bytes], AsyncIterator[bytes]]) -> None:
        self._streams[method] = handler

    def _peer(self, peer: str) -> MemoryCalls:
        if not self._links.reaches(self._node_id, peer):
            raise Unavailable(f"{peer} is not reached")
        return self._links.calls[peer]

    async def call(self, peer: str, method: str, payload: bytes, *, timeout_s: float | None) -> bytes:
        self.asked.append((peer, method))
        handler = self._peer(peer)._handlers.get(method)
        if handler is None:
            raise Unavailable(f"{peer} does not know {method}; upgrade it")
        return await handler(self._node_id, payload)

    async def stream(self, peer: str, method: str, payload: bytes) -> AsyncIterator[bytes]:
        async for chunk in self._peer(peer)._streams[method](self._node_id, payload):
            yield chunk


class View:
    """Gossip and mesh as one node sees them."""

    def __init__(self, links: Links, node_id: str) -> None:
        self._links = links
        self._node_id = node_id

    def state_of(self, node_id: str) -> GossipState:
        if node_id not in self._links.calls:
            return "unknown"
        return "alive" if self._links.reaches(self._node_id, node_id) else "dead"

    def is_up(self, peer: str, cls: TrafficClass) -> bool:
        return self._links.reaches(self._node_id, peer)

    def links(self) -> Sequence[PeerConnectionStatus]:
        return []

    def is_refused_by(self, node_id: str) -> bool:
        return (node_id, self._node_id) in self._links.refused


class Tasks:
    """A fake task dispatcher whose task counts and worker statuses are set by the test."""

    def __init__(self, links: Links) -> None:
        self._links = links
        self.counts: dict[str, int] = {}
        self.deaf: set[str] = set()
        self.expelled: list[str] = []

    def status_of(self, node_id: str) -> str:
        if node_id in self._links.dead:
            return "down"
        return "deaf" if node_id in self.deaf else "up"

    def why_no_sandbox(self, node_id: str) -> str | None:
        return None

    def empty_at(self, node_id: str, gone_by: float | None) -> None:
        return None

    def capacity_of(self, node_id: str) -> None:
        return None

    def running_of(self, node_id: str) -> int:
        return self.counts.get(node_id, 0)

    async def expel(self, node_id: str) -> None:
        self.expelled.append(node_id)


class RigClock:
    """The system clocks, with an adjustable skew of the wall clock."""

    monotonic = staticmethod(SystemClock.monotonic)

    def __init__(self) -> None:
        self.ahead_s = 0.0

    def wall(self) -> float:
        return SystemClock.wall() + self.ahead_s


class RigStores(Stores):
    """Stores on which a test can simulate an incomplete history or a full disk."""

    has_simulated_gap = False
    simulated_problem: str | None = None

    @property
    def problem(self) -> str | None:
        return self.simulated_problem or self._real_problem

    @problem.setter
    def problem(self, problem: str | None) -> None:
        self._real_problem = problem

    @property
    def is_complete(self) -> bool:
        return not self.has_simulated_gap


class Node:
    """A running node that has a Raft log."""

    def __init__(self, rig: Rig, name: str) -> None:
        self.rig = rig
        self.name = name
        self.watch = LeaderWatch()
        self.left = False
        self.clock = RigClock()
        self._background: list[asyncio.Task[Any]] = []

    async def start(self, *, founder: bool) -> None:
        rig, name = self.rig, self.name
        with mock.patch("node.coordinator.coordinator.Stores", RigStores):
            self.coordinator = Coordinator(
                rig.directory / name,
                compile_payload=rig.compile_payload,
                schema=schema(),
                clock=self.clock,
                settings=CoordinatorSettings(feature_level=rig.feature_level),
            )
        site = rig.sites.get(name, NO_SITE)
        self.coordinator.cluster.level_max = lambda: rig.level_max
        self.coordinator.may_lead = not site.is_witness
        view = View(rig.links, name)
        self.calls = MemoryCalls(rig.links, name)
        self.calls.serve_stream("admin.backup", self._backup)
        clock = asyncio.get_running_loop().time
        planner = RegionPlanner(
            self.coordinator, distances=None, arrivals=None, settings=rig.autopilot, clock=clock
        )
        policy = RegionVoterPolicy(rig.autopilot, self.coordinator, planner)
        serve_report(self.calls, policy, lambda: self.control)
        self.control = ClusterControl(
            policy=policy,
            node_id=name,
            cluster_id="c1",
            version="1.0",
            calls=self.calls,
            watch=self.watch,
            coordinator=self.coordinator,
            workers=rig.tasks,
            gossip=view,
            mesh=view,
            token_text=lambda secret: f"text-{secret.hex()}",
            on_left=self._has_left,
            settings=ControlSettings(
                autopilot=rig.autopilot,
                is_witness=site.is_witness,
                patience_s=5.0,
                view_patience_s=0.3,
                leave_poll_s=0.02,
                facts_interval_s=0.03,
                full_patience_s=0.1,
            ),
            rng=random.Random(1),
        )
        self.raft = await Raft.open(
            data_dir=rig.directory / name,
            node_id=name,
            initial_voters={name: ""} if founder else {},
            state_machine=self.coordinator.replica,
            transport=rig.links.network.transport(),
            settings=RAFT,
            listener=self._on_raft_event,
        )
        self.coordinator.attach_log(self.raft)
        self.control.attach_log(self.raft)
        self._background = [
            asyncio.create_task(self.coordinator.serve()),
            asyncio.create_task(self.control.run()),
        ]

    def _on_raft_event(self, event: object) -> None:
        self.coordinator.on_raft_event(event)
        if isinstance(event, RoleChanged):
            self.watch.set(event.leader_id, event.term)

    async def _backup(self, sender: str, payload: bytes) -> AsyncIterator[bytes]:
        yield b"backup of "
        yield self.name.encode()

    def _has_left(self) -> None:
        self.left = True

    async def stop(self) -> None:
        """Stop the node. To its peers, this looks like `kill -9`."""
        self.rig.links.dead.add(self.name)
        for task in self._background:
            task.cancel()
        await asyncio.gather(*self._background, return_exceptions=True)
        await self.raft.close()
        await self.coordinator.close()
        del self.rig.nodes[self.name]

    @property
    def leads(self) -> bool:
        return self.raft.is_leader and self.coordinator.is_leading


class Rig:
    """A cluster that starts with one node, which others then join."""

    def __init__(self, directory: Path, autopilot: AutopilotSettings = AUTOPILOT) -> None:
        self.directory = directory
        self.autopilot = autopilot
        self.links = Links()
        self.tasks = Tasks(self.links)
        self.nodes: dict[str, Node] = {}
        self.sites: dict[str, Site] = {}  # Optional. Set a node's site before it starts.
        self.feature_level = self.level_max = LEVEL
        self.compile_payload: CompileFunction = language_compiler(V1_STEP_TYPES, LanguageSettings())

    async def found(self, name: str = "n1") -> Node:
        node = await self._start(name, founder=True)
        await until(lambda: node.leads)
        await self.report(name)
        return node

    async def join(self, name: str, role: str = "voter", slots: int = 2) -> Node | None:
        """Admit a node and start it. A worker is only registered as a member, and None is returned."""
        leader = await self.leader()
        _secret, token = await leader.coordinator.cluster.create_token("any", 60, 1)
        await leader.coordinator.cluster.admit(
            token.hash, member(name, role, slots, self.sites.get(name, NO_SITE))
        )
        if role == "worker":
            self.links.calls.setdefault(name, MemoryCalls(self.links, name))
            await self.report(name, role, slots)
            return None
        node = await self._start(name, founder=False)
        await self.report(name, role, slots)
        return node

    async def restart(self, name: str) -> Node:
        self.links.dead.discard(name)
        return await self._start(name, founder=False)

    async def _start(self, name: str, *, founder: bool) -> Node:
        node = self.nodes[name] = Node(self, name)
        await node.start(founder=founder)
        return node

    async def report(self, name: str, role: str = "voter", slots: int = 2) -> None:
        leader = await self.leader()
        known = member(name, role, slots, self.sites.get(name, NO_SITE))
        await member_up(
            leader.coordinator,
            id=known.id,
            address=known.address,
            api_address=known.api_address,
            role=known.role,
            version=known.version,
            slots=known.slots,
            queues=known.queues,
            labels=known.labels,
            level=known.level,
        )

    async def leader(self) -> Node:
        found: list[Node] = []

        def somebody_leads() -> bool:
            found[:] = [
                node for name, node in self.nodes.items() if node.leads and name not in self.links.dead
            ]
            return len(found) == 1

        await until(somebody_leads)
        return found[0]

    def voters(self) -> list[str]:
        """Return the voters according to the node with the highest term, preferring its leader."""
        known = [node.raft.status() for node in self.nodes.values()]
        newest = max(known, key=lambda status: (status.term, status.role.value == "leader"))
        return sorted(newest.voters)

    def learners(self) -> list[str]:
        known = [node.raft.status() for node in self.nodes.values()]
        newest = max(known, key=lambda status: (status.term, status.role.value == "leader"))
        return sorted(newest.learners)

    async def until_voters(self, *names: str) -> None:
        try:
            await until(lambda: self.voters() == sorted(names))
        except TimeoutError:
            says = {name: node.control.membership.last_decision for name, node in self.nodes.items()}
            raise AssertionError(f"voters are {self.voters()}, not {sorted(names)}: {says}") from None

    async def close(self) -> None:
        for node in list(self.nodes.values()):
            await node.stop()


def member(name: str, role: str = "voter", slots: int = 2, site: Site = NO_SITE) -> ClusterMember:
    return ClusterMember(
        name, f"{name}.test:7411", f"{name}.test:7410", role, "1.0", slots, None, site.labels(), level=LEVEL
    )  # type: ignore[arg-type]
