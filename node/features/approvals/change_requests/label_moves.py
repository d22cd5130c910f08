"""Previews how a change request would move a workflow label.

The request has only a version number, but approvers need to see the definitions.
"""

from __future__ import annotations

from typing import Final
from urllib.parse import unquote

import msgspec

from node.api.change_requests.capture import CapturedCall
from node.api.requests.workflow_names import LabelName, VersionOrLabel
from node.coordinator.state.resources.workflows import StoredWorkflow, VersionLabel
from node.coordinator.state.state import State
from node.values.fields import Plain
from thaiyyal.api.workflows.names import LIVE

_LABEL_IN_PATH: Final = ("putWorkflowLabel", "deleteWorkflowLabel")
LABEL_OPERATIONS: Final = ("releaseWorkflow", "goOnWithRelease", "rollBackWorkflow", *_LABEL_IN_PATH)


class LabelMovePreview(msgspec.Struct, frozen=True, array_like=True):
    """A label's old and new versions, with their definitions.

    A missing version is 0, and its definition is empty. For a new label, `before` is the live definition.
    """

    label: str
    old: int
    new: int
    before: Plain
    after: Plain


class _Body(msgspec.Struct):
    label: LabelName = LIVE
    version: VersionOrLabel = 0


def parse_label_move(stored_call: CapturedCall) -> tuple[str, int | str] | None:
    """Return the label and version that a call names, or None if it moves no label or its body is invalid."""
    if stored_call.operation not in LABEL_OPERATIONS:
        return None
    try:
        has_body = stored_call.method != "DELETE" and stored_call.body.strip()
        body = msgspec.json.decode(stored_call.body, type=_Body) if has_body else _Body()
    except ValueError, msgspec.DecodeError, RecursionError:
        return None
    label = body.label
    if stored_call.operation in _LABEL_IN_PATH:
        label = unquote(stored_call.target.partition("?")[0].rpartition("/")[2])
    return label[:100], body.version


def preview_label_move(
    state: State, workflow: StoredWorkflow, operation: str, label: str, version: int | str
) -> LabelMovePreview | None:
    """Return the move that an operation would make, or None if there is nothing to move."""
    if isinstance(version, str):
        version = workflow.effective_labels[version].version if version in workflow.effective_labels else 0
    at = workflow.effective_labels.get(label)
    old, new = at.version if at is not None else 0, version
    if operation == "goOnWithRelease":
        if (release := workflow.running) is None:
            return None
        label, old, new = release.label, release.old, release.new
    elif operation == "rollBackWorkflow":
        if (release := workflow.release_of(label)) is not None:
            old, new = release.new, release.old
        else:
            new = at.before[-1] if at is not None and at.before else 0
    if workflow.find_version(old if operation == "deleteWorkflowLabel" else new) is None:
        return None
    return with_definitions(state, workflow, label, old, new)


def with_definitions(
    state: State, workflow: StoredWorkflow, label: str, old: int, new: int
) -> LabelMovePreview:
    """Build the preview of a move between two versions."""
    before, after = (
        state.definitions[version.plan].payload if (version := workflow.find_version(number)) else b""
        for number in (old or workflow.effective_labels.get(LIVE, VersionLabel(0)).version, new)
    )
    return LabelMovePreview(label, old, new, before, after)
