"""Marked workflows on the side of the leader: it tells how values are to be sealed, and looks that they were."""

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
    from node.coordinator.coordinator import Coordinator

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
"""Executions whose marked values a fork of a fork, and so on, may hold."""


class InboundEncryption(Struct, frozen=True, array_like=True):
    """How something is sealed that enters a marked execution from outside. `marks`: for the inputs of a fork."""

    lock: KeyScope
    parts: dict[str, Plain]
    classification: WorkflowClassification = msgspec.field(name="marks")

    def __repr__(self) -> str:
        return f"Entry({self.lock})"

    def encryptor(self, tenant_key: bytes) -> ClassEncryptor | None:
        """None: it has no class."""
        keys = ClassKeys(tenant_key, parts={self.lock.row: self.parts})
        return keys.encryptor(self.lock) if self.lock.classes else None


async def check_classification(
    coordinator: Coordinator, tenant: str, classification: WorkflowClassification
) -> None:
    """Raises RequestInvalid where a workflow with these could not run: without their classes, or a master key."""
    for name in classes_in(classification):
        if coordinator.state.classes.named(tenant, name) is None:
            raise RequestInvalid(
                f"there is no class {name!r}: take personal, payment or health, or make it by `thaiyyal-node data "
                f"class put {name}`",
                code="class_unknown",
            )
    encryption = coordinator.signals.encryption
    if encryption is None:
        text = "what has a `class` or a `subject` is sealed: run it on a node with a master key"
        raise RequestInvalid(text, code="master_key_needed", status=409)
    await encryption.class_key(tenant)


async def check_inputs_encrypted(
    coordinator: Coordinator,
    tenant: str,
    classification: WorkflowClassification | None,
    by: WorkflowClassification | None,
) -> None:
    """Raises RequestInvalid unless inputs were sealed `by` the marks that count."""
    if classification != by:
        if classification is not None:
            await check_classification(coordinator, tenant, classification)
        raise _classification_changed()


def _classification_changed() -> RequestInvalid:
    return RequestInvalid(
        "the marks of the workflow have changed: try again", code=CLASSIFICATION_NEEDED, status=409
    )


def inbound_encryption_for(
    state: State, x: Execution, plan: ControlPlan, steps: Iterable[str] | None
) -> InboundEncryption | None:
    """For what is sent to these steps: it has their own classes. None: it stands for a result or an input, and has all
    classes of the execution. Raises Conflict where these are erased."""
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
        classes = merge_classes(declared.intersection(row.classes))  # what the row lacks is an editor's key
    parts = {name: state.key_rows.part(id, name) for name in classes}
    return InboundEncryption(
        KeyScope(id, classes),
        parts,
        replace(classification, inputs=classes_of_inputs(classification, x, row.classes)),
    )


def classes_of_inputs(
    classification: WorkflowClassification, x: Execution, every: DataClasses
) -> dict[str, DataClasses]:
    """Classes of inputs, with those that a parent has given them."""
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
    """Raises Conflict where what is given to a fork would outlast the erasure of whom it is about."""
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
    """The row of a fork, which gets those of its origin with any of its values. Raises RequestInvalid, Conflict."""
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
    """A new row for copies of values that are under these: it is erased whenever one of them is. Raises Conflict."""
    subjects, batches = key.subjects, {}
    for id in sources:
        row = state.key_rows.get(id)
        if row is None or row.tenant != tenant or row.is_barred or not (row.seed or row.parts):
            raise Conflict("this takes values of an execution whose data is erased, or is to be")
        subjects = merge_digests(subjects, row.subjects)
        if row.inner:
            batches[id] = row.follows
    last = batches.keys() - set(batches.values())  # what follows another goes with that, too
    if len(last) > 1:
        raise Conflict(
            "this takes values of several executions whose items are about people: name one of them"
        )
    return replace(key, subjects=subjects, follows=min(last, default=b""))


def task_keys_for(state: State, x: Execution, attempt: Attempt) -> TaskKeys:
    """What goes along with a task."""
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
