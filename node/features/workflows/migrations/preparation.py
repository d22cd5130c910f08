"""The leader-only part of a migration: finding the executions, and compiling both versions."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.leader.chunked_scan import scan_in_chunks, scan_lazily
from node.coordinator.leader.versions.callers import belongs_to_workflow
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.saga import RESTARTED
from node.coordinator.state.executions.sleep import SleepGroup
from node.coordinator.state.state import State, StoredDefinition
from node.errors import RequestInvalid, ThaiyyalError
from node.features.workflows.migrations.compatibility import MigrationFit, check_continues
from node.features.workflows.migrations.function_replay import (
    CallTargets,
    ReplayedCalls,
    call_targets,
    nothing_replayed,
    replay_calls,
)
from node.features.workflows.migrations.inputs import (
    MigratedInputs,
    check_not_renamed,
    migrate_inputs,
    with_defaults,
)
from node.features.workflows.migrations.reasons import CannotMigrate
from node.features.workflows.migrations.state import Migration
from node.features.workflows.migrations.version_diff import MigrationDiff, VersionPair, diff_plans
from node.language.messages import ControlPlan

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_INHERITED: Final = (
    *("id", "number", "plan", "workflow_id", "workflow_version", "tenant"),
    *("context", "priority", "tags", "keys", "key_rows", "signals"),
)
"""The fields that the forecast of a successor takes from the running execution."""


async def pending_executions(
    leader: Coordinator, tenant: str, migration: Migration, *, beyond: int = 0
) -> AsyncIterator[Execution]:
    """Yield the migration's executions that have not moved yet, oldest first, starting after the number `beyond`."""
    live, listed = leader.state.executions, set(migration.executions or ())
    is_pending = partial(_is_pending, leader.state, tenant, migration)
    if migration.executions is None:
        found = live.select(is_pending, beyond=beyond)
    else:
        found = live.select(lambda group: False, awake=filter(None, map(live.get, listed)), beyond=beyond)
    async for x in scan_lazily(found):
        if x.number > migration.up_to:
            return
        if is_pending(x) and (migration.executions is None or x.id in listed):
            yield x


async def count_pending(leader: Coordinator, tenant: str, migration: Migration) -> int:
    """Return the number of executions that a new migration would move."""
    if migration.executions is not None:
        return sum([1 async for _ in pending_executions(leader, tenant, migration)])
    is_pending = partial(_is_pending, leader.state, tenant, migration)
    live = leader.state.executions.representatives(is_pending)
    return sum(
        [count async for x, count in scan_in_chunks(live) if x.number <= migration.up_to and is_pending(x)]
    )


def _is_pending(state: State, tenant: str, migration: Migration, x: Execution | SleepGroup) -> bool:
    if migration.paused and (isinstance(x, SleepGroup) or state.deadletters.function_fault(x.id) is None):
        return False  # A paused execution never sleeps.
    return belongs_to_workflow(x, tenant, migration.workflow_id) and migration.selects(x.workflow_version)


class _CompiledPair(NamedTuple):
    versions: VersionPair
    old: CompiledDefinition
    new: CompiledDefinition
    targets: list[CallTargets]  # of both versions
    inputs: list[frozenset[str]]  # the names that both versions declare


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

    async def prepare_for(self, migration: Migration, id: str) -> PreparedExecution | None:
        """Prepare an execution in the way that a migration needs. Raises `CannotMigrate`."""
        x = self._leader.state.executions.awake.get(id)
        if migration.paused and x is not None and x.workflow_version == migration.to_version:
            raise CannotMigrate("same_version")
        return await (self._forecast_restart(id) if migration.restart_to else self.prepare(id))

    async def prepare(self, id: str) -> PreparedExecution | None:
        """Return the prepared execution, or None if it has ended. Raises `CannotMigrate`."""
        while (x := self._leader.state.executions.get(id)) is not None:
            if (pair := await self._cached_pair(plan := x.plan)) is None:
                continue
            if x.calls is not None or pair.versions.new.program.function_segment >= 0:
                check_continues(x, pair.versions)
            inputs = migrate_inputs(x, pair.versions, pair.old.bind, pair.new.bind)
            if x.calls is None:
                return PreparedExecution(x, pair.versions, inputs)
            check_not_renamed(x, inputs, *pair.inputs)  # The replay computes the state from the inputs again.
            number, moved = x.number, replace(x, context=with_defaults(x.context, inputs.defaults))
            replayed = await replay_calls(self._leader, moved, self._new.payload, *pair.targets)
            x = self._leader.state.executions.get(id)
            if x is not None and (x.plan, x.number) == (plan, number):
                return PreparedExecution(x, pair.versions, inputs, replayed)
        return None

    async def prepare_successor(self, x: Execution) -> PreparedExecution:
        """Prepare an execution that has not run a step, and check it like a start. Raises `CannotMigrate`."""
        x = replace(x)  # Another migration may move the original meanwhile.
        while (pair := await self._cached_pair(x.plan)) is None:
            pass
        check_continues(x, pair.versions)
        inputs, (old, new) = migrate_inputs(x, pair.versions, pair.old.bind, pair.new.bind), pair.inputs
        check_not_renamed(x, inputs, old, new)
        checks, moved = self._leader.type_checks, replace(x, plan=self.target)
        try:
            await checks.check_inputs(x.tenant, pair.new, with_defaults(x.context, inputs.defaults), None)
        except RequestInvalid as error:  # Its message and the rest of its path can quote data.
            names = new.intersection(re.split(r"[.\[]", error.problems[0].path)[1:2])
            raise CannotMigrate(
                "inputs", "", f"its declared type refuses {min(names, default='them')}"
            ) from None
        for name, payload in [(name, each) for name, queue in (x.signals or {}).items() for each in queue]:
            try:
                await checks.check_signal(moved, name, payload)
            except RequestInvalid:
                raise CannotMigrate("signal_invalid", "", name) from None
        return PreparedExecution(x, pair.versions, inputs, nothing_replayed(x))

    async def _forecast_restart(self, id: str) -> PreparedExecution | None:
        """Prepare the successor that an execution would have if it restarted now, with its current inputs."""
        state = self._leader.state
        if (x := state.executions.get(id)) is None:
            return None
        program = state.definitions[x.plan].program
        if not program.restarts:
            raise CannotMigrate("no_restart")
        if x.ending or (x.saga is not None and x.saga.outcome not in ("", RESTARTED)):
            raise CannotMigrate("ending")
        size = program.scope_size[0]
        successor = Execution(
            *(0, (), bytearray(size), size, {}, {}, {}, None),
            **{name: getattr(x, name) for name in _INHERITED},
            created_at=state.now,
            journal=[],
        )
        found = await self.prepare_successor(successor)
        MigrationFit(state, successor, found.versions, resend_unknown=False)
        return found

    async def _cached_pair(self, plan: bytes) -> _CompiledPair | None:
        """Return the comparison with a plan if it is cached. Otherwise compute it, and return None."""
        pair = self._known.get(plan)
        if isinstance(pair, str):
            raise CannotMigrate("not_compiled", "", pair)
        if pair is None:
            self._known[plan] = await self._compile_pair(self._leader.state.definitions[plan])
        return pair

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
        diff, targets, inputs = await asyncio.to_thread(_diff, old, new)
        return _CompiledPair(
            VersionPair(definition.program, self._new.program, diff), old, new, targets, inputs
        )


def _numbering(plan: ControlPlan) -> object:
    return plan.step_ids, [segment.steps for segment in plan.segments], plan.edges


def _diff(
    old: CompiledDefinition, new: CompiledDefinition
) -> tuple[MigrationDiff, list[CallTargets], list[frozenset[str]]]:
    assert old.full_plan is not None, "the language's compiler gives it"
    assert new.full_plan is not None
    plans = old.full_plan(), new.full_plan()
    targets = [call_targets(plan) for plan in plans if plan.code_step is not None]
    return diff_plans(*plans), targets, [frozenset(plan.definition.inputs) for plan in plans]
