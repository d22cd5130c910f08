"""The replicated tables and commands of tenant moves, in the logs of the source, the target and `default`.

Every command names the epoch of its attempt, and is refused unless that attempt is in the expected phase. Delayed and
repeated commands therefore have no effect.
"""

from __future__ import annotations

from typing import ClassVar, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import DEFAULT_TENANT
from node.cluster.partitions.directory import DEFAULT_PARTITION, UNPLACED
from node.coordinator.run.handover import change_home
from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.moved_history import OLD_COPIES, OldCopy
from node.coordinator.state.cluster.tenant_homes import TenantHome
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.executions.execution import AttemptKey
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.features.partitions.directory.state import (
    PLACEMENTS,
    announce_change,
    placed_tenants_max,
    require_partition,
)
from node.features.partitions.moves.parts import IMPORTS, Import

attempts_max: Final = 5
"""Maximum attempts of one move. A new leader of the source starts another attempt."""
running_moves_max: Final = 16
"""Maximum moves that run at once in a cluster."""
error_chars_max: Final = 1_000

Failure = Literal["interrupted", "abandoned", "recovered"]
RUNNING_PHASES: Final = ("copying", "closed", "released", "delivered")
OPENED: Final = b"opened"
REFUSED: Final = b"refused"


class Departure(Struct, frozen=True, array_like=True):
    """The newest attempt to move a tenant away from this partition."""

    epoch: int
    target: str
    phase: Literal[
        "copying", "closed", "released", "delivered", "completed", "interrupted", "abandoned", "recovered"
    ] = "copying"
    """An attempt passes through the first five phases in order. Until it is `released`, it can fail instead."""
    error: str = ""
    copied_bytes: int = 0
    closed_at: float = 0.0
    pause_ms: int | None = None


class MoveRecord(Struct, frozen=True, array_like=True):
    """The running or last move of a tenant, in the partition `default`."""

    source: str
    target: str
    started_at: float
    attempt: int = 1
    ended_at: float = 0.0
    report: Departure | None = None  # the source's last report on the current attempt


DEPARTURES: Final = Table(
    "tenant_departures", "name TEXT, row BLOB", Rows[str, Departure], home="cluster", shared=False
)
MOVES: Final = Table(
    "tenant_moves", "name TEXT, row BLOB", Rows[str, MoveRecord], home="cluster", shared=False
)


class MoveCommand(Command, frozen=True):
    """A step of one attempt to move a tenant. It is audited as an event of the cluster, which stays in its log."""

    is_part_of_move = True
    action: ClassVar[str] = ""
    tenant: str
    epoch: int

    def audit_description(self) -> AuditDescription | None:
        return (
            AuditDescription(self.action, self.tenant, f"epoch {self.epoch}", True) if self.action else None
        )

    def outdated(self) -> Refusal:
        """Return the refusal for a command that is repeated or has been overtaken."""
        return Refusal("conflict", f"the move of the tenant {self.tenant} has already passed this step")


# ---- The source --------------------------------------------------------------------------------------------


class SourceCommand(MoveCommand, frozen=True):
    """A command that changes the phase of a `Departure`."""

    def departure(self, state: State, phase: str) -> Departure:
        """Return the row of this attempt. Raises `Refusal` unless it is in the given phase."""
        row = DEPARTURES.of(state).get(self.tenant)
        if row is None or (row.epoch, row.phase) != (self.epoch, phase):
            raise self.outdated()
        return row

    def store(self, t: Transition, row: Departure) -> None:
        """Store the row, and wake the driver."""
        if row.closed_at and row.pause_ms is None and row.phase != "closed":
            row = replace(row, pause_ms=round((t.now - row.closed_at) * 1000))
        DEPARTURES.of(t.state)[self.tenant] = row
        announce_change(t.state)


class StartDeparture(SourceCommand, frozen=True, tag=530):
    """Start an attempt. It succeeds once for each epoch, so only one leader ever sends data with that epoch."""

    target: str

    def apply(self, t: Transition) -> None:
        last = DEPARTURES.of(t.state).get(self.tenant)
        if last is not None and (last.epoch >= self.epoch or last.phase in RUNNING_PHASES):
            raise self.outdated()
        self.store(t, Departure(self.epoch, self.target))
        OLD_COPIES.of(t.state)[self.tenant, self.target] = OldCopy(self.epoch)


class CloseTenant(SourceCommand, frozen=True, tag=531):
    """Stop all changes to the tenant. `running` lists the attempts that may be at a worker."""

    action = "closeTenant"
    running: list[AttemptKey]

    def apply(self, t: Transition) -> None:
        row, home = self.departure(t.state, "copying"), t.state.tenant_homes.get(self.tenant)
        if home is not None and (not home.is_served or home.epoch >= self.epoch):
            raise Refusal("conflict", f"the source does not serve the tenant {self.tenant} in an older epoch")
        change_home(t, self.tenant, TenantHome(self.epoch, "closed", row.target), self.running)
        self.store(t, replace(row, phase="closed", closed_at=t.now))


class CancelDeparture(SourceCommand, frozen=True, tag=532):
    """End an attempt that has not closed the tenant. The target is not needed for this."""

    failure: Failure
    error: str

    def apply(self, t: Transition) -> None:
        row = self.departure(t.state, "copying")
        self.store(t, replace(row, phase=self.failure, error=self.error[:error_chars_max]))


class ResumeTenant(SourceCommand, frozen=True, tag=533):
    """Serve a closed tenant again, because the target has committed its refusal or an operator has given it up."""

    failure: Failure
    error: str

    def apply(self, t: Transition) -> None:
        row = self.departure(t.state, "closed")
        change_home(t, self.tenant, TenantHome(self.epoch, "open", row.target))
        self.store(t, replace(row, phase=self.failure, error=self.error[:error_chars_max]))

    def audit_description(self) -> AuditDescription:
        action = "recoverTenant" if self.failure == "recovered" else "resumeTenant"
        return AuditDescription(action, self.tenant, f"epoch {self.epoch}", True)


class ReleaseTenant(SourceCommand, frozen=True, tag=534):
    """Record that the target has opened the tenant. The source never resumes it after this."""

    action = "releaseTenant"
    copied_bytes: int

    def apply(self, t: Transition) -> None:
        row = self.departure(t.state, "closed")
        change_home(t, self.tenant, TenantHome(self.epoch, "released", row.target))
        self.store(t, replace(row, phase="released", copied_bytes=self.copied_bytes))


class RecordDelivery(SourceCommand, frozen=True, tag=535):
    """Record that the target has everything, including the outcomes of running attempts. The purge may start."""

    def apply(self, t: Transition) -> None:
        self.store(t, replace(self.departure(t.state, "released"), phase="delivered"))


class RecordPurge(SourceCommand, frozen=True, tag=536):
    """Record that the tenant's data has been deleted, at the source or at a target that has refused it."""

    action = "purgeTenant"

    def apply(self, t: Transition) -> None:
        home = t.state.tenant_homes.get(self.tenant)
        if home is None or home.epoch != self.epoch or home.is_purged:
            raise self.outdated()
        if home.phase != "refused":
            self.store(t, replace(self.departure(t.state, "delivered"), phase="completed"))
        change_home(t, self.tenant, replace(home, is_purged=True))


# ---- The target --------------------------------------------------------------------------------------------


class BeginImport(MoveCommand, frozen=True, tag=537):
    """Accept the data of an attempt. The result is `REFUSED` while an earlier copy of the tenant is still here."""

    source: str
    clock_offset_s: float

    def apply(self, t: Transition) -> bytes:
        home = t.state.tenant_homes.get(self.tenant)
        if home is not None and (home.epoch, home.phase) == (self.epoch, "incoming"):
            return b""
        if home is not None and home.epoch >= self.epoch:
            raise self.outdated()
        if home is not None and not home.is_purged:
            return REFUSED
        change_home(t, self.tenant, TenantHome(self.epoch, "incoming", self.source))
        IMPORTS.of(t.state)[self.tenant] = Import(self.epoch, self.clock_offset_s)
        announce_change(t.state)
        return b""


class OpenTenant(MoveCommand, frozen=True, tag=538):
    """Serve the tenant, if all `commands` of its import have been applied."""

    action = "openTenant"
    commands: int
    running: list[AttemptKey]

    def apply(self, t: Transition) -> None:
        row = IMPORTS.of(t.state).get(self.tenant)
        if row is None or (row.epoch, row.applied) != (self.epoch, self.commands):
            raise self.outdated()
        home = replace(t.state.tenant_homes[self.tenant], phase="open", is_unconfirmed=True)
        change_home(t, self.tenant, home, self.running)
        OLD_COPIES.of(t.state)[self.tenant, home.other] = OldCopy(self.epoch)
        del IMPORTS.of(t.state)[self.tenant]


class ConfirmArrival(MoveCommand, frozen=True, tag=544):
    """Record that the source has released the tenant, so that its tasks may run here."""

    def apply(self, t: Transition) -> None:
        home = t.state.tenant_homes.get(self.tenant)
        if home is not None and home.is_unconfirmed and home.epoch == self.epoch:
            change_home(t, self.tenant, replace(home, is_unconfirmed=False))


class RefuseTenant(MoveCommand, frozen=True, tag=539):
    """Make sure that an attempt never opens the tenant. The result is `OPENED` if it is too late, or `REFUSED`."""

    def apply(self, t: Transition) -> bytes:
        home = t.state.tenant_homes.get(self.tenant)
        if home is not None and (home.epoch, home.phase) == (self.epoch, "incoming"):
            change_home(t, self.tenant, replace(home, phase="refused"))
            del IMPORTS.of(t.state)[self.tenant]
            announce_change(t.state)
        return OPENED if home is not None and home.arrived_in == self.epoch else REFUSED


class DiscardTenant(MoveCommand, frozen=True, tag=540):
    """Stop serving a tenant that an operator has recovered at the source while this partition was lost."""

    action = "discardTenant"

    def apply(self, t: Transition) -> None:
        home = t.state.tenant_homes.get(self.tenant)
        if home is None or not home.is_unconfirmed or home.epoch != self.epoch:
            raise self.outdated()
        change_home(t, self.tenant, replace(home, phase="refused", is_unconfirmed=False))


# ---- The partition `default` -------------------------------------------------------------------------------


class RequestMove(Command, frozen=True, tag=541):
    """Record the intent to move a tenant. It has no effect if the tenant is in the target or on its way there."""

    is_part_of_move = True
    tenant: str
    target: str

    def apply(self, t: Transition) -> None:
        placements = PLACEMENTS.of(t.state)
        now = placements.get(self.tenant, UNPLACED)
        if (now.target or now.partition) == self.target and not now.is_abandoning:
            return
        if now.target:
            raise Refusal(
                "conflict", f"the tenant {self.tenant} is still moving to {now.target}; wait for it"
            )
        if self.tenant == DEFAULT_TENANT:
            raise Refusal("conflict", "the tenant `default` always lives in the partition `default`")
        if self.target != DEFAULT_PARTITION:
            require_partition(t.state, self.target)
        if self.tenant not in placements and len(placements) >= placed_tenants_max:
            text = f"{len(placements)} tenants have been moved to other partitions"
            raise Refusal("overloaded", text, limit="placed_tenants_max")
        if sum(bool(each.target) for each in placements.values()) >= running_moves_max:
            text = f"{running_moves_max} tenants are moving; wait until one of them has arrived"
            raise Refusal("overloaded", text, limit="running_moves_max")
        epoch = max(now.epoch, now.move_epoch) + 1
        placements[self.tenant] = replace(now, source=now.partition, target=self.target, move_epoch=epoch)
        MOVES.of(t.state)[self.tenant] = MoveRecord(now.partition, self.target, t.now)
        announce_change(t.state)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("moveTenant", self.tenant, self.target, True)


class AbandonMove(Command, frozen=True, tag=542):
    """Ask the source to give up a move. The source ignores this once it has closed the tenant."""

    is_part_of_move = True
    tenant: str

    def apply(self, t: Transition) -> None:
        now = PLACEMENTS.of(t.state).get(self.tenant, UNPLACED)
        if not now.target:
            raise Refusal("conflict", f"the tenant {self.tenant} is not moving")
        if now.partition == now.target:
            text = f"the tenant {self.tenant} has already arrived in {now.target}; move it back instead"
            raise Refusal("conflict", text)
        PLACEMENTS.of(t.state)[self.tenant] = replace(now, is_abandoning=True)
        announce_change(t.state)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("abandonMove", self.tenant, "", True)


class ReportMove(MoveCommand, frozen=True, tag=543):
    """Make the directory follow the source's log: route to the target, start another attempt, or end the move."""

    report: Departure

    def apply(self, t: Transition) -> None:
        now, report = PLACEMENTS.of(t.state).get(self.tenant, UNPLACED), self.report
        is_current = (now.target, now.move_epoch) == (report.target, self.epoch)
        if not is_current or (now.epoch == self.epoch and report.phase != "completed"):
            raise self.outdated()
        record = replace(MOVES.of(t.state)[self.tenant], report=report)
        if report.phase in ("released", "delivered", "completed"):
            now = replace(now, partition=now.target, epoch=self.epoch, is_abandoning=False)
        if report.phase == "interrupted" and record.attempt < attempts_max and not now.is_abandoning:
            now = replace(now, move_epoch=self.epoch + 1)
            record = replace(record, attempt=record.attempt + 1, report=None)
        elif report.phase not in RUNNING_PHASES:
            now = replace(now, source="", target="", is_abandoning=False)
            record = replace(record, ended_at=t.now)
        PLACEMENTS.of(t.state)[self.tenant], MOVES.of(t.state)[self.tenant] = now, record
        announce_change(t.state)

    def audit_description(self) -> AuditDescription:
        about = f"epoch {self.epoch} to {self.report.target}: {self.report.phase}"
        return AuditDescription("recordMove", self.tenant, about, True)
