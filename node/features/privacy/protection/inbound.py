"""Determines how the values of classified workflows must be encrypted."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from node.cluster.classified_data import InboundEncryption
from node.coordinator.leader.security.value_guard import SignalEncryption
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.state import State
from node.errors import Conflict, Problem, RequestInvalid
from node.features.privacy.protection.data_classes import CLASSES
from node.features.privacy.protection.key_rows import key_rows_of, why_keys_unusable
from node.features.privacy.protection.workflow_classification import classification_of
from node.language.messages import ControlPlan, NewDataKey, WorkflowClassification
from node.values.classified_format import (
    DataClasses,
    KeyScope,
    key_scopes_in,
    merge_classes,
)
from node.values.classified_inputs import CLASSIFICATION_NEEDED, classes_in
from node.values.data_subjects import merge_digests
from node.values.references import REFERENCE_MARKER, fields_of, text_of_element


async def check_classification(
    state: State, encryption: SignalEncryption | None, tenant: str, classification: WorkflowClassification
) -> None:
    """Raise RequestInvalid if a data class is unknown or there is no master key, so that the workflow could
    not run.
    """
    check_classes_exist(state, tenant, dict.fromkeys(classes_in(classification), ""))
    if encryption is None:
        text = (
            "data with a `class` or a `subject` is encrypted, so start the node with --master-key-file FILE"
        )
        raise RequestInvalid(text, code="master_key_needed", status=409)
    await encryption.class_key(tenant)


def check_classes_exist(state: State, tenant: str, classes: Mapping[str, str]) -> None:
    """Raise RequestInvalid for an unknown data class. Each class maps to its path in a definition, or to ""."""
    for name, path in classes.items():
        if CLASSES.of(state).named(tenant, name) is None:
            text = (
                f"there is no class {name!r}: use personal, payment or health, or create it with "
                f"`thaiyyal-node privacy classes set {name}`"
            )
            problems = [Problem(path, text, "class_unknown")] if path else []
            raise RequestInvalid(text, code="class_unknown", problems=problems)


def classification_changed() -> RequestInvalid:
    """Return the error that makes a sender fetch the classification and encrypt its inputs again."""
    return RequestInvalid(
        "the workflow's data classification has changed: try again", code=CLASSIFICATION_NEEDED, status=409
    )


def inbound_encryption_for(
    state: State, x: Execution, plan: ControlPlan, steps: Iterable[str] | None
) -> InboundEncryption | None:
    """Return how to encrypt a value for the execution, or None if the execution is not classified.

    The value gets the data classes of `steps`. If `steps` is None, it replaces a result or an input, and gets all data
    classes of the execution. Raises Conflict if the keys were erased.
    """
    if not x.key_rows:
        return None
    id = x.key_rows[0]
    row = key_rows_of(state).get(id)
    if row is None or not row.seed:
        raise Conflict(f"execution {x.id} cannot continue: {why_keys_unusable(state, [id])}")
    classification = classification_of(state, x.tenant, x.workflow_id, plan) or WorkflowClassification()
    own = plan.marks.steps if plan.marks is not None else {}
    classes = row.classes
    if steps is not None:
        declared = {name for step in steps for name in (*own.get(step, ()), *row.steps.get(step, ()))}
        # A name that the row lacks is an editor's key.
        classes = merge_classes(declared.intersection(row.classes))
    parts = {name: key_rows_of(state).part(id, name) for name in classes}
    return InboundEncryption(
        KeyScope(id, classes),
        parts,
        replace(classification, inputs=classes_of_inputs(classification, x, row.classes)),
    )


def classes_of_inputs(
    classification: WorkflowClassification, x: Execution, every: DataClasses
) -> dict[str, DataClasses]:
    """Return the data classes of each input, including those inherited from a parent execution."""
    inputs = dict(classification.inputs)
    for key, value in (fields_of(x.context) if x.context is not None else None) or ():
        name = text_of_element(key) or ""
        unseen = every if REFERENCE_MARKER in value and x.parent is not None else ()
        if classes := merge_classes(
            inputs.get(name, ()), unseen, *[lock.classes for lock in key_scopes_in(value)]
        ):
            inputs[name] = classes
    return inputs


def with_sources(state: State, tenant: str, key: NewDataKey, sources: Iterable[bytes]) -> NewDataKey:
    """Return a key row for copied values that is erased whenever one of the source rows is. Raises Conflict."""
    subjects, batches = key.subjects, {}
    for id in sources:
        row = key_rows_of(state).get(id)
        if row is None or row.tenant != tenant or row.is_barred or not (row.seed or row.parts):
            raise Conflict(
                "the request uses values from an execution whose data is erased or awaiting erasure"
            )
        subjects = merge_digests(subjects, row.subjects)
        if row.inner:
            batches[id] = row.follows
    last = batches.keys() - set(batches.values())  # A row is also erased with the row that it follows.
    if len(last) > 1:
        raise Conflict(
            "the request uses values from several executions whose loop items contain personal data: use "
            "values from only one"
        )
    return replace(key, subjects=subjects, follows=min(last, default=b""))
