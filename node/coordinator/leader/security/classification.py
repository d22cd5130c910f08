"""Determines how the values of classified workflows must be encrypted, and verifies that they were."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.run.lifecycle.classification import classification_of, why_keys_unusable
from node.coordinator.state.state import Attempt, Execution, State, values_of
from node.errors import Conflict, RequestInvalid
from node.language.messages import ControlPlan, NewDataKey, WorkflowClassification
from node.values.class_keys import ClassEncryptor, ClassKeys
from node.values.classified_format import (
    DataClasses,
    KeyScope,
    attached_key_row,
    key_scopes_in,
    merge_classes,
)
from node.values.classified_inputs import CLASSIFICATION_NEEDED, classes_in
from node.values.data_subjects import merge_digests
from node.values.fields import Plain
from node.values.references import REFERENCE_MARKER, fields_of, text_of_element
from node.worker.messages import TaskKeys

if TYPE_CHECKING:
    from node.coordinator.leader.operations.signal_cipher import SignalEncryption

__all__ = [
    "InboundEncryption",
    "check_classification",
    "check_fork_values",
    "check_inputs_encrypted",
    "classes_of_inputs",
    "classification_of",
    "forked_key",
    "inbound_encryption_for",
    "task_keys_for",
    "with_sources",
]

fork_origins_max: Final = 64
"""Maximum number of executions whose classified values a chain of forks may hold."""


class InboundEncryption(Struct, frozen=True, array_like=True):
    """The keys for encrypting a value that is sent to a classified execution. `classification` is for a
    fork's inputs.
    """

    lock: KeyScope
    parts: dict[str, Plain]
    classification: WorkflowClassification = msgspec.field(name="marks")

    def __repr__(self) -> str:
        return f"InboundEncryption({self.lock})"

    def encryptor(self, tenant_key: bytes) -> ClassEncryptor | None:
        """Return the encryptor, or None if the value has no data class."""
        keys = ClassKeys(tenant_key, parts={self.lock.row: self.parts})
        return keys.encryptor(self.lock) if self.lock.classes else None


async def check_classification(
    state: State, encryption: SignalEncryption | None, tenant: str, classification: WorkflowClassification
) -> None:
    """Raise RequestInvalid if a data class is unknown or there is no master key, so that the workflow could
    not run.
    """
    for name in classes_in(classification):
        if state.classes.named(tenant, name) is None:
            raise RequestInvalid(
                f"there is no class {name!r}: take personal, payment or health, or make it by `thaiyyal-node data "
                f"class put {name}`",
                code="class_unknown",
            )
    if encryption is None:
        text = "what has a `class` or a `subject` is sealed: run it on a node with a master key"
        raise RequestInvalid(text, code="master_key_needed", status=409)
    await encryption.class_key(tenant)


async def check_inputs_encrypted(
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
        raise _classification_changed()


def _classification_changed() -> RequestInvalid:
    return RequestInvalid(
        "the marks of the workflow have changed: try again", code=CLASSIFICATION_NEEDED, status=409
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
    row = state.key_rows.get(id)
    if row is None or not row.seed:
        raise Conflict(f"execution {x.id} cannot go on: {why_keys_unusable(state, [id])}")
    classification = classification_of(state, x.tenant, x.workflow_id, plan) or WorkflowClassification()
    own = plan.marks.steps if plan.marks is not None else {}
    classes = row.classes
    if steps is not None:
        declared = {name for step in steps for name in (*own.get(step, ()), *row.steps.get(step, ()))}
        # A name that the row lacks is an editor's key.
        classes = merge_classes(declared.intersection(row.classes))
    parts = {name: state.key_rows.part(id, name) for name in classes}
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


def check_fork_values(
    state: State, origin: Execution, plan: ControlPlan, key: NewDataKey | None, *, has_results: bool
) -> None:
    """Raise Conflict if values supplied to a fork would survive the erasure of their data subject."""
    if not origin.key_rows:
        if classification_of(state, origin.tenant, origin.workflow_id, plan) is not None:
            raise Conflict(
                f"execution {origin.id} is older than the marks of its workflow, and a fork of it would not be sealed: "
                "run `thaiyyal-node data reseal` first"
            )
        return
    row = state.key_rows.get(origin.key_rows[0])
    if (
        has_results
        and key is not None
        and row is not None
        and merge_digests(row.subjects, key.subjects) != row.subjects
    ):
        raise Conflict(
            "a fork whose inputs name another person takes no `results`: fork from an earlier step"
        )


def forked_key(state: State, origin: Execution, fork: Execution, key: NewDataKey | None) -> NewDataKey | None:
    """Return a fork's key row. A fork that inherits any value also inherits the original's key rows.

    Raises RequestInvalid or Conflict.
    """
    if not origin.key_rows:
        return None
    if key is None:
        raise _classification_changed()
    if fork.context != origin.context and not any(values_of(replace(fork, context=None))):
        return key
    if len(origin.key_rows) >= fork_origins_max:
        raise Conflict(
            f"execution {origin.id} holds values of {fork_origins_max} others: fork an earlier one"
        )
    fork.key_rows = list(origin.key_rows)
    row = state.key_rows.get(origin.key_rows[0])
    return replace(
        key, follows=origin.key_rows[0], classes=merge_classes(key.classes, row.classes if row else ())
    )


def with_sources(state: State, tenant: str, key: NewDataKey, sources: Iterable[bytes]) -> NewDataKey:
    """Return a key row for copied values that is erased whenever one of the source rows is. Raises Conflict."""
    subjects, batches = key.subjects, {}
    for id in sources:
        row = state.key_rows.get(id)
        if row is None or row.tenant != tenant or row.is_barred or not (row.seed or row.parts):
            raise Conflict("this takes values of an execution whose data is erased, or is to be")
        subjects = merge_digests(subjects, row.subjects)
        if row.inner:
            batches[id] = row.follows
    last = batches.keys() - set(batches.values())  # A row is also erased with the row that it follows.
    if len(last) > 1:
        raise Conflict(
            "this takes values of several executions whose items are about people: name one of them"
        )
    return replace(key, subjects=subjects, follows=min(last, default=b""))


def task_keys_for(state: State, x: Execution, attempt: Attempt) -> TaskKeys:
    """Return the keys that are sent with the attempt's task."""
    ids = x.key_rows or []
    lent = attached_key_row(attempt.resume) if attempt.resume is not None else None
    rows = {id: state.key_rows.get(id) for id in (ids if lent is None else [*ids, lent])}
    seeds = {
        id: row.seed for id, row in rows.items() if row is not None and row.seed and row.tenant == x.tenant
    }
    own = rows[ids[0]] if ids else None
    if own is None:
        return TaskKeys(ids[0] if ids else b"", seeds)
    return TaskKeys(ids[0], seeds, own.classes, own.hosts, own.steps)
