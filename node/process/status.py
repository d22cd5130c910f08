"""Provides the data for `/v1/status`, `/v1/step-types` and `/metrics`."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from node.api.responses.render import time_text
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.coordinator.leader.leader_metrics import coordinator_metrics
from node.language.catalogue.custom_steps import describe_module_step
from node.language.catalogue.steps import describe_builtin_types
from node.language.steps.base import StepType
from node.peers.status import PeerConnectionStatus
from node.process.assembly import NodeAssembly
from node.process.network import VERSION
from node.supervision.supervisor import Failure
from node.system import clocks
from node.system.build import build
from node.system.interpreter import interpreter_facts
from node.telemetry.measurements import LoopLag, measure_disk
from node.worker.pool_stats import PoolStats
from raft.machine import RaftStatus
from thaiyyal.step_types import registered


class NodeStatusReporter:
    """Collects the status and metrics of one node on each request."""

    def __init__(self, node: NodeAssembly, lag: LoopLag, *, started_at: float) -> None:
        """Create the reporter for one partition. `started_at` is a `clocks.elapsed` time."""
        self._node = node
        self._lag = lag
        self._started_at = started_at
        self._commit = build().get("commit")

    def status(self) -> dict[str, Any]:
        """Return the data for `/v1/status`. Components that the node lacks are omitted."""
        node, links = self._node, self._node.links
        log = node.voter.status() if node.voter is not None else None
        return {
            "version": VERSION,
            "commit": self._commit,
            "node_id": links.node_id,
            "cluster_id": links.cluster_id,
            "role": node.settings.cluster.role,
            **node.settings.cluster.site.to_document(),
            "pid": os.getpid(),
            "api": node.api_endpoint.url,
            "cluster": links.address,
            "data_dir": str(node.settings.data_dir.resolve()),
            "uptime_s": round(clocks.elapsed() - self._started_at, 1),
            "python": interpreter_facts(),
            "modules": list(node.settings.worker.load),
            "failures": [describe_failure(failure) for failure in node.supervisor.failures()],
            **({"raft": describe_raft(log)} if log is not None else {}),
            "payloads": node.payloads.stats(),
            "runners": describe_runners(node.runners.pool.stats())
            | ({} if node.settings.slots else {"slots": 0}),
            "links": [describe_peer_connection(link) for link in links.mesh.links()],
        }

    def figures(self) -> dict[str, Any]:
        """Return the values that only `/metrics` needs, at the paths that node/telemetry/metrics.py uses."""
        node, links = self._node, self._node.links
        figures: dict[str, Any] = {
            "node": {"version": VERSION, "node_id": links.node_id, "role": node.settings.cluster.role},
            "leader_known": links.watch.leader_id is not None,
            "loop_lag": self._lag.histogram,
            "disk": self._measure_disk(),
            "link_totals": _link_totals(links.mesh.links()),
            "certificate_ends_at": links.identity_manager.identity.expires_at().timestamp(),
            "gossip": links.neighbours.figures(),
        }
        for name, service in node.background.items():
            try:
                if found := service.figures():
                    figures[name] = found
            except Exception as error:  # The other metrics must still show the failure.
                node.supervisor.record_fault(service.feature_name, error)
        figures["services"] = node.supervisor.figures()
        if node.tracer is not None:
            figures["tracing"] = node.tracer.figures()
        if node.voter is None:
            return figures
        log = node.voter.status()
        if log is not None:
            figures["log"] = node.voter.meter.figures()
            figures["raft"] = {
                **describe_raft(log),
                "leads": log.leader_id == log.node_id and log.failure is None,
                "voters_count": len(log.voters),
            }
            figures["voters_live"] = sum(map(links.neighbours.is_alive, log.voters))
        return figures | coordinator_metrics(node.voter.coordinator.leader)

    def _measure_disk(self) -> dict[str, Any]:
        """Return the disk figures, summed over the node's partitions. Only `default` reports them."""
        node = self._node
        if node.partition.number:
            return {}
        disk = measure_disk(node.settings.data_dir, node.payloads.store.bytes_stored)
        for other in node.partitions.contexts.values():
            if other.partition.number:
                for part, size in measure_disk(other.data_dir, other.payloads.store.bytes_stored)[
                    "parts"
                ].items():
                    disk["parts"][part] += size
        return disk


def step_types(user_types: Mapping[str, StepType]) -> list[dict[str, Any]]:
    """Describe all step types that this node knows, sorted by name."""
    own = [describe_module_step(declared) for name, declared in registered().items() if name in user_types]
    taken = {entry["name"] for entry in own}
    return sorted(
        [*(entry for entry in describe_builtin_types() if entry["name"] not in taken), *own],
        key=lambda entry: entry["name"],
    )


def describe_failure(failure: Failure) -> dict[str, Any]:
    """Return a failing service or partition as JSON data."""
    return {
        "name": failure.name,
        "partition": failure.partition or DEFAULT_PARTITION,
        "error": failure.error,
        "restarts": failure.restarts,
        "since": time_text(failure.since),
    }


def describe_raft(status: RaftStatus) -> dict[str, Any]:
    """Return the status of the Raft log as JSON data."""
    return {
        "role": status.role.value,
        "term": status.term,
        "leader_id": status.leader_id,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "snapshot_index": status.snapshot_index,
        "voters": sorted(status.voters),
        "learners": sorted(status.learners),
        "sync_latency_ms": round(status.sync_latency_s * 1000, 3),
        "storage_full": status.storage_full,
        "elections_won_total": status.elections_won_total,
    }


def describe_runners(pool: PoolStats) -> dict[str, Any]:
    """Return the statistics of this node's runners as JSON data."""
    return {
        "slots": pool.slots,
        "runners_ready": pool.runners_ready,
        "runner_pids": list(pool.runner_pids),
        "walled": pool.walled,
        "hosts": pool.hosts,
        "held": pool.held,
        "backlog": pool.backlog,
        "running": pool.running_cpu + pool.running_io,
        "finished": pool.finished,
        "lost": pool.lost,
        "runners_lost": pool.runners_lost,
        "busy_s": round(pool.busy_s, 3),
    }


def describe_peer_connection(link: PeerConnectionStatus) -> dict[str, Any]:
    """Return the status of one peer connection as JSON data."""
    return {
        "peer": link.peer,
        "class": link.cls.value,
        "up": link.up,
        "rtt_ms": None if link.rtt_s is None else round(link.rtt_s * 1000, 3),
        "queued_bytes": link.queued_bytes,
        "dropped_frames": link.dropped_frames,
        "last_error": link.last_error,
    }


def _link_totals(links: Iterable[PeerConnectionStatus]) -> dict[str, dict[str, int]]:
    up: Counter[str] = Counter()
    dropped: Counter[str] = Counter()
    for link in links:
        up[link.cls.value] += link.up
        dropped[link.cls.value] += link.dropped_frames
    return {"up": dict(up), "dropped": dict(dropped)}
