"""The extension point through which other features work with classified data, without importing the privacy feature."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from node.coordinator.operations import ForkOperation
from node.coordinator.run.value_protection import UNSUPPORTED
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.extensions import Extension
from node.coordinator.state.state import State
from node.errors import Conflict
from node.language.messages import ControlPlan, NewDataKey, WorkflowClassification
from node.values.class_keys import ClassEncryptor, ClassKeys
from node.values.classified_format import DataClasses, KeyScope
from node.values.fields import Plain
from node.values.key_row_format import KeyRow
from thaiyyal.api.workflows.names import VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

NO_KEY: Final = "no key"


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


class ReleasedKeys(Struct, frozen=True, array_like=True):
    """The result of a key request.

    `whys` has one item per lock: None if the keys in `parts` decrypt it, or else the reason that its mask shows next to
    the data classes.
    """

    whys: list[str | None]
    parts: dict[Plain, dict[str, Plain]]

    def __repr__(self) -> str:
        return f"ReleasedKeys({self.whys})"


class ClassifiedData(Extension):
    """Gives access to classifications, key rows and legal holds.

    Without a feature, this class releases no key, and refuses whatever would store a classified value. It raises
    Conflict, because some callers ignore RequestInvalid, and then treat their values as unclassified.
    """

    is_exclusive = True

    def classification_of(
        self, state: State, tenant: str, workflow_id: str, plan: ControlPlan
    ) -> WorkflowClassification | None:
        """Return a workflow's classification, including any that is stored apart from its definition."""
        return plan.marks

    def declared_classification(
        self, state: State, tenant: str, workflow_id: str, plan: ControlPlan
    ) -> WorkflowClassification | None:
        """Return the effective classification in the definition alone."""
        return plan.marks

    def classification_for_start(
        self, state: State, tenant: str, workflow_id: str, pin: VersionPin, plan: ControlPlan
    ) -> WorkflowClassification | None:
        """Return the classification of all versions that a start with this pin may run."""
        return plan.marks

    async def check_classification(
        self, leader: Coordinator, tenant: str, classification: WorkflowClassification
    ) -> None:
        """Raise RequestInvalid or Conflict if values with this classification cannot be encrypted."""
        raise Conflict(UNSUPPORTED)

    def input_classes(
        self, state: State, x: Execution, plan: ControlPlan, row: KeyRow
    ) -> dict[str, DataClasses]:
        """Return the data classes of each input of the execution with this key row."""
        raise Conflict(UNSUPPORTED)

    def inbound_encryption(
        self, state: State, x: Execution, plan: ControlPlan, steps: Iterable[str] | None
    ) -> InboundEncryption | None:
        """Return how to encrypt a value for these steps, or None if the execution is not classified."""
        if x.key_rows:
            raise Conflict(UNSUPPORTED)
        return None

    # ---- key rows ------------------------------------------------------------------------------------------

    def key_row(self, state: State, id: bytes) -> KeyRow | None:
        """Return a key row, or None."""
        return None

    def add_key_row(self, state: State, id: bytes, row: KeyRow) -> None:
        """Add the key row of a stored value, inside `apply`."""
        raise NotImplementedError(UNSUPPORTED)

    def forget_key_row(self, state: State, id: bytes) -> None:
        """Delete the key row of a stored value, inside `apply`."""

    def with_sources(
        self, state: State, tenant: str, key: NewDataKey, sources: Iterable[bytes]
    ) -> NewDataKey:
        """Return a key for copied values that is erased whenever one of the source rows is. Raises Conflict."""
        raise Conflict(UNSUPPORTED)

    # ---- readers -------------------------------------------------------------------------------------------

    def readable_classes(self, leader: Coordinator, tenant: str) -> DataClasses:
        """Return the tenant's data classes that the caller may read in this request."""
        return ()

    async def release_keys(
        self, leader: Coordinator, tenant: str, locks: Sequence[KeyScope], recorded: Collection[KeyScope]
    ) -> ReleasedKeys:
        """Return the keys that the caller may use, after recording the reads that are not in `recorded`."""
        return ReleasedKeys([NO_KEY for _ in locks], {})

    # ---- forks ---------------------------------------------------------------------------------------------

    def check_inline_fork(self, leader: Coordinator, origin: Execution) -> None:
        """Raise Forbidden if the caller may not run a definition of their own on the execution's values."""

    async def check_fork_classification(
        self, leader: Coordinator, origin: Execution, plan: ControlPlan, new: WorkflowClassification | None
    ) -> None:
        """Raise Conflict unless a fork may change from `plan` to a definition with the classification `new`."""
        if new is not None:
            raise Conflict(UNSUPPORTED)

    def check_fork_accepts_values(self, state: State, origin: Execution, plan: ControlPlan) -> None:
        """Raise Conflict if a fork of this execution could not encrypt new inputs or results that need it."""
        if origin.key_rows or plan.marks is not None:
            raise Conflict(UNSUPPORTED)

    def fork_key(
        self, state: State, origin: Execution, plan: ControlPlan, fork: Execution, operation: ForkOperation
    ) -> NewDataKey | None:
        """Check the values that a fork is given, set the key rows that it inherits, and return its own key."""
        if origin.key_rows or plan.marks is not None:
            raise Conflict(UNSUPPORTED)
        return None

    # ---- retention -----------------------------------------------------------------------------------------

    def is_under_legal_hold(self, state: State, id: bytes, row: KeyRow) -> bool:
        """Return whether a legal hold covers this key row directly."""
        return False

    def may_be_restricted(self, state: State, x: Execution) -> bool:
        """Return whether the execution's data may be retained only for a legal hold, and must not be searched."""
        return bool(x.key_rows)

    def legal_hold_times(self, state: State) -> dict[tuple[str, str], float]:
        """Return when each legal hold was placed, by tenant and name."""
        return {}

    def class_retention_s(self, state: State, tenant: str, name: str) -> float | None:
        """Return the retention period of a data class, or None if it has none of its own."""
        return None


def classified_data(state: State) -> ClassifiedData:
    """Return this node's implementation of the extension point."""
    return state.extensions.only(ClassifiedData)
