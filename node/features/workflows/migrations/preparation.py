"""The leader-only part of a migration: finding the executions, and compiling both versions."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.chunked_scan import scan_in_chunks, scan_lazily
from node.coordinator.leader.versions.callers import belongs_to_workflow
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.sleep import SleepGroup
from node.coordinator.state.state import StoredDefinition
from node.errors import ThaiyyalError
from node.features.workflows.migrations.compatibility import check_continues
from node.features.workflows.migrations.function_replay import (
    CallTargets,
    ReplayedCalls,
    call_targets,
    replay_calls,
)
from node.features.workflows.migrations.inputs import MigratedInputs, migrate_inputs, with_defaults
from node.features.workflows.migrations.reasons import CannotMigrate
from node.features.workflows.migrations.state import Migration
from node.features.workflows.migrations.version_diff import MigrationDiff, VersionPair, diff_plans
from node.language.messages import ControlPlan
from node.values.input_binding import InputBinder

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


async def pending_executions(
    leader: Coordinator, tenant: str, migration: Migration, *, beyond: int = 0
) -> AsyncIterator[Execution]:
    """Yield the migration's executions that have not moved yet, oldest first, starting after the number `beyond`."""
    live, listed = leader.state.executions, set(migration.executions or ())
    if migration.executions is None:
        found = live.select(partial(_is_pending, tenant, migration), beyond=beyond)
    else:
        found = live.select(lambda group: False, awake=filter(None, map(live.get, listed)), beyond=beyond)
    async for x in scan_lazily(found):
        if x.number > migration.up_to:
            return
        if _is_pending(tenant, migration, x) and (migration.executions is None or x.id in listed):
            yield x


async def count_pending(leader: Coordinator, tenant: str, migration: Migration) -> int:
    """Return the number of executions that a new migration would move."""
    if migration.executions is not None:
        return sum([1 async for _ in pending_executions(leader, tenant, migration)])
    live = leader.state.executions.representatives(partial(_is_pending, tenant, migration))
    return sum(
        [
            count
            async for x, count in scan_in_chunks(live)
            if x.number <= migration.up_to and _is_pending(tenant, migration, x)
        ]
    )


def _is_pending(tenant: str, migration: Migration, x: Execution | SleepGroup) -> bool:
    return (
        belongs_to_workflow(x, tenant, migration.workflow_id)
        and x.workflow_version != migration.to_version
        and migration.from_version in (None, x.workflow_version)
    )


class _CompiledPair(NamedTuple):
    versions: VersionPair
    old: InputBinder | None
    new: InputBinder | None
    targets: list[CallTargets]  # of both versions


class PreparedExecution(NamedTuple):
    """An execution with everything that the leader computes for its move."""

    x: Execution
    versions: VersionPair
    inputs: MigratedInputs
    replayed: ReplayedCalls | None = None


class MigrationPreparer:
    """Prepares executions for one target plan, and caches the comparison with each source plan."""

    def __init__(self, leader: Coordinator, target: bytes) -> None:
        self._leader = leader
        self.target = target
        self._new = leader.state.definitions[target]
        self._known: dict[bytes, _CompiledPair | str] = {}

    async def prepare(self, id: str) -> PreparedExecution | None:
        """Return the prepared execution, or None if it has ended. Raises `CannotMigrate`."""
        while (x := self._leader.state.executions.get(id)) is not None:
            pair = self._known.get(plan := x.plan)
            if isinstance(pair, str):
                raise CannotMigrate("not_compiled", "", pair)
            if pair is None:
                self._known[plan] = await self._compile_pair(self._leader.state.definitions[plan])
                continue
            if x.calls is not None or pair.versions.new.program.function_segment >= 0:
                check_continues(x, pair.versions)
            inputs = migrate_inputs(x, pair.versions, pair.old, pair.new)
            if x.calls is None:
                return PreparedExecution(x, pair.versions, inputs)
            number, moved = x.number, replace(x, context=with_defaults(x.context, inputs.defaults))
            replayed = await replay_calls(self._leader, moved, self._new.payload, *pair.targets)
            x = self._leader.state.executions.get(id)
            if x is not None and (x.plan, x.number) == (plan, number):
                return PreparedExecution(x, pair.versions, inputs, replayed)
        return None

    async def _compile_pair(self, definition: StoredDefinition) -> _CompiledPair | str:
        both = (definition, self._new)
        try:
            old, new = [
                await self._leader.definition_cache.compiled(each.payload, each.plan.hash) for each in both
            ]
        except ThaiyyalError as error:
            return error.message
        for compiled, stored in zip((old, new), both, strict=True):
            if _numbering(compiled.control) != _numbering(stored.plan):
                return "its step types differ from those of the node that registered it"
        diff, targets = await asyncio.to_thread(_diff, old, new)
        return _CompiledPair(
            VersionPair(definition.program, self._new.program, diff), old.bind, new.bind, targets
        )


def _numbering(plan: ControlPlan) -> object:
    return plan.step_ids, [segment.steps for segment in plan.segments], plan.edges


def _diff(old: CompiledDefinition, new: CompiledDefinition) -> tuple[MigrationDiff, list[CallTargets]]:
    assert old.full_plan is not None, "the language's compiler gives it"
    assert new.full_plan is not None
    plans = old.full_plan(), new.full_plan()
    return diff_plans(*plans), [call_targets(plan) for plan in plans if plan.code_step is not None]
