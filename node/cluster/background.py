"""What features do in the background of every node. Each is a `Part` in the `background.py` of its folder."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, Protocol, Self, TypeVar, runtime_checkable

from node.cluster.control import ClusterControl
from node.cluster.leader_watch import LeaderWatch
from node.cluster.local_reads.replica import LocalReadServer
from node.cluster.package_cache import PackageCache
from node.cluster.payloads.service import PayloadService
from node.cluster.regions.latency import LatencyTracker
from node.cluster.regions.simulated_partition import SimulatedPartition
from node.cluster.rpc.queries import LeaderCaller
from node.cluster.vault_manager import VaultManager
from node.cluster.workload_identity_settings import NameSettings
from node.coordinator.coordinator import Coordinator
from node.coordinator.engine import ExecutionView, StartRequest
from node.coordinator.state.audit.audit_records import ReportedCall
from node.coordinator.state.commands import Command
from node.coordinator.state.state import State
from node.errors import ThaiyyalError, Unavailable
from node.identity.manager import IdentityManager
from node.language.steps.base import StepType
from node.peers import PeerRpc
from node.sites import Site
from node.worker.broker.access_broker import AccessBroker
from node.worker.hosts.manager import HostManager
from node.worker.messages import LogLine
from node.worker.settings import WorkerSettings

T = TypeVar("T")


class ExecutionStarter(Protocol):
    """See `Engine.start`."""

    async def __call__(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> list[ExecutionView | ThaiyyalError]: ...


@runtime_checkable
class StepLogArchive(Protocol):
    """The part that writes the step logs to a backup, and reads them back in a restore."""

    def backup_frames(self) -> AsyncIterator[tuple[str, list[Any]]]:
        """Yield the step logs of the cluster as (table, rows)."""

    @staticmethod
    def install_logs(data_dir: Path, frames: Iterable[tuple[str, list[list[Any]]]]) -> None:
        """Store the frames of a backup in a new data directory."""

    @staticmethod
    def record_missing_logs(data_dir: Path, until: float) -> None:
        """Record in a new data directory that the logs from before `until` were not restored."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeContext:
    """The node, as its parts see it."""

    node_id: str
    cluster_id: str
    identity_manager: IdentityManager
    api_url: Callable[[], str]  # of this node, for everybody; once it listens
    names: NameSettings
    data_dir: Path
    call_leader: LeaderCaller
    start: ExecutionStarter
    calls: PeerRpc
    watch: LeaderWatch
    distances: LatencyTracker  # to other nodes and regions
    simulated_partition: SimulatedPartition  # for drills
    control: Callable[[], ClusterControl]  # once the parts run
    coordinator: Coordinator | None  # of a node that holds the log
    voters: Callable[[], frozenset[str]]
    witnesses: Callable[
        [], frozenset[str]
    ]  # those of the voters that are: they are given no keys, and no work
    site: Site
    learners: Callable[[], frozenset[str]]
    level: Callable[[], int]  # of the cluster; 1 also on a worker that no leader has told yet
    access_broker: AccessBroker  # by which the steps that run here reach what is outside
    hosts: HostManager  # in which the code of step packages runs
    vault: VaultManager
    payloads: PayloadService
    catalog: PackageCache  # of step packages
    worker: WorkerSettings
    write_step_logs: Callable[[list[LogLine]], None]  # lines of attempts, as if steps had said them
    changed_settings: Callable[
        [], dict[str, str]
    ]  # its settings that are not the defaults, without secrets; blocks
    report_audit_event: Callable[[ReportedCall], None]  # the audit log, of what leaves no command
    python_steps: Mapping[str, StepType]  # of its own modules
    background: Mapping[
        str, BackgroundService
    ]  # by the names of their features; all are there when one of them runs
    local_replica: LocalReadServer | None = None  # its replica, as it answers the readers of its region

    def full_voters(self) -> frozenset[str]:
        """Those that are no witnesses."""
        return self.voters() - self.witnesses()

    def service(self, kind: type[T]) -> T:
        """What another feature does in the background. Raises Unavailable."""
        for service in self.background.values():
            if isinstance(service, kind):
                return service
        raise Unavailable(f"this node has no {kind.__name__}")


class BackgroundService:
    """What a part has no use for it leaves out."""

    skip_on_witness: ClassVar[bool] = False
    """Its `run` does nothing for a node that neither leads nor runs steps: a witness leaves it out."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Before the node listens to anybody."""
        raise NotImplementedError

    @staticmethod
    def recovery_commands(state: State) -> list[Command]:
        """Return the commands that this feature needs when `recover` makes a new cluster from one voter."""
        return []

    async def run(self) -> None:
        """Until cancelled. What ends by itself ends the node."""
        await asyncio.Event().wait()

    async def prepare_stop(self) -> None:
        """The node is about to stop, and all of it still works: end what needs its hosts, in two seconds at most."""

    async def drain(self) -> None:
        """The node stops. Its runners have ended, and the others can still be told the rest, in a second at most."""

    async def close(self) -> None:
        """After `run` has ended."""

    def unrecorded_sends(self) -> str:
        """Asked again and again while a drill holds all writes (`Regions.holds_writes`), before it changes the leader:
        what this one has sent to the outside and not recorded yet, for people; "": nothing."""
        return ""

    def figures(self) -> Mapping[str, Any]:
        """For the metrics, under the name of the feature."""
        return {}

    def on_step_logs(self, lines: list[LogLine]) -> None:
        """Steps that run here have said this."""

    def on_audit_event(self, call: ReportedCall) -> None:
        """A call has left no command in the log."""
