"""What a call that waits would do to a label of a workflow. Its body has a number; whoever agrees needs the steps."""

from __future__ import annotations

from typing import Final
from urllib.parse import unquote

import msgspec

from node.api.holding import Kept
from node.api.workflow_names import LabelName, VersionOrLabel
from node.coordinator.state.state import State
from node.coordinator.state.workflows import Label, Workflow
from node.values.fields import Plain
from thaiyyal.names import LIVE

_LABEL_IN_PATH: Final = ("putWorkflowLabel", "deleteWorkflowLabel")
MOVES_LABEL: Final = ("releaseWorkflow", "goOnWithRelease", "rollBackWorkflow", *_LABEL_IN_PATH)


class MoveView(msgspec.Struct, frozen=True, array_like=True):
    """Versions are 0, and their definitions empty, for none. For a label that is new, `before` is what is live."""

    label: str
    old: int
    new: int
    before: Plain
    after: Plain


class _Body(msgspec.Struct):
    label: LabelName = LIVE
    version: VersionOrLabel = 0


def asked_in(kept: Kept) -> tuple[str, int | str] | None:
    """(label, version) as a call names them. None: it moves no label, or will be refused for its body."""
    if kept.operation not in MOVES_LABEL:
        return None
    try:
        has_body = kept.method != "DELETE" and kept.body.strip()
        body = msgspec.json.decode(kept.body, type=_Body) if has_body else _Body()
    except (ValueError, msgspec.DecodeError, RecursionError):
        return None
    label = body.label
    if kept.operation in _LABEL_IN_PATH:
        label = unquote(kept.target.partition("?")[0].rpartition("/")[2])
    return label[:100], body.version


def move_of(
    state: State, workflow: Workflow, operation: str, label: str, version: int | str
) -> MoveView | None:
    """None: there is nothing to move."""
    if isinstance(version, str):
        version = workflow.pointers[version].version if version in workflow.pointers else 0
    at = workflow.pointers.get(label)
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
    if workflow.numbered(old if operation == "deleteWorkflowLabel" else new) is None:
        return None
    return with_definitions(state, workflow, label, old, new)


def with_definitions(state: State, workflow: Workflow, label: str, old: int, new: int) -> MoveView:
    """A move from one version to another."""
    before, after = (
        state.definitions[version.plan].payload if (version := workflow.numbered(number)) else b""
        for number in (old or workflow.pointers.get(LIVE, Label(0)).version, new)
    )
    return MoveView(label, old, new, before, after)
