"""The interface between the protocol of a move and the *parts* that copy a tenant's data.

Each part copies one kind of data, such as rows or history. It runs on the source's leader, and writes to the target
with subclasses of `ImportCommand`:

    class ImportNotes(ImportCommand, frozen=True, tag=559):
        notes: list[Note]

        def write(self, at: ApplyContext) -> None: ...

    await move.send(ImportNotes(move.ticket, notes))
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Protocol

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table

if TYPE_CHECKING:
    from node.cluster.background import NodeContext
    from node.coordinator.coordinator import Coordinator


class Import(Struct, frozen=True, array_like=True):
    """The progress of an incoming tenant at the target. The row exists only until the target opens or refuses it."""

    epoch: int
    clock_offset_s: float  # add this to a cluster time of the source to get the target's
    applied: int = 0  # the sequence number of the last command
    result: bytes = b""  # of the last command, for its duplicates


IMPORTS: Final = Table(
    "tenant_imports", "name TEXT, row BLOB", Rows[str, Import], home="cluster", shared=False
)


class ImportTicket(Struct, frozen=True, array_like=True):
    """Identifies the attempt of a move that a command belongs to, and the command's position in it."""

    tenant: str
    epoch: int
    sequence: int = 0  # set by `Move.send`


class ImportCommand(InternalCommand, frozen=True):
    """A command that writes data of an incoming tenant at the target.

    `write` runs exactly once for each command, in the order of sending, and only while the tenant is incoming with the
    ticket's epoch. Subclasses need no protection against duplicates.
    """

    is_part_of_move = True
    ticket: ImportTicket

    @property
    def can_wait(self) -> bool:
        """Whether the command has no result, and may be sent together with later ones. That saves round trips."""
        return False

    def write(self, at: Any) -> bytes | None:
        """Store the data, and optionally return a small result. A `Refusal` abandons the move, with its message."""
        raise NotImplementedError

    def clock_offset_s(self, at: ApplyContext) -> float:
        """Return the number to add to a cluster time of the source. It is constant during one attempt."""
        return IMPORTS.of(at.state)[self.ticket.tenant].clock_offset_s

    def apply(self, at: ApplyContext) -> bytes:
        imports, ticket = IMPORTS.of(at.state), self.ticket
        row = imports.get(ticket.tenant)
        if row is None or row.epoch != ticket.epoch:
            raise Refusal("conflict", f"this partition no longer receives the tenant {ticket.tenant}")
        if ticket.sequence <= row.applied:
            return row.result
        if ticket.sequence != row.applied + 1:
            raise Refusal("conflict", f"a part of the data of tenant {ticket.tenant} has not arrived")
        result = self.write(at) or b""
        imports[ticket.tenant] = replace(row, applied=ticket.sequence, result=result)
        return result


class PurgeCommand(InternalCommand, frozen=True):
    """A command that deletes data of a tenant that this partition has released or refused."""

    is_part_of_move = True
    tenant: str
    epoch: int

    def is_due(self, state: State) -> bool:
        """Return whether the tenant still awaits its purge with this epoch. Otherwise the command must do nothing."""
        home = state.tenant_homes.get(self.tenant)
        if home is None or home.is_purged:
            return False
        return home.epoch == self.epoch and home.phase in ("released", "refused")


class ImportSender(Protocol):
    """Commits commands in the target's log."""

    async def __call__(self, *commands: ImportCommand) -> bytes:
        """Commit the commands in order, and return the result of the last one, unless it `can_wait`.

        The call retries while the target changes its leader. If it raises, the attempt is over, so let the error
        propagate.
        """
        ...


@dataclass(frozen=True, slots=True)
class Move:
    """One attempt to move a tenant, as its parts see it on the source's leader."""

    tenant: str
    epoch: int
    target: str  # the partition's name
    clock_offset_s: float
    node: NodeContext  # of the source
    leader: Coordinator  # of the source
    send: ImportSender
    _singletons: dict[object, Any] = field(default_factory=dict, init=False, compare=False)

    def singleton[T](self, kind: Callable[[Move], T]) -> T:
        """Return this attempt's only instance of a class that several parts use."""
        if kind not in self._singletons:
            self._singletons[kind] = kind(self)
        found: T = self._singletons[kind]
        return found

    @property
    def ticket(self) -> ImportTicket:
        """The first argument of each `ImportCommand`."""
        return ImportTicket(self.tenant, self.epoch)


class MovePart:
    """Copies one kind of a tenant's data. An instance lives for one attempt, within one term of the source's leader.

    The driver calls the parts one after another, always in the same order. Any exception abandons the attempt.
    """

    def __init__(self, move: Move) -> None:
        self.move = move

    async def copy(self) -> int:
        """Send everything that has not been sent or has changed since, while the tenant works.

        Return the number of items (such as rows or executions) that have changed meanwhile. The driver repeats the
        call until that number is small or stops shrinking.
        """
        raise NotImplementedError

    async def finish(self) -> None:
        """Send the remainder. The source has applied `Close`, and the tenant is paused until this returns."""
        raise NotImplementedError

    def close(self) -> None:
        """Stop tracking changes, and release resources. This is always called, also after an error."""

    @classmethod
    async def complete(
        cls, node: NodeContext, leader: Coordinator, tenant: str, epoch: int, target: str
    ) -> None:
        """Send data that the tenant does not need in order to work, while the target already serves it.

        It runs on the source's leader after the last running attempt has ended, and before any purge. It starts again
        after an error or a change of leader.
        """

    @classmethod
    async def purge(cls, node: NodeContext, leader: Coordinator, tenant: str, epoch: int) -> None:
        """Delete the tenant's data from this leader's partition, in bounded steps.

        It runs at the source after the release, and at the target after a refusal. It starts again after an error or a
        change of leader. Its commands are subclasses of `PurgeCommand`.
        """
        raise NotImplementedError
