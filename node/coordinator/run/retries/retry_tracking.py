"""Updates an execution's `RetryState` when a step finishes, or when a person retries or resolves it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import (
    ChildLink,
    Finding,
    InDoubtWrite,
    LostLoop,
    RetainedKey,
    RetryState,
    place_key,
)
from node.coordinator.state.executions.saga import Compensation

Path = tuple[int, ...]
AnyEntry = InDoubtWrite | Finding | RetainedKey | ChildLink | LostLoop | Compensation

REPLACED: Final = "\n"
"""Starts the dictionary key of an entry whose step got an edited input. Such an entry is shown, but never reused."""


def retry_state_of(x: Execution) -> RetryState:
    """Return the execution's retry state, which is created when it is first needed."""
    if x.retry_state is None:
        x.retry_state = RetryState()
    return x.retry_state


def child_link(x: Execution, program: Program, segment: int, path: Path) -> ChildLink | None:
    """Return the link to the child that the segment has started, if there is one."""
    if x.retry_state is None:
        return None
    return x.retry_state.children.get(place_key(program.first_steps[segment], path))


def is_lost(x: Execution, program: Program, segment: int, path: Path) -> bool:
    """Return whether the segment is a loop whose progress is no longer known."""
    state = x.retry_state
    return state is not None and place_key(program.first_steps[segment], path) in state.lost_loops


def mark_lost(x: Execution, step: str, path: Path) -> None:
    """Prevent a loop from running again."""
    retry_state_of(x).lost_loops[place_key(step, path)] = LostLoop(step, path)


def belongs_to(program: Program, segment: int, path: Path) -> Callable[[AnyEntry], bool]:
    """Return a test for entries of the segment itself, or of a step in its loop."""
    steps = {program.first_steps[segment], program.last_steps[segment]}
    if (body := program.segments[segment].body) is not None:
        steps.update(program.steps_in(body))
    return lambda entry: entry.step in steps and entry.path[: len(path)] == path


def write_succeeded(x: Execution, step: str, path: Path) -> None:
    """End the doubt about a write, because an attempt under the same key has succeeded."""
    if x.retry_state is not None:
        x.retry_state.in_doubt.pop(place_key(step, path), None)


def segment_done(x: Execution, program: Program, segment: int, path: Path) -> None:
    """Drop the entries that only a retry of this segment would need. In-doubt writes stay visible."""
    state = x.retry_state
    assert state is not None, "the caller has checked"
    key = place_key(program.first_steps[segment], path)
    state.lost_loops.pop(key, None)
    if state.retained_keys or state.findings:
        state.retained_keys.pop(place_key(program.last_steps[segment], path), None)
        state.findings.pop(place_key(program.last_steps[segment], path), None)
    if key in state.children and not state.children[key].may_be_in_doubt:
        del state.children[key]
    # Nested loops are left to the outermost one, so that the entries are not scanned for each iteration.
    if not path and program.segments[segment].body is not None:
        is_inside = belongs_to(program, segment, path)
        state.lost_loops = _without(state.lost_loops, is_inside)
        state.retained_keys = _without(state.retained_keys, is_inside)
        state.findings = _without(state.findings, is_inside)
        state.children = _without(state.children, lambda link: is_inside(link) and not link.may_be_in_doubt)
    if not state.size and not state.loop_edits:
        x.retry_state = None


def resolved_by_person(x: Execution, program: Program, segment: int, path: Path) -> None:
    """Drop all entries of a segment for which a person has supplied the result."""
    if (state := x.retry_state) is not None:
        is_resolved = belongs_to(program, segment, path)
        state.in_doubt = _without(state.in_doubt, is_resolved)
        state.children = _without(state.children, is_resolved)
        state.lost_loops = _without(state.lost_loops, is_resolved)
        state.retained_keys = _without(state.retained_keys, is_resolved)


def resolved_by_key(x: Execution, key: str) -> None:
    """End the doubt about one write, or about the writes of one child. A retry still continues that child."""
    if (state := x.retry_state) is not None:
        state.in_doubt.pop(key, None)
        if key in state.retained_keys and state.retained_keys[key].late:  # That result has been compensated.
            del state.retained_keys[key]
        if key in state.children:
            state.children[key].may_be_in_doubt = False


def retried_by_person(x: Execution, is_retried: Callable[[AnyEntry], bool] | None = None) -> None:
    """Allow cancelled children to be continued: all of them, or those that `is_retried` selects."""
    for link in x.retry_state.children.values() if x.retry_state is not None else ():
        if is_retried is None or is_retried(link):
            link.is_manual_retry = True


def redriven_by_person(x: Execution, program: Program, segment: int, path: Path) -> None:
    """Allow the cancelled children of one dead letter to be continued. Only a loop needs a scan of all links."""
    if program.segments[segment].body is not None:
        retried_by_person(x, belongs_to(program, segment, path))
    elif (link := child_link(x, program, segment, path)) is not None:
        link.is_manual_retry = True


def drop_findings(x: Execution, program: Program, segment: int, path: Path) -> None:
    """Drop the results that people have supplied for a segment or its loop, because its input has changed."""
    if x.retry_state is not None and x.retry_state.findings:
        x.retry_state.findings = _without(x.retry_state.findings, belongs_to(program, segment, path))


def input_replaced(x: Execution, program: Program, segment: int, path: Path) -> None:
    """Let a step whose input has changed use a new key, or start a new child."""
    if (state := x.retry_state) is None:
        return
    key = place_key(program.last_steps[segment], path)
    state.retained_keys.pop(key, None)
    drop_findings(x, program, segment, path)
    if (write := state.in_doubt.pop(key, None)) is not None:
        state.in_doubt[REPLACED + key + write.key_suffix] = write
        if x.saga is not None and key in x.saga.pending:  # The earlier write needs a compensation of its own.
            x.saga.pending[REPLACED + key + write.key_suffix] = x.saga.pending.pop(key)
    link = state.children.pop(place_key(program.first_steps[segment], path), None)
    if link is not None and link.may_be_in_doubt:
        state.children[REPLACED + link.execution_id] = link


def _without[E: AnyEntry](entries: Mapping[str, E], is_dropped: Callable[[E], bool]) -> dict[str, E]:
    return {key: entry for key, entry in entries.items() if not is_dropped(entry)}
