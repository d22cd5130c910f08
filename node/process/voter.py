"""The components that only a node with the voter role has: the Raft log and the leader's services."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final

from node.cluster.access_freshness import AccessFreshness
from node.cluster.background import BackgroundService
from node.cluster.control import ClusterControl
from node.cluster.membership.standby import StandbyDetector
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.pki.trust_manager import TrustManager
from node.cluster.rpc.engine_server import EngineServer
from node.cluster.rpc.leader_progress import (
    LEADER_PROGRESS,
    report_progress,
)
from node.cluster.rpc.replica_calls import ReplicaCalls
from node.cluster.rpc.start_counter import StartCounter
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.workers.remote_workers import RemoteWorkers
from node.coordinator.leader.workers.write_grace import is_port_closed
from node.coordinator.replica import ApplyFailed
from node.features import leader_request_types
from node.identity.sites import site_of
from node.peers import MeshTransport, TrafficClass
from node.process.network import NodeNetwork
from node.process.settings import NodeSettings
from node.supervision.supervisor import PARTITION, FaultTrap, Supervisor
from node.system.beat import phase_s
from node.telemetry.logs import logged_partition
from node.telemetry.measurements import LogMeter
from raft.driver import Raft
from raft.effects import DiskSlow, Role, RoleChanged
from raft.machine import Event, NodeStopped, RaftStatus

logger = logging.getLogger(__name__)

HEARTBEAT_LEAD_S: Final = 0.001
"""The time by which an idle log's heartbeats precede the node's other periodic work, in the same wakeup."""


class Voter:
    """Connects a node's coordinator to the log and the network. It can become leader after `open_log`."""

    def __init__(self, coordinator: Coordinator, network: NodeNetwork, supervisor: Supervisor) -> None:
        self.coordinator = coordinator
        self._supervisor = supervisor
        self._partition = logged_partition.get() or DEFAULT_PARTITION
        self.leader_faults = FaultTrap(self.resign)
        coordinator.replica.on_listener_fault = self.leader_faults.report
        self.has_founded = False
        """Whether this node founded its cluster during this start."""
        self.meter = LogMeter()
        self._mesh = network.mesh
        self._watch = network.watch
        self._log: Raft | None = None
        self._loop = asyncio.get_running_loop()
        self._led_until = -inf
        self._standby = StandbyDetector()
        self._standby.unconfirmed_s = lambda: network.watch.leaderless_s()
        self._standby.unheard_s = lambda: self._loop.time() - max(self.log.leader_heard_at, self._led_until)
        network.watch.is_standby = self._standby.is_standby
        self.access_freshness = AccessFreshness(
            calls=network.calls,
            watch=network.watch,
            applied_index=lambda: coordinator.replica.applied_index,
            is_leading=lambda: coordinator.is_leading,
        )
        network.watch.has_current_access_data = self.access_freshness.is_current
        network.calls.serve(LEADER_PROGRESS, partial(report_progress, coordinator))
        ReplicaCalls(
            node_id=network.node_id,
            coordinator=coordinator,
            calls=network.calls,
            watch=network.watch,
            voters=self.voters,
        )
        self._server = EngineServer(
            network.calls,
            coordinator,
            network.watch,
            node_id=network.node_id,
            request_types=leader_request_types(),
        )
        self.workers = RemoteWorkers(
            coordinator.leader,
            network.tasks,
            term=lambda: self.log.status().term,
            confirm=lambda: self.log.confirm_leadership(),
            gather=lambda ready: self.log.call_at_heartbeat(ready),
            stir=lambda: self.log.record_activity(),
            rests=lambda: self.log.rests,
            gossip_alive=network.neighbours.is_alive,
            vault_index=lambda: coordinator.replica.vault_index,
            is_dead=is_port_closed,
        )
        network.mesh.handle(TrafficClass.TASK, on_down=self._task_link_down)

    def count_arrivals(self, arrivals: StartCounter) -> None:
        """Count the execution starts that other nodes forward."""
        self._server.arrivals = arrivals

    async def open_log(
        self,
        settings: NodeSettings,
        address: str,
        *,
        is_founder: bool,
        control: ClusterControl,
        trust: TrustManager | None,
        services: Collection[BackgroundService],
    ) -> None:
        """Open the log and apply its tail. A founding node writes its cluster `address` into the log."""
        directory, coordinator = settings.data_dir, self.coordinator

        def members_changed() -> None:
            if trust is not None:
                trust.members_changed()
            self.workers.members_changed()
            for service in services:
                try:
                    service.on_members_changed(coordinator.state)
                except Exception as error:
                    self._supervisor.record_fault(service.feature_name, error)
            control.membership.poke()  # The members may now allow a higher feature level.

        self.has_founded = is_founder
        self._log = log = await Raft.open(
            data_dir=directory,
            state_machine=coordinator.replica,
            node_id=self._mesh.node_id,
            initial_voters={self._mesh.node_id: address} if self.has_founded else {},
            transport=MeshTransport(self._mesh),
            settings=replace(
                settings.raft,
                phase_s=phase_s(asyncio.get_running_loop()) - HEARTBEAT_LEAD_S,
                is_reluctant=not coordinator.may_lead,
            ),
            listener=partial(self._on_event, control),
            meter=self.meter,
        )
        self._update_standby()
        coordinator.on_members = members_changed
        members_changed()
        coordinator.attach_log(log)
        control.attach_log(log)

    async def watch_log(self) -> None:
        """Raise the error that stops the log, unless it is an entry that cannot be applied.

        A restart would only hit that entry again, so the partition stays in place, and explains why it has stopped.
        """
        try:
            await self.log.wait_stopped()
        except ApplyFailed:
            self._supervisor.record(PARTITION, self._watch.stopped)
            await asyncio.Event().wait()

    def resign(self) -> None:
        """Give up the leadership, so that the next leader rebuilds its memory from the replicated state."""
        if self._log is not None:
            self._log.resign()

    def _stop_serving(self, error: ApplyFailed) -> None:
        node_id, watch = self._mesh.node_id, self._watch
        position = "N" if error.position is None else error.position
        option = "" if self._partition == DEFAULT_PARTITION else f" --partition {self._partition}"
        watch.stopped = (
            f"partition {self._partition} has stopped on node {node_id}, because {error.message}; an operator must "
            f"install a fixed version, or run `thaiyyal-node cluster refuse-command{option} --entry {error.index} "
            f"--command {position} --data-dir DIR` on every stopped voter"
        )
        logger.error("%s", watch.stopped, extra={"event": "node.apply_failed", "entry": error.index})
        if watch.leader_id == node_id:
            watch.set(None, watch.term)

    async def close(self) -> None:
        """Close the leader's services and the log. The stores stay open."""
        await self.workers.close()
        await self._server.close()
        if self._log is not None:
            await self._log.close()

    @property
    def log(self) -> Raft:
        """The Raft log. Use this only where it is known to be open, such as on the leader."""
        assert self._log is not None, "only a node with a log leads"
        return self._log

    def log_if_open(self) -> Raft | None:
        """Return the Raft log, or None before it is open."""
        return self._log

    def status(self) -> RaftStatus | None:
        """Return the status of the log, or None before it is open."""
        return None if self._log is None else self._log.status()

    def voters(self) -> frozenset[str]:
        """Return the IDs of the voters, according to the local log."""
        return frozenset() if self._log is None else frozenset(self._log.status().voters)

    def witnesses(self) -> frozenset[str]:
        """Return the IDs of the voters that are witnesses."""
        return frozenset(filter(self._is_witness, self.voters()))

    def _is_witness(self, node_id: str) -> bool:
        if node_id == self._mesh.node_id:  # Its replica may not have applied its own admission yet.
            return not self.coordinator.may_lead
        member = self.coordinator.state.membership.members.get(node_id)
        return member is not None and site_of(member.labels).is_witness

    def learners(self) -> frozenset[str]:
        """Return the IDs of the learners, according to the local log."""
        return frozenset() if self._log is None else frozenset(self._log.status().learners)

    def _on_event(self, control: ClusterControl, event: Event) -> None:
        self._update_standby()
        self.coordinator.on_raft_event(event)
        if isinstance(event, NodeStopped) and isinstance(event.error, ApplyFailed):
            self._stop_serving(event.error)
        if isinstance(event, RoleChanged) and not self._is_leader_still_connected(event):
            # An elected witness only passes on the log. Requests wait for the next leader, as during an election.
            leader = event.leader_id
            self._watch.set(None if leader is None or self._is_witness(leader) else leader, event.term)
        elif isinstance(event, DiskSlow):
            control.membership.on_slow_disk(event.healthy)
        control.membership.poke()

    def _update_standby(self) -> None:
        status, standby = self.status(), self._standby
        if status is None:
            return
        if standby.leads:
            self._led_until = self._loop.time()
        standby.leads = status.role is Role.LEADER
        standby.is_in_configuration = status.node_id in status.voters or status.node_id in status.learners

    def _is_leader_still_connected(self, event: RoleChanged) -> bool:
        """Return whether to ignore a "no leader" event, because that term's leader is still connected.

        A node whose vote was removed is not notified. Its log just stops hearing from the leader, while its task
        connection stays up.
        """
        leader = self._watch.leader_id
        return (
            event.leader_id is None
            and leader is not None
            and event.term == self._watch.term
            and leader != self._mesh.node_id
            and self._mesh.is_up(leader, TrafficClass.TASK)
        )

    def _task_link_down(self, peer: str, reason: str) -> None:
        """Apply a previously ignored "no leader" event when the leader's task connection is lost."""
        status, watch = self.status(), self._watch
        if (
            status is not None
            and status.leader_id is None
            and (peer, status.term) == (watch.leader_id, watch.term)
        ):
            watch.set(None, status.term)
