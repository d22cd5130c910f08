"""Moves that each break one rule on purpose. The simulation must detect every one of them.

The numbers are those of the rules in docs/internals/adr/0066-tenant-moves.md.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, NamedTuple
from unittest import mock

from msgspec.structs import replace

from node.authorization.caller import NO_EPOCH, Caller
from node.coordinator.run.handover import change_home
from node.coordinator.state.cluster.tenant_homes import TenantHomes
from node.errors import OutcomeUnknown
from node.features.partitions.moves import driver
from node.features.partitions.moves.driver import MoveAttempt, MoveDriver
from node.features.partitions.moves.parts import IMPORTS, ImportCommand
from node.features.partitions.moves.state import Departure, OpenTenant
from node.features.partitions.tenant_state import part
from node.features.partitions.tenant_state.part import RowsPart
from tests.sim.partitions.partition import Leader
from tests.sim.partitions.world import simulate


class Mutant(NamedTuple):
    """A deliberate bug: an attribute, and a function that takes its value and returns the replacement."""

    name: str
    check: str  # the name of a check in checks.py that must fail
    owner: Any
    attribute: str
    mutate: Callable[[Any], Any]

    def at_work(self) -> AbstractContextManager[Any]:
        """Apply the bug for the duration of a block."""
        return mock.patch.object(self.owner, self.attribute, self.mutate(getattr(self.owner, self.attribute)))


def _returning(value: Any) -> Callable[[Any], Any]:
    async def constant(*arguments: Any) -> Any:
        return value

    return lambda real: constant


def _opens_again(real: Any) -> Any:
    def apply(self: OpenTenant, t: Any) -> None:
        home = t.state.tenant_homes.get(self.tenant)
        if home is not None and home.arrived_in == self.epoch:
            change_home(t, self.tenant, replace(home, phase="open"))
        else:
            real(self, t)

    return apply


def _resumes_after_timeout(real: Any) -> Any:
    async def has_opened(self: MoveDriver, departure: Departure) -> bool:
        try:
            return bool(await real(self, departure))
        except OutcomeUnknown:
            return False

    return has_opened


def _imports_any_epoch(real: Any) -> Any:
    def apply(self: ImportCommand, at: Any) -> Any:
        row = IMPORTS.of(at.state).get(self.ticket.tenant)
        return real(replace(self, ticket=replace(self.ticket, epoch=row.epoch)) if row else self, at)

    return apply


def _admits_any_epoch(real: Any) -> Any:
    def check_caller(self: TenantHomes, caller: Caller | None) -> None:
        real(self, caller and replace(caller, epoch=NO_EPOCH))

    return check_caller


def _only_live_keys(real: Any) -> Any:
    def read(self: RowsPart, keys: list[Any]) -> Any:
        state = self.move.leader.state
        ended = {
            ("dedupe", key) for key, row in state.dedupe.items() if row.execution_id not in state.executions
        }
        batch = real(self, [key for key in keys if key not in ended])
        batch.count = len(keys)
        return batch

    return read


def _lower_bound(real: Any) -> Any:
    async def measure(self: MoveAttempt) -> float:
        return (await self._offset_bounds())[0]

    return measure


MUTANTS = [
    Mutant("1: the rest is not sent after Close", "repeated", MoveAttempt, "_finish", _returning(None)),
    Mutant("1: Open counts twice", "two homes", OpenTenant, "apply", _opens_again),
    Mutant(
        "2: the source resumes after a timeout",
        "two homes",
        MoveDriver,
        "_has_opened",
        _resumes_after_timeout,
    ),
    Mutant(
        "2: the source deletes its rows before Open", "lost work", MoveDriver, "_has_opened", _returning(True)
    ),
    Mutant("3: data of an older epoch is accepted", "repeated", ImportCommand, "apply", _imports_any_epoch),
    Mutant(
        "3: a request of an older epoch is accepted",
        "outdated request",
        TenantHomes,
        "check_caller",
        _admits_any_epoch,
    ),
    Mutant(
        "4: the keys of finished executions stay behind", "repeated start", RowsPart, "_read", _only_live_keys
    ),
    Mutant(
        "5: the target hands out running attempts",
        "repeated write",
        driver,
        "handed_keys",
        lambda real: lambda *_: [],
    ),
    Mutant(
        "6: timers are not converted",
        "early timer",
        part,
        "Conversion",
        lambda real: lambda _, number: real(0.0, number),
    ),
    Mutant(
        "6: the conversion ignores the network's delay",
        "early timer",
        MoveAttempt,
        "_measure_offset",
        _lower_bound,
    ),
    Mutant(
        "recovery: the target works before the release",
        "repeated write",
        Leader,
        "is_held",
        lambda real: lambda self: self._is_paused,
    ),
]


def first_fault(mutant: Mutant, seeds: range) -> str:
    """Return the first failure of the check that the bug should break, or "" if there is none."""
    with mutant.at_work(), mock.patch.object(driver.log, "disabled", True):
        for seed in seeds:
            try:
                simulate(seed)
            except AssertionError as error:
                if str(error).startswith(mutant.check):
                    return f"seed {seed}: {error}"
    return ""
