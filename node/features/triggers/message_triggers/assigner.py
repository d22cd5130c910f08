"""Assigns each partition to a node, and polls those nodes for their status every second. Runs on the leader.

The ledger, not this module, prevents duplicate starts. The loop does not wake up if there are no triggers.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any, Final

import msgspec

from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership.facts import UnaryRpc
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.tables import encode
from node.errors import ThaiyyalError
from node.features.triggers.message_triggers.leader_state import (
    ConsumerRequirements,
    consumer_requirements,
    eligible_nodes,
    registry_of,
)
from node.features.triggers.message_triggers.placement import place_assignments
from node.features.triggers.message_triggers.rows import PARTITIONS, TRIGGERS, paused_of
from node.features.triggers.message_triggers.wire import (
    ASSIGN_METHOD,
    AssignmentKey,
    AssignmentRequest,
    AssignmentResponse,
)
from node.system.beat import until_beat

_TAKEOVER_WAIT_S, _POLL_S = 3.0, 0.1
"""The time that a new leader waits for members to report, and its poll interval. Holders continue meanwhile."""
_RESPONSE_TIMEOUT_S: Final = 3.0
_YIELD_FACTOR: Final = 10.0
"""The pause between consecutive rebalances, as a multiple of the time that the last one took."""
_FAILURES_MAX: Final = 5
"""The number of consecutive failures (about 8 s) after which an assignment moves to another node."""
_decode_response: Final = msgspec.msgpack.Decoder(AssignmentResponse).decode


class PartitionAssigner:
    """Distributes assignments to nodes, and maintains the `AssignmentRegistry`."""

    def __init__(self, leader: Coordinator, calls: UnaryRpc, watch: LeaderWatch) -> None:
        self._leader = leader
        self._calls = calls
        self._watch = watch
        self._registry = registry_of(leader)
        self._registry.calls = calls
        self._wake = asyncio.Event()
        self._is_new_leader = self._has_changed = False
        self._version = 0
        self._eligible: dict[ConsumerRequirements, tuple[str, ...]] = {}
        self._assignments: dict[str, dict[AssignmentKey, int]] = {}  # node -> assignment -> stamp
        # The version and assignments that each node has confirmed. None means unknown.
        self._confirmed: dict[str, tuple[int, dict[AssignmentKey, int] | None]] = {}
        self._failed: dict[AssignmentKey, list[str]] = {}
        self._unplaced = 0
        leader.leader.on_leadership_change.append(self._on_leadership_change)
        leader.leader.on_tenants_changed.append(self._on_change)
        self._on_leadership_change(leader.is_leading)

    def _on_leadership_change(self, is_leader: bool) -> None:
        for each in (self._registry.holders, self._registry.reports, self._registry.failures, self._failed):
            each.clear()
        self._is_new_leader = is_leader
        if is_leader:
            TRIGGERS.of(self._leader.state).on_change = self._on_change
            self._on_change()

    def _on_change(self) -> None:
        self._has_changed = True
        self._wake.set()

    async def run(self) -> None:
        """Rebalance and poll the holders whenever this node is the leader, until cancelled."""
        leader = self._leader
        while True:
            if leader.is_leading and (self._eligible or self._confirmed):
                await until_beat(unless=self._wake)
            await self._wake.wait()
            self._wake.clear()
            while self._is_new_leader:
                await self._take_over()
            if not leader.is_leading:
                continue
            started_at = leader.clock.monotonic()
            if self._has_changed or any(
                eligible_nodes(leader, each) != was for each, was in self._eligible.items()
            ):
                self._rebalance()
            took_s = leader.clock.monotonic() - started_at
            await asyncio.gather(*map(self._sync_node, sorted({*self._assignments, *self._confirmed})))
            if self._wake.is_set():
                await asyncio.sleep(max(_YIELD_FACTOR * took_s, 0.01))

    async def _take_over(self) -> None:
        self._is_new_leader = False
        rows = PARTITIONS.of(self._leader.state)
        self._registry.holders = {key: row.holder for key, row in rows.items() if row.holder}
        self._confirmed = dict.fromkeys(self._registry.holders.values(), (0, None))
        for _ in range(round(_TAKEOVER_WAIT_S / _POLL_S)):
            members, workers = self._leader.state.membership.members, self._leader.leader.scheduler.workers
            expected = [workers.get(id) for id in self._confirmed if id in members and members[id].up]
            if all(each is not None and each.capacity and each.packages for each in expected):
                return
            await asyncio.sleep(_POLL_S)

    def _rebalance(self) -> None:
        state, registry = self._leader.state, self._registry
        triggers, partitions = TRIGGERS.of(state), PARTITIONS.of(state)
        self._has_changed, self._eligible = False, {}
        eligible: dict[AssignmentKey, tuple[str, ...]] = {}
        for key, trigger in triggers.items():
            if paused_of(state, key) is not None or not self._leader.serves(key[0]):
                continue
            requirements = consumer_requirements(key[0], trigger)
            if requirements not in self._eligible:
                self._eligible[requirements] = eligible_nodes(self._leader, requirements)
            names = [name for name in partitions.keys_for(key) if not partitions[(*key, name)].is_gone]
            for name in [*names, None] if trigger.has_partitions else names:
                eligible[(*key, name)] = self._eligible[requirements]
        self._failed = {  # Start over once all eligible nodes have failed.
            assignment: nodes[-1:] if set(nodes).issuperset(eligible[assignment]) else nodes
            for assignment, nodes in self._failed.items()
            if assignment in eligible
        }
        registry.holders = place_assignments(eligible, registry.holders, self._failed)
        registry.reports = {
            assignment: each
            for assignment, each in registry.reports.items()
            if assignment in registry.holders
        }
        registry.failures = {key: each for key, each in registry.failures.items() if key in triggers}
        before, self._assignments = self._assignments, {}
        for assignment, node in registry.holders.items():
            stamp = self._assignments.setdefault(node, {})[assignment] = triggers[assignment[:2]].stamp
            if before.get(node, {}).get(assignment) != stamp:
                registry.reports.pop(assignment, None)
        self._unplaced = sum(not nodes for nodes in eligible.values())
        if len(registry.holders) + self._unplaced < len(eligible):  # Some are moving between nodes.
            self._on_change()

    async def _sync_node(self, node: str) -> None:
        """Send a node its assignments and collect its reports. An unreachable node stops when its lease expires."""
        assignments = self._assignments.get(node, {})
        version, confirmed = self._confirmed.pop(node, (0, None))
        if node not in self._leader.leader.scheduler.workers:
            return
        update = None
        if confirmed is not assignments and confirmed != assignments:
            self._version += 1
            version, update = self._version, list(assignments.items())
        request = AssignmentRequest(self._watch.term, version, self._leader.consensus_wall_time(), update)
        try:
            response = _decode_response(
                await self._calls.call(node, ASSIGN_METHOD, encode(request), timeout_s=_RESPONSE_TIMEOUT_S)
            )
        except ThaiyyalError, msgspec.MsgspecError:
            response = AssignmentResponse(0, [])
        if assignments:
            self._confirmed[node] = version, assignments if response.version == version else None
        self._record_reports(node, response)

    def _record_reports(self, node: str, response: AssignmentResponse) -> None:
        registry = self._registry
        for assignment, report in response.reports:
            if registry.holders.get(assignment) != node:
                continue
            registry.reports[assignment] = report
            last = registry.failures.get(assignment[:2])
            if report.failure is not None and (last is None or last.at <= report.failure.at):
                registry.failures[assignment[:2]] = report.failure
            if report.failures >= _FAILURES_MAX and node not in self._failed.setdefault(assignment, []):
                self._failed[assignment].append(node)
                self._has_changed = True

    def stats(self) -> dict[str, Any]:
        """Return the cluster-wide trigger metrics."""
        reports = self._registry.reports.values()
        states = Counter(each.state for each in reports)
        return {
            "behind": sum(each.behind or 0 for each in reports),
            "partitions_failing": states["failing"] + (self._unplaced if self._leader.is_leading else 0),
            "partitions_held_back": states["held_back"],
        }
