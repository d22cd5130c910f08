"""Finds the callers of a registered workflow: steps of other workflows, and table rows such as schedules.

The registry uses this to learn which callers a new version would break, and which versions are still needed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from node.authorization.evaluator import PolicyResource
from node.authorization.tenants import key_of, name_of
from node.coordinator.definition_cache import DefinitionCache
from node.coordinator.engine import BrokenCaller, Compatibility
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.replica import Replica
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.sleep import SleepGroup
from node.coordinator.state.references import row_references
from node.coordinator.state.state import State, StoredDefinition
from node.errors import Problem, RequestInvalid
from node.language.versions.calls import (
    SubWorkflowCall,
    describe_breakage,
    find_sub_workflow_calls,
    input_changes,
    surely_fails,
)
from node.language.versions.fingerprint import parse_definition_json
from thaiyyal.api.workflows.names import LIVE

callers_named_max: Final = 100
"""Maximum number of broken callers that a response lists. The rest are only counted."""


class WorkflowCaller(NamedTuple):
    """One caller of a workflow. `who` is its display name, and `workflow_id` is its own workflow, or "" for a row."""

    who: str
    workflow_id: str
    call: SubWorkflowCall


class CallerFinder:
    """Searches the stored definitions and table rows for calls to a workflow."""

    def __init__(self, replica: Replica, authorizer: Authorizer, definition_cache: DefinitionCache) -> None:
        self._replica = replica
        self._authorizer = authorizer
        self._definition_cache = definition_cache

    async def assess_compatibility(
        self, tenant: str, workflow_id: str, label: str, *, before: bytes, after: bytes
    ) -> Compatibility:
        """Return how the callers of a label are affected if its definition changes from `before` to `after`."""
        changes = await self._definition_cache.offload(
            len(before) + len(after),
            lambda: input_changes(parse_definition_json(before), parse_definition_json(after)),
        )
        if not changes.required and not changes.gone:
            return Compatibility()
        broken = [
            BrokenCaller(each.who, each.workflow_id, each.call.step, why, surely_fails(each.call, changes))
            for each in await self.callers_of(tenant, workflow_id, label)
            if each.workflow_id != workflow_id and (why := describe_breakage(each.call, changes))
        ]
        return self.visible_compatibility(broken, changes.required, changes.gone)

    def visible_compatibility(
        self, broken: list[BrokenCaller], required: tuple[str, ...] = (), gone: tuple[str, ...] = ()
    ) -> Compatibility:
        """Build the compatibility report. Workflows that the user may not read are counted but not named."""
        visible = [
            each
            for each in broken
            if not each.workflow_id or self._authorizer.may_read(PolicyResource("Workflow", each.workflow_id))
        ]
        named = sorted(visible, key=lambda each: (not each.is_certain, each.caller, each.step))[
            :callers_named_max
        ]
        unnamed = sum(each.is_certain for each in broken) - sum(each.is_certain for each in named)
        return Compatibility(required, gone, tuple(named), unnamed)

    async def callers_of(self, tenant: str, workflow_id: str, label: str) -> list[WorkflowCaller]:
        """Return the rows and labelled versions that start the workflow by this label."""
        found = await self._all_callers(tenant, workflow_id)
        return [each for each in found if (each.call.pin or LIVE) == label]

    async def is_called(self, tenant: str, workflow_id: str) -> bool:
        """Return whether a step of any labelled version starts the workflow, by any label or version number."""
        return any(each.workflow_id for each in await self._all_callers(tenant, workflow_id))

    async def _all_callers(self, tenant: str, workflow_id: str) -> list[WorkflowCaller]:
        state = self._replica.state
        found = _row_callers(state, tenant, workflow_id)
        async for key, workflow in scan_in_chunks(state.workflows.items()):
            owner, id = name_of(key)
            if owner != tenant or state.workflows.get(key) is not workflow:
                continue
            started = [
                (number, state.definitions[workflow[number].plan]) for number in workflow.labelled_versions()
            ]
            for number, definition in started:
                found += [
                    WorkflowCaller(f"{id}@{number}", id, call)
                    for call in await self.calls_in(definition, workflow_id)
                ]
        return found

    async def versions_in_use(self, tenant: str, workflow_id: str) -> set[int]:
        """Return the versions that are running, or that a row, a version or a live execution starts by number."""
        state = self._replica.state
        calls = [each.call for each in _row_callers(state, tenant, workflow_id)]
        used, plans = set(), set()
        async for x, _ in scan_in_chunks(
            state.executions.representatives(lambda group: group.tenant == tenant)
        ):
            if x.tenant == tenant:
                plans.add(x.plan)
                if x.workflow_id == workflow_id and x.workflow_version:
                    used.add(x.workflow_version)
        async for key, workflow in scan_in_chunks(state.workflows.items()):
            if name_of(key)[0] == tenant:
                plans.update([version.plan for version in workflow.versions])
        async for plan in scan_in_chunks(plans):
            if (definition := state.definitions.get(plan)) is not None:
                calls += await self.calls_in(definition, workflow_id)
        return used | {call.pin for call in calls if isinstance(call.pin, int)}

    async def callers_by_number(
        self, removed: Mapping[str, Collection[int]]
    ) -> list[tuple[str, WorkflowCaller]]:
        """Return the rows, live executions and other versions that start a version in `removed`, with their tenants.

        `removed` maps workflow keys to version numbers.
        """
        state, tenants = self._replica.state, {name_of(key)[0] for key in removed}
        plans: dict[tuple[str, bytes], tuple[str, str]] = {}
        async for x, _ in scan_in_chunks(
            state.executions.representatives(lambda group: group.tenant in tenants)
        ):
            plans[x.tenant, x.plan] = f"execution {x.id}", x.workflow_id
        async for key, workflow in scan_in_chunks(state.workflows.items()):
            tenant, id = name_of(key)
            for each in workflow.versions:
                if each.version not in removed.get(key, ()):
                    plans[tenant, each.plan] = f"workflow {id}@{each.version}", id
        found = [(tenant, each) for tenant in sorted(tenants) for each in _row_callers(state, tenant, None)]
        async for (tenant, plan), (who, id) in scan_in_chunks(plans.items()):
            if tenant in tenants and (definition := state.definitions.get(plan)) is not None:
                found += [
                    (tenant, WorkflowCaller(who, id, call)) for call in await self.calls_in(definition, "")
                ]
        return [
            (tenant, each)
            for tenant, each in found
            if each.call.pin in removed.get(key_of(tenant, each.call.workflow_id), ())
        ]

    async def calls_in(self, definition: StoredDefinition, workflow_id: str) -> list[SubWorkflowCall]:
        """Return the definition's calls to the workflow, or all of its calls if `workflow_id` is ""."""
        payload = definition.payload
        has_calls = "sub_workflow" in definition.plan.step_types or definition.plan.on_failure
        if not has_calls or workflow_id.encode() not in payload:
            return []
        await asyncio.sleep(0)
        calls = await self._definition_cache.offload(
            len(payload), lambda: find_sub_workflow_calls(parse_definition_json(payload))
        )
        return [call for call in calls if workflow_id in ("", call.workflow_id)]


def check_no_broken_callers(found: Compatibility) -> None:
    """Raises RequestInvalid, with a problem for each caller that certainly breaks."""
    problems = [
        Problem(f"{each.caller}, step {each.step}" if each.step else each.caller, each.why)
        for each in found.callers
        if each.is_certain
    ]
    if count := len(problems) + found.hidden:
        inputs = [
            f"; {what}: {', '.join(names)[:500]}"
            for what, names in (("inputs now required", found.required), ("inputs removed", found.gone))
            if names
        ]
        text = f"this would break {count} caller{'s' * (count > 1)}{''.join(inputs)}"
        raise RequestInvalid(text, code="callers_break", status=409, problems=problems)


def belongs_to_workflow(x: Execution | SleepGroup, tenant: str, workflow_id: str) -> bool:
    """Return whether the execution belongs to the registered workflow, and not to an inline one of that name."""
    return x.workflow_id == workflow_id and x.tenant == tenant and bool(x.workflow_version)


def _row_callers(state: State, tenant: str, workflow_id: str | None) -> list[WorkflowCaller]:
    found = row_references(state, tenant, "workflow", workflow_id)
    return [WorkflowCaller(each.anonymous or each.title, "", each.call) for each in found if each.call]
