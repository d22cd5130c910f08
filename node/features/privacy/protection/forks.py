"""Ensures that a fork neither reveals classified values nor lets them survive an erasure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.scopes import values_of
from node.coordinator.state.state import State
from node.errors import Conflict, Forbidden
from node.features.privacy.protection.inbound import (
    check_classification,
    classification_changed,
)
from node.features.privacy.protection.key_release import first_forbidden_class
from node.features.privacy.protection.key_rows import key_rows_of
from node.features.privacy.protection.workflow_classification import (
    classification_of,
)
from node.language.messages import ControlPlan, NewDataKey, WorkflowClassification
from node.values.classified_format import merge_classes
from node.values.data_subjects import merge_digests

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

fork_origins_max: Final = 64
"""Maximum number of executions whose classified values a chain of forks may hold."""


def check_inline_fork(coordinator: Coordinator, origin: Execution) -> None:
    """Raise Forbidden if the execution has a data class that the caller may not read."""
    if closed := first_forbidden_class(coordinator, origin.key_rows or ()):
        raise Forbidden(
            f"execution {origin.id} contains data of the class {closed}, which you may not read, and an "
            "inline definition could send it anywhere: register the definition, and fork with its `version`"
        )


async def check_fork_classification(
    coordinator: Coordinator, origin: Execution, plan: ControlPlan, new: WorkflowClassification | None
) -> None:
    """Raise Conflict if the new definition classifies its data differently.

    A fork inherits encrypted values unchanged, and its key row follows that of the original execution.
    """
    if new is not None:
        await check_classification(
            coordinator.state, coordinator.signal_cipher.encryption, origin.tenant, new
        )
    old = (
        classification_of(coordinator.replica.state, origin.tenant, origin.workflow_id, plan)
        or WorkflowClassification()
    )
    declared = new or WorkflowClassification()
    if (old.subjects, old.inputs) != (declared.subjects, declared.inputs) or (
        new is not None and not origin.key_rows
    ):
        raise Conflict(
            "this definition classifies its data (`class`, `subject`) differently from execution "
            f"{origin.id}, and a fork cannot encrypt or decrypt existing values: start a new execution"
        )


def check_fork_values(
    state: State, origin: Execution, plan: ControlPlan, key: NewDataKey | None, *, has_results: bool
) -> None:
    """Raise Conflict if values supplied to a fork would survive the erasure of their data subject."""
    if not origin.key_rows:
        if classification_of(state, origin.tenant, origin.workflow_id, plan) is not None:
            raise Conflict(
                f"execution {origin.id} is older than the classification of its workflow, so a fork would "
                "not be encrypted: run `thaiyyal-node privacy reclassify` first"
            )
        return
    row = key_rows_of(state).get(origin.key_rows[0])
    if (
        has_results
        and key is not None
        and row is not None
        and merge_digests(row.subjects, key.subjects) != row.subjects
    ):
        raise Conflict(
            "a fork whose inputs identify another person cannot have `results`: fork from an earlier step"
        )


def forked_key(state: State, origin: Execution, fork: Execution, key: NewDataKey | None) -> NewDataKey | None:
    """Return a fork's key row. A fork that inherits any value also inherits the original's key rows.

    Raises RequestInvalid or Conflict.
    """
    if not origin.key_rows:
        return None
    if key is None:
        raise classification_changed()
    if fork.context != origin.context and not any(values_of(replace(fork, context=None))):
        return key
    if len(origin.key_rows) >= fork_origins_max:
        raise Conflict(
            f"execution {origin.id} contains values from {fork_origins_max} other executions: fork an earlier one"
        )
    fork.key_rows = list(origin.key_rows)
    row = key_rows_of(state).get(origin.key_rows[0])
    return replace(
        key, follows=origin.key_rows[0], classes=merge_classes(key.classes, row.classes if row else ())
    )
