"""Decides the steps of tenant moves on the leader of one partition.

The driver does no I/O and reads no clock. It reaches everything through a `MoveEnvironment`, so the simulation in
tests/sim/partitions/ runs this code unchanged. Each decision follows from the partition's log and the node's copy of
the directory, so a new leader continues wherever the old one has stopped.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Sequence
from typing import Final, Protocol

from msgspec.structs import replace

from node.cluster.partitions.directory import DEFAULT_PARTITION, Directory, TenantPlacement
from node.coordinator.run.handover import handed_keys
from node.coordinator.state.commands import Command
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotLeader, OutcomeUnknown, Overloaded, ThaiyyalError, Unavailable
from node.features.partitions.moves import state as c
from node.features.partitions.moves.parts import IMPORTS, ImportCommand, ImportSender, ImportTicket, MovePart
from node.features.partitions.moves.state import DEPARTURES, Departure, Failure
from node.supervision.supervisor import report_fault

log = logging.getLogger(__name__)

PATIENCE_S: Final = 30.0
"""The time for which the target may not respond before an attempt is given up."""
PURGE_PATIENCE_S: Final = 900.0
"""The time that the target gets to delete an earlier copy of the tenant."""
RETRY_S: Final = 0.1
RESTART_S: Final = 1.0
"""The time before another attempt, after one has failed with a temporary error."""
CLOCK_JUMP_S: Final = 0.05
"""The target's cluster time may gain this much on the source's during an attempt, because clocks drift."""
SMALL_REMAINDER: Final = 200
"""The tenant is closed as soon as no more than this many items have changed during a round of copying."""
SHRINKS_TO: Final = 0.75
"""Another round follows only if the last one has reduced the remainder to less than this share."""
rounds_max: Final = 20
REQUEST_BYTES: Final = 2 * 1024 * 1024
"""The size from which the commands that wait for a request are sent."""

_TRANSIENT: Final = (Unavailable, NotLeader, OutcomeUnknown, Overloaded)


class MoveEnvironment(Protocol):
    """The partition that a driver leads, for one term. All calls may raise `ThaiyyalError`."""

    @property
    def partition(self) -> str:
        """The partition's name."""

    @property
    def state(self) -> State:
        """The partition's state."""

    @property
    def directory(self) -> Directory:
        """This node's copy of the directory, which may be outdated."""

    def now(self) -> float:
        """Return the partition's cluster time."""

    async def sleep(self, seconds: float) -> None:
        """Wait."""

    async def propose(self, command: Command) -> None:
        """Commit a command in this partition's log."""

    async def commit_in(self, partition: str, commands: Sequence[Command]) -> bytes:
        """Commit commands in another partition's log, and return the result of the last one."""

    async def time_in(self, partition: str) -> float:
        """Return the cluster time of another partition. Raises an error if it cannot accept a tenant."""

    def create_parts(
        self, ticket: ImportTicket, target: str, offset_s: float, send: ImportSender
    ) -> list[MovePart]:
        """Create the parts for one attempt."""

    async def close_tenant(self, tenant: str, epoch: int) -> None:
        """Stop dispatching the tenant's tasks, and commit `CloseTenant` with those that may still be running."""

    async def complete_parts(self, tenant: str, epoch: int, target: str) -> None:
        """Call `complete` of all parts."""

    async def purge_parts(self, tenant: str, epoch: int) -> None:
        """Call `purge` of all parts."""


class AttemptFailed(Exception):
    """Ends an attempt. After an `interrupted` one, the directory starts another."""

    def __init__(self, failure: Failure, message: str) -> None:
        super().__init__(message)
        self.failure: Failure = failure


class MoveAttempt:
    """Copies a tenant to the target, closes it, and asks the target to open it."""

    def __init__(self, env: MoveEnvironment, tenant: str, epoch: int, target: str) -> None:
        self._env = env
        self.tenant, self.epoch, self.target = tenant, epoch, target
        self._sent = 0
        self._waiting: list[Command] = []  # numbered, but not sent yet
        self._waiting_bytes = 0
        self._is_closed = False
        self.copied_bytes = 0
        self.remaining_items: int | None = None
        self.has_opened = False

    async def run(self) -> None:
        """Run until the target has opened the tenant. After an error, the target may or may not have opened it."""
        env = self._env
        offset_s = await self._measure_offset()
        await self._begin(offset_s)
        parts = env.create_parts(ImportTicket(self.tenant, self.epoch), self.target, offset_s, self._send)
        try:
            await self._copy(parts)
            await self._check_target(offset_s)
            await env.close_tenant(self.tenant, self.epoch)
            self._is_closed = True
            await self._finish(parts)
        finally:
            for part in parts:
                part.close()
        await self._flush(
            c.OpenTenant(self.tenant, self.epoch, self._sent, handed_keys(env.state, self.tenant))
        )
        self.has_opened = True

    async def _measure_offset(self) -> float:
        """Return an upper bound of the target's time minus the source's, so that no converted timer is early."""
        return min([(await self._offset_bounds())[1] for _ in range(3)])

    async def _offset_bounds(self) -> tuple[float, float]:
        env = self._env
        deadline = env.now() + PATIENCE_S
        while True:
            sent_at = env.now()
            try:
                theirs = await env.time_in(self.target)
            except _TRANSIENT as error:
                await self._wait_to_retry(deadline, error.message)
            else:
                return theirs - env.now(), theirs - sent_at

    async def _begin(self, offset_s: float) -> None:
        deadline = self._env.now() + PURGE_PATIENCE_S
        command = c.BeginImport(self.tenant, self.epoch, self._env.partition, offset_s)
        while await self._commit(command) == c.REFUSED:
            await self._wait_to_retry(deadline, "it still has an earlier copy of the tenant")
            await self._env.sleep(RETRY_S * 4)

    async def _copy(self, parts: list[MovePart]) -> None:
        """Copy in rounds, until the remainder is small or hardly shrinks any more."""
        for _ in range(rounds_max):
            before, remaining = self.remaining_items, sum([await part.copy() for part in parts])
            self.remaining_items = remaining
            if remaining <= SMALL_REMAINDER or (before is not None and remaining >= before * SHRINKS_TO):
                break
        await self._flush()

    async def _check_target(self, offset_s: float) -> None:
        """Check just before the pause that the target responds, and that its time has not jumped in a restart."""
        if (await self._offset_bounds())[0] > offset_s + CLOCK_JUMP_S:
            raise AttemptFailed("interrupted", f"the clock of the partition {self.target} has jumped")
        self._check_wanted()

    async def _finish(self, parts: list[MovePart]) -> None:
        for part in parts:
            await part.finish()

    async def _send(self, *commands: ImportCommand) -> bytes:
        """Implement `ImportSender`. Calls must not overlap."""
        first, self._sent = self._sent + 1, self._sent + len(commands)
        numbered = [
            replace(command, ticket=ImportTicket(self.tenant, self.epoch, sequence))
            for sequence, command in enumerate(commands, first)
        ]
        size = len(encode(numbered))
        self._waiting += numbered
        self._waiting_bytes += size
        self.copied_bytes += size
        if self._waiting_bytes < REQUEST_BYTES and all(command.can_wait for command in commands):
            return b""
        return await self._flush()

    async def _flush(self, *last: Command) -> bytes:
        """Commit the waiting commands and these in one request."""
        commands, self._waiting, self._waiting_bytes = [*self._waiting, *last], [], 0
        return await self._commit(*commands) if commands else b""

    async def _commit(self, *commands: Command) -> bytes:
        deadline = self._env.now() + PATIENCE_S
        while True:
            self._check_wanted()
            try:
                return await self._env.commit_in(self.target, commands)
            except _TRANSIENT as error:
                await self._wait_to_retry(deadline, error.message)

    async def _wait_to_retry(self, deadline: float, reason: str) -> None:
        self._check_wanted()
        if self._env.now() >= deadline:
            raise AttemptFailed("abandoned", f"the partition {self.target} is not available: {reason}")
        await self._env.sleep(RETRY_S)

    def _check_wanted(self) -> None:
        if DEPARTURES.of(self._env.state)[self.tenant].phase == "recovered":
            raise AttemptFailed("recovered", "an operator has recovered the tenant")
        if not self._is_closed and self._env.directory.placement_of(self.tenant).is_abandoning:
            raise AttemptFailed("abandoned", "an operator has abandoned the move")


class MoveDriver:
    """Does a leader's work for one tenant, as the source or the target of its moves.

    Call `advance` and `report` in two separate loops, each until it returns False, and again after the state or the
    directory has changed. They are separate so that a move does not wait for the partition `default`.
    """

    def __init__(self, env: MoveEnvironment, tenant: str) -> None:
        self._env = env
        self._tenant = tenant
        self.attempt: MoveAttempt | None = None
        """The last attempt that this driver has run."""
        self._failure: tuple[Failure, str] = _LEADER_CHANGED
        self._confirmed = 0  # the epoch whose release the target knows of
        self._reported: Departure | None = None

    async def advance(self) -> bool:
        """Take the next step, or return False if there is none. After a `ThaiyyalError`, call it again."""
        env, tenant = self._env, self._tenant
        placement, home = env.directory.placement_of(tenant), env.state.tenant_homes.get(tenant)
        departure, incoming = DEPARTURES.of(env.state).get(tenant), IMPORTS.of(env.state).get(tenant)
        arrival = home.epoch if home is not None and home.is_unconfirmed else None
        if departure is not None and departure.phase in c.RUNNING_PHASES:
            await self._continue(departure)
        elif incoming is not None and _has_ended(placement, incoming.epoch):
            await env.propose(c.RefuseTenant(tenant, incoming.epoch))
        elif arrival is not None and placement.epoch == arrival:
            await env.propose(c.ConfirmArrival(tenant, arrival))
        elif arrival is not None and _has_ended(placement, arrival):
            # A move never completes before the confirmation.
            await env.propose(c.DiscardTenant(tenant, arrival))
        elif home is not None and home.phase == "refused" and not home.is_purged:
            await self._purge(home.epoch)
        elif placement.source == env.partition and placement.move_epoch > (
            departure.epoch if departure else 0
        ):
            await self._depart(placement.move_epoch, placement.target)
        else:
            return False
        return True

    async def _depart(self, epoch: int, target: str) -> None:
        self.attempt, self._failure = None, _LEADER_CHANGED
        await self._env.propose(c.StartDeparture(self._tenant, epoch, target))
        self.attempt = MoveAttempt(self._env, self._tenant, epoch, target)
        try:
            await self.attempt.run()
        except AttemptFailed as error:
            self._failure = error.failure, str(error)
        except ThaiyyalError as error:
            self._failure = "interrupted" if isinstance(error, _TRANSIENT) else "abandoned", error.message
        except Exception as error:  # A bug in a part must not leave the tenant closed.
            report_fault(error)
            log.exception("a tenant move has failed", extra={"event": "partitions.move_failed"})
            self._failure = "abandoned", f"internal error ({type(error).__name__}); see the log of the source"

    async def _continue(self, departure: Departure) -> None:
        """Take the next step of a departure whose `MoveAttempt` is no longer running."""
        env, tenant, epoch = self._env, self._tenant, departure.epoch
        if departure.phase == "copying":
            if self.attempt is not None and self._failure[0] == "interrupted":
                await env.sleep(RESTART_S)
            await env.propose(c.CancelDeparture(tenant, epoch, *self._failure))
        elif departure.phase == "closed":
            attempt = self.attempt
            if (attempt is not None and attempt.has_opened) or await self._has_opened(departure):
                await env.propose(c.ReleaseTenant(tenant, epoch, attempt.copied_bytes if attempt else 0))
            else:
                await env.propose(c.ResumeTenant(tenant, epoch, *self._failure))
        elif departure.phase == "delivered":
            await self._purge(epoch)
        elif self._confirmed != epoch:
            await env.commit_in(departure.target, [c.ConfirmArrival(tenant, epoch)])
            self._confirmed = epoch
        elif tenant in env.state.handed.by_tenant:
            await env.sleep(RETRY_S)
        else:
            await env.complete_parts(tenant, epoch, departure.target)
            await env.propose(c.RecordDelivery(tenant, epoch))

    async def _has_opened(self, departure: Departure) -> bool:
        """Have the target's log decide the attempt. A timeout decides nothing, so it is raised."""
        refusal = c.RefuseTenant(self._tenant, departure.epoch)
        return await self._env.commit_in(departure.target, [refusal]) == c.OPENED

    async def _purge(self, epoch: int) -> None:
        await self._env.purge_parts(self._tenant, epoch)
        await self._env.propose(c.RecordPurge(self._tenant, epoch))

    async def report(self) -> bool:
        """Tell the directory the outcome of an attempt, or return False if it needs no report."""
        env = self._env
        placement, departure = (
            env.directory.placement_of(self._tenant),
            DEPARTURES.of(env.state).get(self._tenant),
        )
        if departure is None or departure.phase in ("copying", "closed") or departure == self._reported:
            return False
        if _has_ended(placement, departure.epoch):
            return False
        if placement.epoch == departure.epoch and departure.phase != "completed":
            return False
        with contextlib.suppress(Conflict):  # The directory has this report already.
            await env.commit_in(DEFAULT_PARTITION, [c.ReportMove(self._tenant, departure.epoch, departure)])
        self._reported = departure
        return True


_LEADER_CHANGED: Final[tuple[Failure, str]] = "interrupted", "the leader of the source has changed"


def tenants_with_work(env: MoveEnvironment) -> set[str]:
    """Return all tenants for which a driver may have work in this partition."""
    return {
        *env.state.tenant_homes.fenced,
        *(name for name, each in DEPARTURES.of(env.state).items() if each.phase in c.RUNNING_PHASES),
        *(name for name, each in env.directory.tenants.items() if each.source == env.partition),
        *env.state.tenant_homes.unconfirmed,
    }


def _has_ended(placement: TenantPlacement, epoch: int) -> bool:
    """Return whether the directory shows that the attempt with this epoch is over."""
    return placement.move_epoch > epoch or (placement.move_epoch == epoch and not placement.target)
