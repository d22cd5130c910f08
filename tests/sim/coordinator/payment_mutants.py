"""Engines from which one rule about repeated writes is removed. The payment simulation must find each of them."""

from __future__ import annotations

from unittest import mock

from node.coordinator.leader.scheduling.dispatcher import Dispatcher
from node.coordinator.run.lifecycle import children, termination
from node.coordinator.run.retries import in_doubt_writes, saved_progress
from node.coordinator.run.retries.in_doubt_writes import note_error
from node.coordinator.run.retries.retry_tracking import write_succeeded
from node.coordinator.run.retries.saved_progress import may_continue_loop
from node.coordinator.run.retries.write_errors import may_have_taken_effect
from node.features.executions.explanations import write_report
from tests.patching import replaced


def _only_unanswered(error, step):
    return error.code != "http_status" and may_have_taken_effect(error, step)


def _only_the_last_error(level, program, attempt, error):
    is_in_doubt = may_have_taken_effect(error, program.last_steps[attempt.segment])
    if not is_in_doubt:
        attempt.is_unsure = False
    return is_in_doubt


def _forgetting_after_a_refusal(t, x, program, scope, attempt, error):
    if error is not None and not _only_the_last_error(t.state.level, program, attempt, error):
        write_succeeded(x, program.last_steps[attempt.segment], scope.path)
    note_error(t, x, program, scope, attempt, error)


def _unless_terminated(t, x, program, scope, attempt, error):
    if x.ending != "terminated":
        note_error(t, x, program, scope, attempt, error)


MUTANTS = {
    "a retry starts a new child": lambda: mock.patch.object(children, "child_link", return_value=None),
    "a cancelled child drops its progress": lambda: mock.patch.object(
        termination, "_is_continuable_child", return_value=False
    ),
    "a while_loop restarts": lambda: replaced(may_continue_loop, lambda t, loop: bool(loop.digest)),
    "a while_loop restarts between rounds": lambda: mock.patch.object(
        saved_progress, "_is_irreplaceable", return_value=False
    ),
    "504 counts as a refusal": lambda: mock.patch.object(
        in_doubt_writes, "may_have_taken_effect", _only_unanswered
    ),
    "a later refusal ends the doubt": lambda: replaced(note_error, _forgetting_after_a_refusal),
    "cancel interrupts writes": lambda: mock.patch.object(Dispatcher, "let_end", Dispatcher.stop),
    "terminate records no doubt": lambda: replaced(note_error, _unless_terminated),
    "the advice ignores children": lambda: mock.patch.object(write_report, "CHILDREN_MAX", 0),
}
