"""Finds the stored versions that still run, but whose definitions would be refused as new ones."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from msgspec import Struct

from node.authorization.tenants import name_of
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.security.value_guard import ValueGuard
from node.coordinator.shared_keys import SharedKeys
from node.errors import Problem, RequestInvalid, ThaiyyalError
from node.features.workflows.validation.patches import RemovablePatch, removable_patches
from node.schema.json_fields import Count, Doc, schema_name
from node.values.key_collisions import KeyUse, unscoped_keys_in

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_VERSIONS_MAX: Final = 100
_COMPILE_S_MAX: Final = 3.0


@schema_name("VersionProblem")
class VersionProblem(Struct, frozen=True):
    """A stored version and the first problem in its definition."""

    workflow_id: str
    version: int
    path: str
    message: str


@schema_name("VersionProblems")
class VersionProblems(Struct, frozen=True):
    """The stored versions that would be refused as new definitions."""

    versions: Annotated[list[VersionProblem], Doc("The first 100, sorted by workflow and version.")]
    total: Count
    unchecked: Annotated[
        Count, Doc("The versions that were not checked in time. Repeat the request for them.")
    ]
    removable_patches: Annotated[
        list[RemovablePatch],
        Doc("The first 100 patches of live versions whose old branch no execution needs."),
    ] = []


class _Summary(NamedTuple):
    """The parts of a compiled definition that the check needs."""

    mistake: Problem | None
    classes: Mapping[str, str]
    keys: tuple[KeyUse, ...]


class StoredVersionChecker:
    """Checks stored versions. It compiles each definition once, in the compiler's thread."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._leader = coordinator
        self._summaries: dict[bytes, _Summary] = {}  # by plan

    async def check(self, tenant: str) -> VersionProblems:
        """Check the caller's visible versions that are labelled, are the newest, or have live executions."""
        leader, deadline = self._leader, time.monotonic() + _COMPILE_S_MAX
        self._summaries = {
            plan: each for plan, each in self._summaries.items() if plan in leader.state.definitions
        }
        shared = SharedKeys(leader.state, tenant, leader.authorizer.may_read_workflow)
        found, unchecked = [], 0
        async for id, version, plan in scan_in_chunks(await self._versions_in_use(tenant)):
            if plan not in self._summaries and time.monotonic() > deadline:
                unchecked += 1
            elif summary := await self._summary(plan):
                problems = [*self._mistakes(tenant, summary), *shared.problems(summary.keys, [id])]
                found += [VersionProblem(id, version, each.path, each.message) for each in problems[:1]]
        return VersionProblems(
            found[:_VERSIONS_MAX], len(found), unchecked, await removable_patches(leader, tenant)
        )

    async def _versions_in_use(self, tenant: str) -> list[tuple[str, int, bytes]]:
        state, sees = self._leader.state, self._leader.authorizer.visibility_filter()
        running = {
            (x.workflow_id, x.workflow_version)
            async for x, _ in scan_in_chunks(
                state.executions.representatives(lambda group: group.tenant == tenant)
            )
            if x.tenant == tenant
        }
        found = []
        async for row, workflow in scan_in_chunks(state.workflows.items()):
            owner, id = name_of(row)
            if owner == tenant and (sees is None or sees(id)):
                used = workflow.labelled_versions() | {workflow.versions[-1].version}
                found += [
                    (id, each.version, each.plan)
                    for each in workflow.versions
                    if each.version in used or (id, each.version) in running
                ]
        return sorted(found)

    async def _summary(self, plan: bytes) -> _Summary | None:
        """Return None if the definition was deleted in the meantime."""
        stored = self._leader.state.definitions.get(plan)
        if plan not in self._summaries and stored is not None:
            try:
                compiled = await self._leader.definition_cache.compile_in_thread(stored.payload)
            except ThaiyyalError as error:
                self._summaries[plan] = _Summary(_first_problem(error), {}, ())
            else:
                keys = await asyncio.to_thread(unscoped_keys_in, stored.payload)
                mistake = next(iter(compiled.mistakes), None)
                self._summaries[plan] = _Summary(mistake, compiled.written.custom_classes, keys)
        return self._summaries.get(plan)

    def _mistakes(self, tenant: str, summary: _Summary) -> list[Problem]:
        if summary.mistake is not None:
            return [summary.mistake]
        state = self._leader.state
        try:
            if summary.classes:
                state.extensions.only(ValueGuard).check_classes_exist(state, tenant, summary.classes)
        except RequestInvalid as error:
            return [_first_problem(error)]
        return []


def _first_problem(error: ThaiyyalError) -> Problem:
    return (
        error.problems[0]
        if isinstance(error, RequestInvalid) and error.problems
        else Problem("", error.message)
    )
