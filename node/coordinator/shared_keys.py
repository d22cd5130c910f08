"""Finds keys whose `scope` must be stated, because the default could share or separate state by accident."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence

from node.authorization.tenants import key_of, name_of
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.payload_validation import problems_max
from node.coordinator.state.resources.workflows import StoredWorkflow
from node.coordinator.state.state import State
from node.errors import Problem, RequestInvalid
from node.language.messages import Concurrency, ControlPlan
from node.schema.feature_levels import LEVEL_0_24
from node.values.key_collisions import (
    CONCURRENCY,
    SCOPE_MISSING,
    KeyPattern,
    KeyUse,
    collision_message,
    key_pattern,
    unscoped_keys_in,
)


class SharedKeys:
    """The concurrency keys that a tenant's workflows can share, in their labelled and newest versions."""

    def __init__(self, state: State, tenant: str, may_read: Callable[[str], bool]) -> None:
        self._tenant = tenant
        self._may_read = may_read
        self._users: dict[KeyPattern, set[str]] = {}
        for name, plan in _active_plans(state, tenant):
            for limit in _keyed_limits(plan):
                if (
                    limit.scope != "workflow"
                    and (pattern := key_pattern(limit.key or "", tenant)) is not None
                ):
                    self._users.setdefault(pattern, set()).add(name)

    def problems(self, keys: Sequence[KeyUse], own_ids: Collection[str]) -> list[Problem]:
        """Return a problem for each of these unscoped keys that a workflow outside `own_ids` can also have."""
        found = []
        for key in keys:
            pattern = key_pattern(key.name, self._tenant) if key.kind == CONCURRENCY else None
            if pattern is not None and (others := self._users.get(pattern, set()).difference(own_ids)):
                found.append(
                    Problem(key.path, collision_message(list(filter(self._may_read, others))), SCOPE_MISSING)
                )
        return found


def registration_key_problems(
    state: State, tenant: str, workflow_id: str, keys: Sequence[KeyUse], may_read: Callable[[str], bool]
) -> list[Problem]:
    """Return the problems that prevent a new version with these unscoped keys."""
    has_limits = any(key.kind == CONCURRENCY for key in keys)
    found = SharedKeys(state, tenant, may_read).problems(keys, [workflow_id]) if has_limits else []
    return found + list(_newly_separated(state, tenant, workflow_id, keys))


def check_new_version(
    state: State, tenant: str, workflow_id: str, compiled: CompiledDefinition, may_read: Callable[[str], bool]
) -> None:
    """Raise RequestInvalid if a key needs a `scope`. A definition that is already a version of the workflow passes."""
    plan, workflow = compiled.control, state.workflows.get(key_of(tenant, workflow_id))
    if "" not in plan.key_scopes.values() and not has_unscoped_limit(plan):
        return
    if workflow is None or not any(each.has_plan(compiled.plan) for each in workflow.versions):
        _refuse(
            registration_key_problems(
                state, tenant, workflow_id, unscoped_keys_in(compiled.payload), may_read
            )
        )


def has_unscoped_limit(plan: ControlPlan) -> bool:
    """Return whether a concurrency limit has a key and no `scope`."""
    return any(not limit.scope for limit in _keyed_limits(plan))


def check_inline_start(
    state: State, tenant: str, draft_of: str, compiled: CompiledDefinition, may_read: Callable[[str], bool]
) -> None:
    """Raise RequestInvalid if a key needs a `scope`. A definition that is a version of any workflow passes."""
    keys = unscoped_keys_in(compiled.payload)
    found = SharedKeys(state, tenant, may_read).problems(keys, [compiled.workflow_id, draft_of])
    versions = (each for _, workflow in _workflows(state, tenant) for each in workflow.versions)
    if found and not any(each.has_plan(compiled.plan) for each in versions):
        _refuse(found)


def _keyed_limits(plan: ControlPlan) -> list[Concurrency]:
    limits = [plan.concurrency, *(each.policy.concurrency for each in plan.segments if each.policy)]
    return [limit for limit in limits if limit and limit.key]


def _refuse(problems: list[Problem]) -> None:
    if problems:
        text = f"{problems[0].path}: {problems[0].message}"
        raise RequestInvalid(text, code="workflow_invalid", status=422, problems=problems[:problems_max])


def _newly_separated(
    state: State, tenant: str, workflow_id: str, keys: Sequence[KeyUse]
) -> Iterator[Problem]:
    """Yield the steps that would lose state which the live version shares, as it was stored below feature level 21."""
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    if workflow is None or state.level < LEVEL_0_24:
        return
    live = state.definitions[workflow.current.plan].plan
    if live.key_owner or live.language_version == 1:
        return
    for key in keys:
        if key.kind == "cache" and "cache" in live.step_types:
            yield Problem(
                key.path,
                "the live version shares its cache keys with all workflows, which is no longer the default. Add "
                '"scope": "tenant" to go on using those entries, or "scope": "workflow" for a new cache of its own',
                SCOPE_MISSING,
            )
        elif _has_shared_step(live, key) and any(
            name != workflow_id and _has_shared_step(plan, key) for name, plan in _active_plans(state, tenant)
        ):
            yield Problem(
                key.path,
                "the live version shares this limit with a step of the same ID in another workflow, which is no "
                'longer the default. Add "scope": "tenant" to go on sharing it, or "scope": "workflow" to separate it',
                SCOPE_MISSING,
            )


def _has_shared_step(plan: ControlPlan, key: KeyUse) -> bool:
    return plan.language_version > 1 and any(
        step == (key.name, key.kind) and plan.key_scopes.get(at, "tenant") == "tenant"
        for at, step in enumerate(zip(plan.step_ids, plan.step_types, strict=True))
    )


def _workflows(state: State, tenant: str) -> Iterator[tuple[str, StoredWorkflow]]:
    for row, workflow in state.workflows.items():
        owner, name = name_of(row)
        if owner == tenant:
            yield name, workflow


def _active_plans(state: State, tenant: str) -> Iterator[tuple[str, ControlPlan]]:
    for name, workflow in _workflows(state, tenant):
        for number in workflow.labelled_versions() | {workflow.versions[-1].version}:
            yield name, state.definitions[workflow[number].plan].plan
