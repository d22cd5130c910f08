"""Commands that change stored classifications and re-encrypt past executions.

The table of classifications belongs to the coordinator.
"""

from __future__ import annotations

import math
from hashlib import sha256
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import FinishedExecution
from node.coordinator.state.executions.execution import Execution, decode_execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import values_of
from node.coordinator.state.flow_control.keyed_state import owned_key, shared_key
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import StoredDefinition, decode_control
from node.coordinator.state.tables import Rows, Table, encode
from node.features.privacy.protection.data_classes import CLASSES, STORED_CLASSIFICATIONS
from node.features.privacy.protection.inherited_classes import stop_inheritance
from node.features.privacy.protection.key_rows import KeyRows, key_rows_of
from node.features.privacy.protection.legal_holds import HOLDS
from node.language.messages import WorkflowClassification
from node.values.classified_format import key_scope_of
from node.values.classified_inputs import classes_in
from node.values.data_subjects import merge_digests
from node.values.key_row_format import KeyRow

marks_per_tenant_max: Final = 2_000
"""The maximum number of a tenant's stored classifications, which every voter holds in memory.

The limit is enforced in `apply`, so it must be equal on all replicas.
"""


class PutClassification(Command, frozen=True, tag=210):
    """Stores the classification of a workflow, replacing any earlier one."""

    tenant: str
    workflow: str
    marks: WorkflowClassification

    def apply(self, context: ApplyContext) -> None:
        state, key = context.state, (self.tenant, self.workflow)
        for name in classes_in(self.marks):
            if CLASSES.of(state).named(self.tenant, name) is None:
                raise Refusal("conflict", f"the class {name} was deleted concurrently; create it again")
        if (
            key not in STORED_CLASSIFICATIONS.of(state)
            and sum(each == self.tenant for each, _ in STORED_CLASSIFICATIONS.of(state))
            >= marks_per_tenant_max
        ):
            text = f"this tenant already stores classifications for {marks_per_tenant_max} workflows; delete some"
            raise Refusal("overloaded", text, limit="marks_per_tenant_max")
        STORED_CLASSIFICATIONS.of(state)[key] = self.marks

    def audit_description(self) -> AuditDescription:
        classes = classes_in(self.marks)
        return AuditDescription("putMarks", self.workflow, ", ".join(classes))


class DeleteClassification(Command, frozen=True, tag=211):
    """Deletes the stored and inherited classification of a workflow. Encrypted data stays encrypted."""

    tenant: str
    workflow: str

    def apply(self, context: ApplyContext) -> None:
        was_inherited = stop_inheritance(context.state, self.tenant, self.workflow)
        if (
            STORED_CLASSIFICATIONS.of(context.state).drop((self.tenant, self.workflow)) is None
            and not was_inherited
        ):
            raise Refusal("not_found", f"workflow {self.workflow!r} has no stored classification")

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteMarks", self.workflow)


# ---- re-encryption of past executions ----------------------------------------------------------------------

REPLACED_PAYLOADS: Final = Table(
    "replaced_payloads", "tenant TEXT, hash BLOB, since REAL", Rows[tuple[str, bytes], float], home="tenant"
)
"""Payloads that re-encryption has replaced, listed until it is known whether other executions use them."""


class LoopItemKeyRow(Struct, frozen=True, array_like=True):
    """The key row of a loop item. The stored row also gets the data subjects of its execution."""

    id: bytes
    subjects: bytes
    feeds: bytes


def key_row_digest(row: KeyRow | None) -> bytes:
    """Return a hash of the key row, to detect concurrent changes."""
    return b"" if row is None else sha256(encode(row)).digest()


class ReencryptExecution(InternalCommand, frozen=True, tag=212):
    """Replaces the record of an ended execution, and stores the key row that it is encrypted under.

    The leader must check that the replaced record is still the latest one (`candidates.py`).
    """

    tenant_from = ("row.tenant", "tenant")
    record: bytes
    row: KeyRow
    instead_of: bytes  # `key_row_digest` of the previous row
    items: list[LoopItemKeyRow]
    payloads: list[bytes]  # the payloads of the previous record
    cached: list[str]  # cache keys under which it stored values
    definition: tuple[bytes, bytes] | None = None  # payload and control plan, if its package was removed

    def apply(self, context: ApplyContext) -> None:
        state, x = context.state, decode_execution(self.record)
        id = x.key_rows[0] if x.key_rows else b""
        if (
            not id
            or x.id in state.executions
            or key_row_digest(key_rows_of(state).get(id)) != self.instead_of
        ):
            raise Refusal("conflict", f"execution {x.id} was changed concurrently")
        definition = state.definitions.get(x.plan)
        if definition is None and self.definition is not None:
            plan = decode_control(self.definition[1])
            definition = StoredDefinition(self.definition[0], plan, Program(plan))
        if definition is None:
            raise Refusal("definition_unknown", "the definition is not stored; include it in the request")
        if not all(name in state.payloads.rows for name in set(x.payloads or ()).difference(self.payloads)):
            raise Refusal("conflict", f"a payload of execution {x.id} is no longer stored")
        self._put_rows(key_rows_of(state), id)
        self._move_payloads(context, x)
        owner = x.workflow_id or definition.plan.key_owner
        for name in self.cached:
            for key in ((x.tenant, name), shared_key(x.tenant, name), owned_key(x.tenant, owner, name)):
                found = state.keyed.cache.get(key)
                if found is not None and key_scope_of(found.value) is None:
                    state.keyed.delete(key, context.now)
        recording = x.recording  # the recording has the plaintext values
        x.recording = x.moves = x.journaled_reports = x.rules = 0
        context.fx.rewritten += (FinishedExecution(x, definition, context.now, recording),)

    def _put_rows(self, rows: KeyRows, id: bytes) -> None:
        row = self.row
        known = [(each, item) for each, item in rows.items(id) if item.subjects]
        new = [
            (item.id, KeyRow(row.tenant, subjects=item.subjects, feeds=(item.feeds,)))
            for item in self.items
            if rows.get(item.id) is None
        ]
        rows.add(id, row)
        for each, item in known + new:
            rows.add(each, replace(item, subjects=merge_digests(item.subjects, row.subjects)))

    def _move_payloads(self, context: ApplyContext, x: Execution) -> None:
        payloads = context.state.payloads
        named = x.payloads = dict[bytes, None]()
        for value in values_of(x):
            payloads.add_references(x.tenant, named, value)
        payloads.release(named, x.finished_at + context.state.limits.payloads.history_keep_s)
        HOLDS.of(context.state).retain_payloads(x, context.now)
        for name in self.payloads:
            if name not in named and name in payloads.rows and payloads.rows[name].tenant == x.tenant:
                REPLACED_PAYLOADS.of(context.state)[x.tenant, name] = context.now


class RetainReplacedPayloads(InternalCommand, frozen=True, tag=213):
    """Retains replaced payloads that the history scan started at `began` found to be still in use."""

    tenant: str
    began: float
    names: list[bytes]

    def apply(self, context: ApplyContext) -> None:
        replaced = REPLACED_PAYLOADS.of(context.state)
        for name in self.names:
            if replaced.get((self.tenant, name), math.inf) <= self.began:
                del replaced[self.tenant, name]


class DropReplacedPayloads(InternalCommand, frozen=True, tag=214):
    """Deletes replaced payloads to which the history scan found no reference.

    Returns how many of them remain because of executions that are live, or that ended after the scan started.
    """

    tenant: str
    began: float
    names: list[bytes]

    def apply(self, context: ApplyContext) -> int:
        replaced, payloads, staying = REPLACED_PAYLOADS.of(context.state), context.state.payloads, 0
        for name in self.names:
            if replaced.get((self.tenant, name), math.inf) <= self.began:
                del replaced[self.tenant, name]
                payloads.drop([name], self.began + context.state.limits.payloads.history_keep_s)
                staying += name in payloads.rows
        return staying
