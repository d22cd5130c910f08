"""Finds the dependents of a resource, and refuses to delete a resource that has any.

Tables report their own references (state/references.py). This module adds those of workflows, executions and
connections, which belong to the core.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Annotated, Final

from msgspec import Struct

from node.authorization.evaluator import TENANT
from node.authorization.permissions import Permission
from node.authorization.tenants import key_of, name_of
from node.coordinator.definition_cache import DefinitionCache
from node.coordinator.engine import INLINE_SUFFIX
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.command_log import CommandLog
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.leader.versions.callers import CallerFinder, belongs_to_workflow
from node.coordinator.replica import Replica
from node.coordinator.state.references import Reference, row_references
from node.coordinator.state.resources.connections import connection_in, types_in
from node.errors import Conflict
from node.language.v2.expressions.templates import StepData
from node.schema.json_fields import Count, Doc

dependents_listed_max: Final = 1000
"""The maximum number of dependents in a response. The rest are only counted."""
_NAMED_MAX: Final = 10  # in an error message
_USED_BY_DEFINITIONS: Final = ("workflow", "secret", "connection")


class Dependent(Struct, frozen=True, array_like=True):
    """A resource or an unfinished execution that uses another resource."""

    kind: Annotated[str, Doc("For example `workflow`, `schedule`, `webhook`, `connection` or `execution`.")]
    name: str


class Dependents(Struct, frozen=True, array_like=True):
    """The dependents of a resource."""

    items: list[Dependent]
    others: Annotated[Count, Doc("The number of dependents that you may not see, or that exceed the limit.")]
    can_force: Annotated[bool, Doc("False if a dependent cannot exist without the resource.")]

    def describe(self) -> str:
        """Return the first names, and the number of the others."""
        names = [f"{each.kind} {each.name}".rstrip() for each in self.items[:_NAMED_MAX]]
        if not names:
            return f"{self.others} that you may not see"
        more = self.others + len(self.items) - len(names)
        return ", ".join(names) + (f" and {more} more" if more else "")


class DependentFinder:
    """Searches a tenant's tables, workflows and live executions for references to a resource."""

    def __init__(
        self,
        replica: Replica,
        commands: CommandLog,
        authorizer: Authorizer,
        definition_cache: DefinitionCache,
        callers: CallerFinder,
    ) -> None:
        self._replica = replica
        self._commands = commands
        self._authorizer = authorizer
        self._definition_cache = definition_cache
        self._callers = callers

    async def check_unused(
        self, tenant: str, kind: str, name: str, *, force: bool = False, advice: str = "", noun: str = ""
    ) -> None:
        """Raise `Conflict` if the resource has dependents. With `force`, only those that require it count."""
        await self._commands.read_barrier()
        if force:
            found = [
                each for each in row_references(self._replica.state, tenant, kind, name) if each.is_required
            ]
        else:
            found = await self.references(tenant, kind, [name])
        if not found:
            return
        dependents = self.visible(found)
        if not advice or not dependents.can_force:
            advice = "Change or delete them first"
            advice += ", and let the executions end" * any(each.kind == "execution" for each in found)
            advice += ". To delete it anyway, use --force (`force=true`)" * dependents.can_force
        raise Conflict(
            f"the {noun or kind} {name} is in use. Its dependents: {dependents.describe()}. {advice}"
        )

    def check_id_is_free(self, tenant: str, workflow_id: str) -> None:
        """Raise `Conflict` if a new workflow would be started by the triggers of a deleted one with the same ID."""
        state, key = self._replica.state, key_of(tenant, workflow_id)
        if key in state.workflows or key not in state.deleted_workflows:
            return
        found = row_references(state, tenant, "workflow", workflow_id)
        if left := [each for each in found if each.is_active_trigger]:
            raise Conflict(
                f"a deleted workflow had the ID {workflow_id}, and its triggers would start the new one: "
                f"{self.visible(left).describe()}. Delete or change them first, or choose another ID. To keep a "
                "trigger, pause it, register the workflow, and then resume it"
            )

    def visible(self, references: Iterable[Reference]) -> Dependents:
        """Return the dependents, executions last. Those that the caller may not see are only counted."""
        unique = {(each.kind, each.name): each for each in references}
        items: list[Dependent] = []
        for key in sorted(unique, key=lambda key: (key[0] == "execution", key)):
            if len(items) == dependents_listed_max:
                break
            if self.may_see(unique[key]):
                items.append(Dependent(*key))
        others = sum(each.number for each in unique.values()) - len(items)
        return Dependents(items, others, not any(each.is_required for each in unique.values()))

    def may_see(self, reference: Reference) -> bool:
        """Return whether the caller may learn the name of a reference's dependent."""
        authorizer = self._authorizer
        if reference.workflow and not authorizer.may_read_workflow(reference.workflow):
            return False
        return reference.permission is None or authorizer.may(reference.permission, TENANT)

    async def references(
        self, tenant: str, kind: str, names: Collection[str], *, with_executions: bool = True
    ) -> list[Reference]:
        """Return the references to these resources of one kind. A workflow's references to itself are omitted."""
        state, wanted = self._replica.state, set(names)
        only = next(iter(wanted)) if len(wanted) == 1 else None
        found = [each for each in row_references(state, tenant, kind, only) if each.target in wanted]
        if kind == "secret":
            rows = state.vault.of_tenant(tenant)
            for name in types_in(rows):
                connection = connection_in(rows, name)
                used = wanted.intersection(connection.references.values() if connection else ())
                found += [
                    Reference(each, "connection", name, permission=Permission.WORKFLOWS) for each in used
                ]
        if kind in _USED_BY_DEFINITIONS:
            uses: dict[bytes, set[str]] = {}
            found += await self._of_workflows(tenant, kind, wanted, uses)
            found += await self._of_executions(tenant, kind, wanted, uses) if with_executions else ()
        return found

    async def _of_workflows(
        self, tenant: str, kind: str, names: set[str], uses: dict[bytes, set[str]]
    ) -> list[Reference]:
        """Return the references of the versions that can still start: newest, labelled or pinned by number."""
        state, found = self._replica.state, list[Reference]()
        async for key, workflow in scan_in_chunks(state.workflows.items()):
            owner, id = name_of(key)
            if owner != tenant:
                continue
            current, used, old = (
                {workflow.versions[-1].version, *workflow.labelled_versions()},
                set[str](),
                {},
            )
            for each in list(workflow.versions):
                if targets := await self._uses(each.plan, kind, names, uses):
                    old[each.version] = targets
                    used |= targets if each.version in current else set()
            if any(targets - used for targets in old.values()):
                used.update(
                    *(old.get(number, ()) for number in await self._callers.versions_in_use(tenant, id))
                )
            found += [
                Reference(name, "workflow", id, id) for name in used if (kind, name) != ("workflow", id)
            ]
        return found

    async def _of_executions(
        self, tenant: str, kind: str, names: set[str], uses: dict[bytes, set[str]]
    ) -> list[Reference]:
        live = self._replica.state.executions.representatives(lambda group: group.tenant == tenant)
        found = []
        async for x, count in scan_in_chunks(live):
            if x.tenant != tenant:
                continue
            used = await self._uses(x.plan, kind, names, uses)
            if (
                kind == "workflow"
                and x.workflow_id in names
                and belongs_to_workflow(x, tenant, x.workflow_id)
            ):
                used = used | {x.workflow_id}
            workflow = x.workflow_id or INLINE_SUFFIX
            found += [Reference(name, "execution", x.id, workflow, number=count) for name in used]
        return found

    async def _uses(self, plan: bytes, kind: str, names: set[str], known: dict[bytes, set[str]]) -> set[str]:
        """Return those of `names` that a definition uses. `known` caches the results of one search."""
        if plan not in known:
            definition, used = self._replica.state.definitions.get(plan), set[str]()
            if definition is None:
                pass
            elif kind == "connection":
                used = set(definition.plan.connections)
            elif any(name.encode() in definition.payload for name in names):
                if kind == "workflow":
                    used = {each.workflow_id for each in await self._callers.calls_in(definition, "")}
                elif b"secrets" in definition.payload:
                    used = await self._secrets_in(definition.payload, plan)
            known[plan] = used & names
        return known[plan]

    async def _secrets_in(self, payload: bytes, plan: bytes) -> set[str]:
        full_plan = (await self._definition_cache.compiled(payload, plan)).full_plan
        if full_plan is None:
            return set()
        steps = (await self._definition_cache.offload(len(payload), full_plan)).steps
        return {
            name for each in steps if isinstance(each.step.data, StepData) for name in each.step.data.secrets
        }
