"""Gives other features access to classifications, key rows and legal holds."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING

import msgspec

from node.cluster.classified_data import ClassifiedData, InboundEncryption, ReleasedKeys
from node.coordinator.operations import ForkOperation
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.state import State
from node.features.privacy.protection import forks
from node.features.privacy.protection.data_classes import CLASSES
from node.features.privacy.protection.inbound import (
    check_classification,
    classes_of_inputs,
    inbound_encryption_for,
    with_sources,
)
from node.features.privacy.protection.key_release import readable_classes, release_keys
from node.features.privacy.protection.key_rows import key_rows_of, why_keys_unusable
from node.features.privacy.protection.legal_holds import HOLDS
from node.features.privacy.protection.workflow_classification import (
    classification_for_start,
    classification_of,
    declared_classification,
)
from node.language.messages import ControlPlan, NewDataKey, WorkflowClassification
from node.values.classified_format import DataClasses, KeyScope
from node.values.key_row_format import KeyRow
from thaiyyal.api.workflows.names import VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ClassifiedDataAccess(ClassifiedData):
    """Implements the extension point with this component's tables."""

    def classification_of(
        self, state: State, tenant: str, workflow_id: str, plan: ControlPlan
    ) -> WorkflowClassification | None:
        return classification_of(state, tenant, workflow_id, plan)

    def declared_classification(
        self, state: State, tenant: str, workflow_id: str, plan: ControlPlan
    ) -> WorkflowClassification | None:
        return declared_classification(state, tenant, workflow_id, plan.hash, plan.marks)

    def classification_for_start(
        self, state: State, tenant: str, workflow_id: str, pin: VersionPin, plan: ControlPlan
    ) -> WorkflowClassification | None:
        return classification_for_start(state, tenant, workflow_id, pin, plan)

    async def check_classification(
        self, leader: Coordinator, tenant: str, classification: WorkflowClassification
    ) -> None:
        await check_classification(leader.state, leader.signal_cipher.encryption, tenant, classification)

    def input_classes(
        self, state: State, x: Execution, plan: ControlPlan, row: KeyRow
    ) -> dict[str, DataClasses]:
        classification = classification_of(state, x.tenant, x.workflow_id, plan) or WorkflowClassification()
        return classes_of_inputs(classification, x, row.classes)

    def inbound_encryption(
        self, state: State, x: Execution, plan: ControlPlan, steps: Iterable[str] | None
    ) -> InboundEncryption | None:
        return inbound_encryption_for(state, x, plan, steps)

    def key_row(self, state: State, id: bytes) -> KeyRow | None:
        return key_rows_of(state).get(id)

    def add_key_row(self, state: State, id: bytes, row: KeyRow) -> None:
        key_rows_of(state).add(id, row)

    def forget_key_row(self, state: State, id: bytes) -> None:
        key_rows_of(state).forget(id)

    def with_sources(
        self, state: State, tenant: str, key: NewDataKey, sources: Iterable[bytes]
    ) -> NewDataKey:
        return with_sources(state, tenant, key, sources)

    def readable_classes(self, leader: Coordinator, tenant: str) -> DataClasses:
        return readable_classes(leader, tenant)

    async def release_keys(
        self, leader: Coordinator, tenant: str, locks: Sequence[KeyScope], recorded: Collection[KeyScope]
    ) -> ReleasedKeys:
        return await release_keys(leader, tenant, locks, recorded)

    def check_inline_fork(self, leader: Coordinator, origin: Execution) -> None:
        forks.check_inline_fork(leader, origin)

    async def check_fork_classification(
        self, leader: Coordinator, origin: Execution, plan: ControlPlan, new: WorkflowClassification | None
    ) -> None:
        await forks.check_fork_classification(leader, origin, plan, new)

    def check_fork_accepts_values(self, state: State, origin: Execution, plan: ControlPlan) -> None:
        forks.check_fork_values(state, origin, plan, None, has_results=False)

    def fork_key(
        self, state: State, origin: Execution, plan: ControlPlan, fork: Execution, operation: ForkOperation
    ) -> NewDataKey | None:
        given = msgspec.msgpack.decode(operation.row, type=NewDataKey) if operation.row else None
        if operation.inputs is not None or operation.results:
            forks.check_fork_values(state, origin, plan, given, has_results=bool(operation.results))
        return forks.forked_key(state, origin, fork, given)

    def is_under_legal_hold(self, state: State, id: bytes, row: KeyRow) -> bool:
        return bool(HOLDS.of(state).of_row(id, row))

    def may_be_restricted(self, state: State, x: Execution) -> bool:
        if not x.key_rows:
            return False
        holds = HOLDS.of(state)
        is_under_legal_hold = bool(holds) and (
            holds.of_execution(x) or any(map(holds.is_reached, x.key_rows))
        )
        return bool(is_under_legal_hold or why_keys_unusable(state, x.key_rows))

    def legal_hold_times(self, state: State) -> dict[tuple[str, str], float]:
        return {key: hold.at for key, hold in HOLDS.of(state).items()}

    def class_retention_s(self, state: State, tenant: str, name: str) -> float | None:
        row = CLASSES.of(state).named(tenant, name)
        return row.keep_s if row is not None else None
