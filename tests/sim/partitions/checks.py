"""The guarantees of a tenant move. Each failure is an `AssertionError` that starts with the name of its check."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.coordinator.run import commands as c
from node.coordinator.state.effects import Effects, StartAccepted
from node.coordinator.state.executions.execution import AttemptKey
from node.features.partitions.directory.state import directory_of
from node.features.partitions.moves.parts import IMPORTS
from node.features.partitions.moves.state import (
    CancelDeparture,
    MoveCommand,
    OpenTenant,
    ResumeTenant,
)
from tests.sim.partitions.partition import TENANT, WAIT, Partition

if TYPE_CHECKING:
    from tests.sim.partitions.world import World


class Checks:
    """Observes every applied command, every task and every response."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.totals: Counter[str] = Counter()
        self.started: dict[str, str] = {}  # the execution of each idempotency key
        self.finished: set[str] = set()
        self._writes: set[tuple[str, int]] = set()
        self._due: dict[str, float] = {}  # in true time, by execution
        self._recovered: set[int] = set()  # epochs

    def applied(self, partition: Partition, command: c.Command, fx: Effects) -> None:
        answer, now = fx.answers[0], self._world.clock.now
        if isinstance(command, c.Start) and isinstance(answer, StartAccepted):
            first = self.started.setdefault(command.key or "", answer.id)
            assert first == answer.id, f"repeated start: {command.key} started {first} and {answer.id}"
        for timer in fx.timers:
            self._due.setdefault(timer.key.id, now + timer.due - partition.state.now)
        if isinstance(command, c.TimerFired) and (fx.ready or fx.touched):
            early_s = self._due[command.id] - now
            assert early_s < 1e-6, f"early timer: {command.id} by {early_s:.3f} s"
        for each in fx.finished:
            x = each.execution
            assert x.status == "completed", f"lost work: {x.id} is {x.status}"
            assert x.id not in self.finished, f"repeated end: {x.id}"
            self.finished.add(x.id)
        if isinstance(command, MoveCommand) and answer is None:
            self._count(command)
            serving = [each.name for each in self._world.partitions.values() if self._serves(each)]
            assert len(serving) <= 1, f"two homes: {serving} serve the tenant"

    def _count(self, command: MoveCommand) -> None:
        error = getattr(command, "error", "")  # The driver catches exceptions, and abandons the move.
        assert not error.startswith("internal error"), f"exception: {error}"
        if isinstance(command, OpenTenant):
            self.totals.update(opened=1, handed_attempts=len(command.running))
        elif isinstance(command, CancelDeparture):
            self.totals["cancelled"] += 1
        elif isinstance(command, ResumeTenant):
            self.totals["recovered" if command.failure == "recovered" else "resumed"] += 1
            if command.failure == "recovered":
                self._recovered.add(command.epoch)

    def _serves(self, partition: Partition) -> bool:
        """A target that was declared lost may have opened the tenant. The other checks show that it does nothing."""
        home = partition.state.tenant_homes.get(TENANT)
        if home is None:
            return partition.name == DEFAULT_PARTITION
        return home.is_served and not (home.is_unconfirmed and home.epoch in self._recovered)

    def task_started(self, key: AttemptKey) -> None:
        if key[1] != WAIT:
            assert key[:2] not in self._writes, f"repeated write: step {key[1]} of {key[0]}"
            self._writes.add(key[:2])

    def request_admitted(self, partition: Partition, epoch: int) -> None:
        home = partition.state.tenant_homes.get(TENANT)
        assert home is None or epoch >= home.arrived_in, f"outdated request: epoch {epoch} in {home}"

    def unfinished(self) -> str:
        """Describe what has not reached its final state, or return ""."""
        partitions = self._world.partitions
        placement = directory_of(partitions[DEFAULT_PARTITION].state).placement_of(TENANT)
        if lost := set(self.started.values()) - self.finished:
            return f"lost work: {sorted(lost)} never ended"
        if placement.target or self._world.clients:
            return f"stuck: {self._world.clients} clients wait, and the directory has {placement}"
        for each in partitions.values():
            state = each.state
            if self._serves(each) != (each.name == placement.partition):
                return f"stuck: the directory has {placement}, and {each.name} has {state.tenant_homes}"
            rest = state.executions or state.handed or state.tenant_homes.fenced or IMPORTS.of(state)
            if rest or state.tenant_homes.unconfirmed or (state.dedupe and each.name != placement.partition):
                return f"leftover: {each.name} still has data of the tenant"
        if len(self._writes) != 2 * len(self.started):
            return "lost work: a write never ran"
        return ""
