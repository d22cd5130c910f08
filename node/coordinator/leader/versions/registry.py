"""Registers, reads and deletes workflows and their versions."""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from node.authorization.caller import acting_as, current_caller, resolve_actor
from node.authorization.tenants import key_of, name_of, own_tenant
from node.coordinator.definition_cache import CompiledDefinition, DefinitionCache
from node.coordinator.engine import Compatibility, RegistrationOptions, VersionStatus, WorkflowView
from node.coordinator.leader.command_log import CommandLog
from node.coordinator.leader.dependents import DependentFinder
from node.coordinator.leader.operations.signal_cipher import SignalCipher
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.leader.security.value_guard import ValueGuard
from node.coordinator.leader.versions.callers import (
    CallerFinder,
    check_no_broken_callers,
)
from node.coordinator.leader.versions.definition_checks import (
    check_analytics_access,
    check_feature_levels,
    check_no_mistakes,
    check_packages_usable,
)
from node.coordinator.leader.versions.definition_store import DefinitionStore
from node.coordinator.oversized_steps import find_oversized_steps, member_resources_of
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.run.commands.workflows import RegistrationDetails
from node.coordinator.settings import Settings
from node.coordinator.shared_keys import check_new_version
from node.coordinator.state.resources.releases import SHARE_SCALE
from node.coordinator.state.resources.workflows import (
    MoveAuthor,
    StoredVersion,
    StoredWorkflow,
    resolve,
    versions_max,
)
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotFound, ThaiyyalError
from node.language.packages.pins import declared_pins_in, merges_steps, missing_package_message
from node.language.versions.fingerprint import definition_fingerprint
from node.values.input_binding import bind_opaque_inputs
from thaiyyal.api.workflows.names import LIVE, VersionPin

_PACKAGES_MAX = 200  # The most packages that a cluster can have.


class WorkflowRegistry:
    """Manages the registered workflows of the caller's tenant."""

    def __init__(
        self,
        *,
        replica: Replica,
        settings: Settings,
        commands: CommandLog,
        authorizer: Authorizer,
        definition_cache: DefinitionCache,
        definitions: DefinitionStore,
        callers: CallerFinder,
        dependents: DependentFinder,
        signal_cipher: SignalCipher,
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._commands = commands
        self._authorizer = authorizer
        self._definition_cache = definition_cache
        self._definitions = definitions
        self._callers = callers
        self._pruning: set[str] = set()  # The workflows whose oldest versions are being deleted.
        self._dependents = dependents
        self._signal_cipher = signal_cipher

    async def register(
        self,
        *,
        workflow_id: str,
        payload: bytes,
        name: str = "",
        description: str = "",
        if_version: int | None = None,
        if_hash: str | None = None,
        signers: tuple[str, ...] = (),
        options: RegistrationOptions | None = None,
        key: str = "",
    ) -> WorkflowView:
        """Register a workflow. An equivalent definition does not create a new version.

        `signers` are those whose signatures over the id and payload the leader has verified. Signers that the caller
        merely claims are ignored.
        """
        caller = current_caller()
        with acting_as(caller and replace(caller, signers=signers)):
            self._authorizer.check_workflow(workflow_id)
        options = options or RegistrationOptions()
        compiled = await self._definition_cache.compiled(payload)
        row, canonical = key_of(own_tenant(), workflow_id), compiled.payload
        meaning = await self._definition_cache.offload(
            len(canonical), lambda: definition_fingerprint(canonical)
        )
        if compiled.control.packages:
            compiled = await self._with_stored_segments(row, compiled, meaning)
        if options.refuses_mistakes:
            check_no_mistakes(self._replica.state, own_tenant(), compiled)
            may_read = self._authorizer.may_read_workflow
            check_new_version(self._replica.state, own_tenant(), workflow_id, compiled, may_read)
        check_feature_levels(self._replica.state, compiled)
        check_packages_usable(self._replica.state, own_tenant(), compiled)
        if compiled.control.language_version == 1 and b'"packages"' in compiled.payload:
            for pin in await self._definition_cache.offload(
                len(payload), lambda: _required_packages(compiled)
            ):
                if pin not in self._replica.state.packages:
                    raise Conflict(missing_package_message(pin))
        await self._replica.state.extensions.only(ValueGuard).check_registration(
            self._replica.state, self._signal_cipher.encryption, workflow_id, compiled
        )
        if caller is not None and caller.permission:
            self._authorizer.check_sub_workflows(caller, workflow_id, compiled)
            check_analytics_access(self._authorizer, caller, compiled)
        self._dependents.check_id_is_free(own_tenant(), workflow_id)
        details = await self._registration_details(row, meaning, options, key)
        command = c.RegisterWorkflow(
            row, compiled.plan, name, description, if_version, if_hash, signers, details
        )
        if why := command.conflict_reason(self._replica.state, self._replica.state.workflows.get(row)):
            raise Conflict(why)
        found = await self._compatibility_with_live(command, compiled, options)
        first = self._definitions.command_to_put(compiled)
        size = 0 if first is None else len(first.payload) + len(first.control)
        try:
            version: StoredVersion = await self._commands.propose(
                command, size=size + len(encode(command)), first=first
            )
        except ThaiyyalError:
            for pin in compiled.control.packages:
                if pin not in self._replica.state.packages:  # It was removed in the meantime.
                    raise Conflict(missing_package_message(pin)) from None
            raise
        # The same log entry may have deleted it.
        workflow = self._replica.state.workflows.get(row) or StoredWorkflow([version], {})
        view = _view(self._replica.state, workflow_id, workflow, version, payload=True)
        # Finding unused versions scans the whole tenant, so they are deleted in batches.
        if (
            len(workflow.versions) > versions_max + versions_max // 20
            and details is not None
            and row not in self._pruning
        ):
            self._pruning.add(row)
            try:
                await self._drop_oldest(row, workflow, version)
            finally:
                self._pruning.remove(row)
        # Includes the effects that other nodes declare.
        stored = self._replica.state.definitions.get(compiled.plan)
        capacities = member_resources_of(self._replica.state.membership.members.values())
        warnings = [
            text
            for _, _, text in find_oversized_steps(stored.plan if stored else compiled.control, capacities)
        ]
        warnings += [f"{each.path}: {each.message}" for each in compiled.warnings]
        return replace(view, compatibility=found, warnings=tuple(warnings))

    async def _with_stored_segments(
        self, row: str, compiled: CompiledDefinition, meaning: bytes
    ) -> CompiledDefinition:
        """Return the definition merged like an equivalent version, because a version's segments never change."""
        state = self._replica.state
        workflow = state.workflows.get(row)
        for version in workflow.versions if workflow is not None else ():
            merges = merges_steps(state.definitions[version.plan].payload)
            if version.meaning == meaning and merges != merges_steps(compiled.payload):
                return await self._definition_cache.with_merging(compiled, merges=merges)
        return compiled

    async def _registration_details(
        self, row: str, meaning: bytes, options: RegistrationOptions, key: str
    ) -> RegistrationDetails:
        state, workflow = self._replica.state, self._replica.state.workflows.get(row)
        versions = workflow.versions if workflow is not None else []
        older = {each.plan: state.definitions[each.plan].payload for each in versions if not each.meaning}
        meanings = await self._definition_cache.offload(
            sum(map(len, older.values())),
            lambda: {plan: definition_fingerprint(payload) for plan, payload in older.items()},
        )
        return RegistrationDetails(
            meaning,
            meanings,
            options.hold,
            options.from_file,
            MoveAuthor(resolve_actor("")[0], options.reason, key),
        )

    async def _compatibility_with_live(
        self, command: c.RegisterWorkflow, compiled: CompiledDefinition, options: RegistrationOptions
    ) -> Compatibility:
        """Compare the definition with `live`. With `check_callers`, raise RequestInvalid if a caller would break."""
        workflow = self._replica.state.workflows.get(command.workflow_id)
        known = command.matching_version(workflow)
        if workflow is None or LIVE not in workflow.effective_labels or known is workflow.current:
            return Compatibility()
        before = self._replica.state.definitions[workflow.current.plan].payload
        found = await self._callers.assess_compatibility(
            *name_of(command.workflow_id), LIVE, before=before, after=compiled.payload
        )
        if options.check_callers and not options.hold and not (known is not None and known.is_rolled_back):
            check_no_broken_callers(found)
        return found

    async def _drop_oldest(self, row: str, workflow: StoredWorkflow, registered: StoredVersion) -> None:
        needed = (
            await self._callers.versions_in_use(*name_of(row))
            | workflow.required_versions()
            | {registered.version}
        )
        free = [each.version for each in workflow.versions if each.version not in needed]
        if dropped := free[: max(len(workflow.versions) - versions_max, 0)]:
            # The registration has succeeded, and the next one retries this.
            with (
                acting_as(None),
                suppress(ThaiyyalError),
            ):
                await self._commands.propose(c.DropVersions(row, dropped), size=9 * len(dropped))

    def get(self, workflow_id: str, version: VersionPin = None, *, or_lower: bool = False) -> WorkflowView:
        """Return a version of a workflow, by default the current one. Raises NotFound.

        A label with a running release resolves to its old version. With `or_lower`, a deleted version number resolves
        to the next lower one.
        """
        self._authorizer.check_workflow(workflow_id)
        workflow = find_registered(self._replica.state, own_tenant(), workflow_id)
        if or_lower and isinstance(version, int):
            version = max(
                (each.version for each in workflow.versions if each.version <= version), default=version
            )
        return _view(
            self._replica.state,
            workflow_id,
            workflow,
            displayed_version(workflow, workflow_id, version),
            payload=True,
        )

    def page(self, *, limit: int = 100, cursor: str | None = None) -> tuple[list[WorkflowView], str | None]:
        """Return a page of workflows at their current version, sorted by id, and the next cursor."""
        state = self._replica.state
        limit = max(1, min(limit, self._settings.list_limit_max))
        own = own_tenant()
        stored = ((key, *name_of(key)) for key in state.workflows)
        names = sorted(
            name for _, tenant, name in stored if tenant == own and (cursor is None or name > cursor)
        )
        sees = self._authorizer.visibility_filter()
        if sees is not None:
            names = [name for name in names if sees(name)]
        page = names[:limit]
        views = []
        for name in page:
            workflow = state.workflows[key_of(own, name)]
            views.append(_view(state, name, workflow, workflow.current, payload=False))
        return views, page[-1] if len(names) > limit else None

    async def delete(self, workflow_id: str, *, force: bool = False) -> None:
        """Delete a workflow. Raises NotFound, or Conflict if it is in use and `force` is not set."""
        self._authorizer.check_workflow(workflow_id)
        key = key_of(own_tenant(), workflow_id)
        await self._commands.read_barrier()
        if key in self._replica.state.workflows:
            await self._dependents.check_unused(own_tenant(), "workflow", workflow_id, force=force)
        await self._commands.propose(c.DeleteWorkflow(key))

    def version_for_start(self, tenant: str, workflow_id: str, version: VersionPin) -> StoredVersion:
        """Return the version that a start would run. Raises NotFound.

        During a release, this is the old version for as long as that gets any starts.
        """
        return _resolve_version(
            find_registered(self._replica.state, tenant, workflow_id), workflow_id, version, SHARE_SCALE - 1
        )

    async def check_inputs(
        self, tenant: str, workflow_id: str, number: VersionPin, inputs: bytes | None
    ) -> None:
        """Raise NotFound or RequestInvalid if a start with these inputs would, on either version of a release."""
        sides = find_registered(self._replica.state, tenant, workflow_id).versions_for(number)
        for side in sides or [self.version_for_start(tenant, workflow_id, number)]:
            compiled = await self.compiled_version(side)
            if compiled.bind is not None:
                bind_opaque_inputs(compiled.bind, inputs)

    async def compiled_version(self, version: StoredVersion) -> CompiledDefinition:
        """Return the version's compiled definition."""
        payload = self._replica.state.definitions[version.plan].payload
        return await self._definition_cache.compiled(payload, version.plan)


def _required_packages(compiled: CompiledDefinition) -> list[str]:
    """Return the pinned packages whose names match unknown step types.

    Language version 1 would accept a workflow without them, but it could never run.
    """
    assert compiled.full_plan is not None, "the language's compiler gives it"
    definition = compiled.full_plan().definition
    unknown = {step.type for step in definition.steps if "." in step.type and not definition.type_of(step)}
    names = {each.partition(".")[0].replace("_", "-") for each in unknown}
    pins = declared_pins_in(compiled.payload)[:_PACKAGES_MAX] if names else []
    return [pin for pin in pins if any(name in pin for name in names)]


def _view(
    state: State, workflow_id: str, workflow: StoredWorkflow, version: StoredVersion, *, payload: bool
) -> WorkflowView:
    definition, labels, release = (
        state.definitions[version.plan],
        workflow.effective_labels,
        workflow.blocking_release,
    )
    return WorkflowView(
        id=workflow_id,
        version=version.version,
        name=version.name,
        description=version.description,
        hash=version.plan.hex(),
        created_at=version.created_at,
        payload=definition.payload if payload else None,
        signers=version.signers,
        steps_total=len(definition.plan.step_ids),
        standing=VersionStatus(
            tuple(sorted(name for name, label in labels.items() if label.version == version.version)),
            version.is_rolled_back,
            labels[LIVE].version if LIVE in labels else 0,
            workflow.versions[0].version,
            workflow.versions[-1].version,
            release.new if release is not None else 0,
            workflow.applied,
        ),
    )


def find_registered(state: State, tenant: str, workflow_id: str) -> StoredWorkflow:
    """Return a registered workflow. Raises NotFound."""
    workflow = state.workflows.get(key_of(tenant, workflow_id))
    if workflow is None:
        raise NotFound(f"no workflow {workflow_id!r} is registered")
    return workflow


def displayed_version(workflow: StoredWorkflow, workflow_id: str, pin: VersionPin) -> StoredVersion:
    """Return the version that a read of this label or number shows. Raises NotFound."""
    return workflow.current if pin is None else _resolve_version(workflow, workflow_id, pin, SHARE_SCALE)


def _resolve_version(workflow: StoredWorkflow, workflow_id: str, pin: VersionPin, draw: int) -> StoredVersion:
    found = resolve(workflow, workflow_id, pin, draw)
    if isinstance(found, str):
        raise NotFound(found)
    return found.version
