"""Verifies on the leader that classified workflows can run, and that their values arrive encrypted."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from node.authorization.tenants import key_of, own_tenant
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import StartRequest
from node.coordinator.leader.security.value_guard import (
    SignalEncryption,
    SignalEncryptor,
    ValueGuard,
    invalid_declarations,
)
from node.coordinator.state.executions.execution import Attempt, Execution
from node.coordinator.state.state import State
from node.errors import Problem, RequestInvalid
from node.features.privacy.protection.data_classes import STORED_CLASSIFICATIONS
from node.features.privacy.protection.inbound import (
    check_classes_exist,
    check_classification,
    classification_changed,
    inbound_encryption_for,
    with_sources,
)
from node.features.privacy.protection.inherited_classes import class_sources
from node.features.privacy.protection.key_rows import key_rows_of
from node.features.privacy.protection.workflow_classification import (
    classification_for_start,
    classification_of,
    predates_classification,
)
from node.language.classification.declarations import workflow_classes_max
from node.language.messages import ControlPlan, WorkflowClassification
from node.values.classified_format import attached_key_row, mask_classified_text, may_contain_classified
from node.values.classified_inputs import classes_in, merge_classifications
from node.worker.messages import TaskKeys


class ClassificationGuard(ValueGuard):
    """Compares each request with the current classification of its workflow."""

    def check_definition(
        self, state: State, tenant: str, workflow_id: str, compiled: CompiledDefinition
    ) -> None:
        """Validate the definition's classification tags, unless it is a version that predates classification.

        Raises RequestInvalid for invalid tags.
        """
        if compiled.written.problems and not predates_classification(
            state, tenant, workflow_id, compiled.plan
        ):
            raise invalid_declarations(compiled)

    def check_classes_exist(self, state: State, tenant: str, classes: Mapping[str, str]) -> None:
        check_classes_exist(state, tenant, classes)

    async def check_registration(
        self, state: State, keys: SignalEncryption | None, workflow_id: str, compiled: CompiledDefinition
    ) -> None:
        tenant = own_tenant()
        self.check_definition(state, tenant, "", compiled)
        if (classification := classification_of(state, tenant, "", compiled.control)) is not None:
            await check_classification(state, keys, tenant, classification)
            _check_class_count(state, workflow_id, compiled.plan, classification)

    def concerns_start(self, state: State, request: StartRequest, plan: ControlPlan, is_drawn: bool) -> bool:
        return (
            plan.marks is not None
            or request.marks is not None
            or request.extra_classification is not None
            or bool(STORED_CLASSIFICATIONS.of(state))
            # The release's other version may be classified.
            or (is_drawn and state.vault.has_class_keys)
            or bool(class_sources(state, request.tenant, request.workflow_id or request.draft_of))
        )

    async def prepare_start(
        self,
        state: State,
        keys: SignalEncryption | None,
        request: StartRequest,
        compiled: CompiledDefinition,
        label: str,
    ) -> StartRequest:
        tenant, extra = request.tenant, request.extra_classification
        named = request.workflow_id or request.draft_of or compiled.workflow_id
        if label:
            classification = classification_for_start(state, tenant, named, label, compiled.control)
        else:
            classification = classification_of(state, tenant, named, compiled.control)
        await _check_inputs_encrypted(
            state, keys, tenant, merge_classifications(classification, extra), request.marks
        )
        if extra is None or request.row is None:
            return request
        await check_classification(state, keys, tenant, extra)
        return replace(request, row=with_sources(state, tenant, request.row, request.sources))

    async def check_repeated_start(
        self,
        state: State,
        keys: SignalEncryption | None,
        request: StartRequest,
        workflow_id: str,
        plan: ControlPlan,
    ) -> None:
        classification = classification_for_start(state, request.tenant, workflow_id, request.version, plan)
        await _check_inputs_encrypted(state, keys, request.tenant, classification, None)

    async def encryptor_for(
        self,
        state: State,
        keys: SignalEncryption | None,
        x: Execution,
        plan: ControlPlan,
        steps: Sequence[str] | None,
    ) -> SignalEncryptor | None:
        entry = inbound_encryption_for(state, x, plan, steps)
        if entry is None or keys is None:
            return None
        return entry.encryptor(await keys.class_key(x.tenant))

    def may_be_encrypted(self, value: bytes) -> bool:
        return may_contain_classified(value)

    def mask_text(self, text: str) -> str:
        return mask_classified_text(text)

    def task_keys(self, state: State, x: Execution, attempt: Attempt) -> TaskKeys:
        """Return the keys that are sent with the attempt's task."""
        ids = x.key_rows or []
        program, marks = state.definitions[x.plan].program, None
        outcomes = [attempt.resume] if attempt.resume is not None else []
        if (
            x.saga is not None and x.saga.running is not None
        ):  # A child's outcome may stand for a step's result.
            handlers = [scope for scope in (x.scopes or {}).values() if scope.body in program.handlers]
            outcomes += [
                value
                for scope in handlers
                for step, value in scope.outputs.items()
                if program.plan.step_types[step] == "sub_workflow"
            ]
        if attempt.segment in program.restarts:
            marks = classification_of(state, x.tenant, x.workflow_id, program.plan)
        rows = {
            id: key_rows_of(state).get(id) for id in (*ids, *filter(None, map(attached_key_row, outcomes)))
        }
        seeds = {
            id: row.seed
            for id, row in rows.items()
            if row is not None and row.seed and row.tenant == x.tenant
        }
        own = rows[ids[0]] if ids else None
        if own is None:
            return TaskKeys(ids[0] if ids else b"", seeds, marks=marks)
        return TaskKeys(ids[0], seeds, own.classes, own.hosts, own.steps, marks)


async def _check_inputs_encrypted(
    state: State,
    encryption: SignalEncryption | None,
    tenant: str,
    classification: WorkflowClassification | None,
    by: WorkflowClassification | None,
) -> None:
    """Raise RequestInvalid unless `by`, the classification used to encrypt the inputs, is the current one."""
    if classification != by:
        if classification is not None:
            await check_classification(state, encryption, tenant, classification)
        raise classification_changed()


def _check_class_count(state: State, workflow_id: str, plan: bytes, own: WorkflowClassification) -> None:
    """Raise RequestInvalid if a new version has too many data classes. An existing version is exempt."""
    workflow = state.workflows.get(key_of(own_tenant(), workflow_id))
    if workflow is not None and any(each.plan == plan for each in workflow.versions):
        return
    count = len(classes_in(own, STORED_CLASSIFICATIONS.of(state).get((own_tenant(), workflow_id))))
    if count > workflow_classes_max:
        text = (
            f"the workflow has {count} classes, including its stored classification (limit: "
            f"{workflow_classes_max}); use the same class for several values, or change the classification: "
            f"thaiyyal-node privacy classify {workflow_id}"
        )
        raise RequestInvalid(text, code="workflow_invalid", status=422, problems=[Problem("", text)])
