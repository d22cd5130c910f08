"""Engines in which one rule about writes or sagas is broken. The payment and saga simulations must find each one."""

from __future__ import annotations

from contextlib import contextmanager
from unittest import mock

from msgspec.structs import replace

from node.api.shared.writes import report as write_report
from node.coordinator.leader.scheduling.dispatcher import Dispatcher
from node.coordinator.run.lifecycle import business_keys, children, termination
from node.coordinator.run.retries import in_doubt_writes, saved_progress
from node.coordinator.run.retries.in_doubt_writes import note_error
from node.coordinator.run.retries.retry_tracking import write_succeeded
from node.coordinator.run.retries.saved_progress import may_continue_loop
from node.coordinator.run.retries.write_errors import may_have_taken_effect
from node.coordinator.run.sagas import cleanup
from node.coordinator.run.sagas.compensations import add_compensation, make_due
from node.coordinator.state.executions.key_index import KeyIndex
from tests.patching import replaced


def _only_unanswered(error, step):
    return error.code != "http_status" and may_have_taken_effect(error, step)


def _only_the_last_error(level, program, attempt, error):
    is_in_doubt = may_have_taken_effect(error, program.last_steps[attempt.segment])
    if not is_in_doubt:
        attempt.is_unsure = False
    return is_in_doubt


def _forgetting_after_a_refusal(t, x, program, scope, attempt, error, **options):
    if error is not None and not _only_the_last_error(t.state.level, program, attempt, error):
        write_succeeded(x, program.last_steps[attempt.segment], scope.path)
    note_error(t, x, program, scope, attempt, error, **options)


def _unless_terminated(t, x, program, scope, attempt, error, **options):
    if x.ending != "terminated":
        note_error(t, x, program, scope, attempt, error, **options)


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


def _oldest_first(saga, keys):
    make_due(saga, keys)
    saga.due = dict(sorted(saga.due.items(), key=lambda each: -each[1].number))


def _except_in_loops(t, x, key, entry):
    if not entry.path:
        add_compensation(t, x, key, entry)


def _twice(t, x, key, entry):
    add_compensation(t, x, key, entry)
    if entry.step.startswith("pay") and x.retry_state is None:
        add_compensation(t, x, f"{key} again", replace(entry, values=dict(entry.values)))


@contextmanager
def _key_without_waiting():
    """The engine's own invariant is switched off, so that the simulation's check has to find the fault."""

    def claim(t, x, program):
        t.recorder.begin_recording(x)
        business_keys._take_key(t, x, program)

    with (
        mock.patch.object(business_keys, "_claim_key", claim),
        mock.patch.object(KeyIndex, "check_invariants"),
    ):
        yield


SAGA_MUTANTS = {  # Each has the message that must detect it.
    "the oldest compensation runs first": (lambda: replaced(make_due, _oldest_first), "which depends on it"),
    "loop items are not compensated": (
        lambda: replaced(add_compensation, _except_in_loops),
        "was not compensated",
    ),
    "a compensation runs twice": (lambda: replaced(add_compensation, _twice), "took effect under"),
    "an in-doubt write is ignored": (
        lambda: mock.patch.object(cleanup, "blocking_writes", return_value=()),
        "was in doubt|had not taken effect|without its result",
    ),
    "finally does not run": (
        lambda: mock.patch.object(cleanup, "_start_finally", return_value=False),
        "finally steps of .* did not run",
    ),
    "a start does not wait for its key": (_key_without_waiting, "both hold the key"),
}
