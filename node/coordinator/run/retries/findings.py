"""Stores a person's finding about a step, and hands the supplied result to the step when it runs again.

Findings are identified by step ID and loop path, so they apply at any depth of loops, and to the calls of a function.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from node.coordinator.run.retries.retry_tracking import resolved_by_person, retry_state_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Attempt, BreakpointStop, Execution, Scope
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_entry, operation_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import Finding, RetainedKey, RetryState, place_key

_Place = tuple[str, tuple[int, ...]]
_MAY_HAVE_SENT: Final = (EntryKind.REDRIVEN, EntryKind.ATTEMPT_FAILED, EntryKind.FAILED, EntryKind.DEAD)


def end_doubt(x: Execution, step: str, path: tuple[int, ...]) -> None:
    """End the doubt about a write. It retains its idempotency key, in case the person is wrong."""
    state, place = retry_state_of(x), place_key(step, path)
    if (write := state.in_doubt.pop(place, None)) is not None:
        state.retained_keys[place] = RetainedKey(step, path, write.key_suffix)


def add_to_record(x: Execution, program: Program, finding: Finding) -> None:
    """Add a finding to the record of an ended execution. The leader does this to a copy, which it then proposes."""
    place = place_key(finding.step, finding.path)
    if place in retry_state_of(x).in_doubt:
        end_doubt(x, finding.step, finding.path)
    else:
        resolved_by_person(
            x, program, program.segment_of(program.plan.step_ids.index(finding.step)), finding.path
        )
    retry_state_of(x).findings[place] = finding
    # A parent can still reopen a completed child to compensate it.
    if x.saga is not None and x.status == "completed" and (entry := x.saga.pending.get(place)) is not None:
        x.saga.size -= entry.size
        if finding.value is None:
            del x.saga.pending[place]
        else:
            entry.values[entry.step] = finding.value
            x.saga.size += entry.size


def _attribution_in(finding: Finding) -> dict[str, Any]:
    """Return who has made the finding and why, for the history."""
    return {"by": finding.by, "claimed_by": finding.claimed_by, "reason": finding.reason}


def resolution_entry(now: float, finding: Finding) -> JournalEntry:
    """Return the journal entry that says who has resolved a write, and how."""
    about = {"step": finding.step, "took_effect": finding.value is not None}
    return operation_entry(now, "write_resolved", path=finding.path, **about, **_attribution_in(finding))


def supplied_entry(now: float, finding: Finding) -> JournalEntry:
    """Return the journal entry that says that a step has taken the result of a finding."""
    about = {"given": True, "resolved": not finding.is_skip or None, **_attribution_in(finding)}
    return operation_entry(now, "step_skipped", path=finding.path, step=finding.step, **about)


def journal_findings(now: float, x: Execution) -> None:
    """Add the journal entries of the writes that were resolved after the execution had ended."""
    findings = x.retry_state.findings if x.retry_state is not None else {}
    for place, finding in list(findings.items()):
        if not finding.is_journaled and not finding.is_skip:
            x.journal.append(resolution_entry(finding.at or now, finding))
        if finding.value is None:
            del findings[place]
        else:
            findings[place] = replace(finding, is_journaled=True)


def finding_for(x: Execution, program: Program, scope: Scope, segment: int) -> Finding | None:
    """Return the finding that supplies the result of the segment's last step, if there is one."""
    if x.retry_state is None or not x.retry_state.findings:
        return None
    finding = x.retry_state.findings.get(place_key(program.last_steps[segment], scope.path))
    return finding if finding is not None and finding.value is not None else None


def supplied_results(x: Execution) -> dict[_Place, bytes]:
    """Return the results that steps take instead of running again: those from people, and those that arrived late."""
    state, found = x.retry_state or RetryState(), dict[_Place, bytes]()
    for key in state.retained_keys.values():
        write = state.lost_writes.get(key.late)
        if write is not None and write.result is not None and write.output in write.result.outputs:
            found[key.step, key.path] = write.result.outputs[write.output]
    return found | {(each.step, each.path): each.value for each in state.findings.values() if each.value}


def writes_without_effect(x: Execution, program: Program) -> set[_Place]:
    """Return the writes of an ended execution that were resolved as having had no effect, and not sent again."""
    if not x.status:
        return set()
    state, found, done = x.retry_state or RetryState(), set[_Place](), set[_Place]()
    for entry in x.journal if x.migrated is None else ():
        about = operation_of(entry) if entry.kind == EntryKind.OPERATION else {}
        if about.get("event") == "write_resolved":
            (done if about["took_effect"] else found).add((about["step"], entry.path))
        elif "generation" in about or entry.kind in _MAY_HAVE_SENT:
            found.clear()
        elif entry.kind in (EntryKind.DONE, EntryKind.RESOLVED):
            done.add((program.last_steps[entry.segment], entry.path))
    # The journal may omit the later attempts of a loop iteration.
    found = {place for place in found if not place[1]}
    found.update([(each.step, each.path) for each in state.findings.values() if each.value is None])
    return found - done - {(each.step, each.path) for each in state.in_doubt.values()}


def store_finding(t: Transition, x: Execution, finding: Finding) -> None:
    """Store the result for a step of a live execution. It stays until the step is done, so it survives a failure."""
    t.retain_payloads(x, finding.value or b"")
    retry_state_of(x).findings[place_key(finding.step, finding.path)] = finding


def has_had_no_effect(x: Execution, finding: Finding) -> bool:
    """Return whether the finding skips a step that was not in doubt, which therefore needs no compensation."""
    return finding.is_skip and place_key(finding.step, finding.path) not in retry_state_of(x).retained_keys


def override_result(t: Transition, x: Execution, attempt: Attempt, step: str, value: bytes) -> None:
    """Make the attempt's task use `value` instead of running `step`.

    A runner then computes what the leader cannot: the steps before it in the task, and the branches after it.
    """
    stop = attempt.stop or BreakpointStop(step)
    t.count_bytes(x, len(value) - len(stop.results.get(step, b"")))
    t.retain_payloads(x, value)
    attempt.stop = replace(stop, results=stop.results | {step: value})
    attempt.is_unsure = False
