"""What only the leader does for a migration: it finds the executions, and compiles."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from node.coordinator.definitions import Compiled
from node.coordinator.state.state import Definition, Execution
from node.errors import ThaiyyalError
from node.features.migrations.bridge import Bridge, Versions, bridge_of
from node.features.migrations.inputs import Given, given_for
from node.features.migrations.reasons import DoesNotFit
from node.features.migrations.state import Migration
from node.values.binding import Bind
from workflow.messages import ControlPlan

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_LOOK_SLICE: Final = 2000  # executions in one turn of the loop: under 1 ms


async def executions_of(leader: Coordinator, tenant: str, migration: Migration) -> list[tuple[int, str]]:
    """(number, id) of those that it is about, and that have not moved, oldest first."""
    ids = list(leader.state.executions if migration.executions is None else migration.executions)
    found: list[tuple[int, str]] = []
    for first in range(0, len(ids), _LOOK_SLICE):
        found += [
            (x.number, x.id)
            for x in map(leader.state.executions.get, ids[first : first + _LOOK_SLICE])
            if x is not None
            and is_of(x, tenant, migration.workflow_id)
            and x.number <= migration.up_to
            and x.workflow_version != migration.to_version
            and migration.from_version in (None, x.workflow_version)
        ]
        await asyncio.sleep(0)
    return sorted(found)


def is_of(x: Execution, tenant: str, workflow_id: str) -> bool:
    """Of a registered workflow; not sent along under its name."""
    return x.workflow_id == workflow_id and x.tenant == tenant and bool(x.workflow_version)


class _Way(NamedTuple):
    versions: Versions
    old: Bind | None
    new: Bind | None


class Ways:
    """To one plan, from each that executions have."""

    def __init__(self, leader: Coordinator, target: bytes) -> None:
        self._leader = leader
        self.target = target
        self._new = leader.state.definitions[target]
        self._known: dict[bytes, _Way | str] = {}

    async def prepared(self, id: str) -> tuple[Execution, Versions, Given] | None:
        """None: it has ended. Raises DoesNotFit."""
        while (x := self._leader.state.executions.get(id)) is not None:
            way = self._known.get(plan := x.plan)
            if isinstance(way, str):
                raise DoesNotFit("not_compiled", "", way)
            if way is not None:
                return x, way.versions, given_for(x, *way)
            self._known[plan] = await self._way_from(self._leader.state.definitions[plan])
        return None

    async def _way_from(self, definition: Definition) -> _Way | str:
        both = (definition, self._new)
        try:
            old, new = [
                await self._leader._definitions.compiled(each.payload, each.plan.hash) for each in both
            ]
        except ThaiyyalError as error:
            return error.message
        for compiled, stored in zip((old, new), both, strict=True):
            if _numbers(compiled.control) != _numbers(stored.plan):
                return "its step types are others than those of the node that registered it"
        bridge = await asyncio.to_thread(_bridge, old, new)
        return _Way(Versions(definition.program, self._new.program, bridge), old.bind, new.bind)


def _numbers(plan: ControlPlan) -> object:
    return plan.step_ids, [segment.steps for segment in plan.segments], plan.edges


def _bridge(old: Compiled, new: Compiled) -> Bridge:
    assert old.whole is not None, "the language's compiler gives it"
    assert new.whole is not None
    return bridge_of(old.whole(), new.whole())
