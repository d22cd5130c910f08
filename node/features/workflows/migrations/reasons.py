"""The stored codes and the messages for why a migration refuses an execution, and for its side effects."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.json_fields import Internal, NullIfEmpty


class MigrationFinding(Struct, frozen=True, array_like=True):
    """A refusal or a side effect.

    `other` is the second step, port, input or expression that the message names. It is never a data value.
    """

    reason: str
    step: NullIfEmpty[str] = ""
    other: Internal[str] = ""
    json_properties = ("message",)

    @property
    def message(self) -> str:
        """The user-facing message."""
        text = REFUSALS.get(self.reason) or EFFECTS.get(self.reason, self.reason)
        return text.format(step=self.step, other=self.other)


class CannotMigrate(Exception):
    """Raised when an execution does not fit the new version. Nothing has changed at that point."""

    def __init__(self, reason: str, step: str = "", other: str = "") -> None:
        super().__init__(reason)
        self.finding = MigrationFinding(reason, step, other[:200])


REFUSALS: Final = {
    "language": "the new version has another language level",
    "step_before": "{other} would have to run before {step}, which has begun",
    "step_gone": "{step} has begun, and the new version does not have it in that place",
    "type_changed": "{step} has begun, and has another type in the new version",
    "not_reached": "{step} has begun, and the new version would skip it",
    "loop_changed": "{step} is in the middle of its rounds, and it or a step inside it has changed",
    "outcome_unknown": "it is not known whether {step} took effect: resolve or redrive it, or let the migration "
    "send it again under the same key (--resend-unknown)",
    "child_writes": "{step} has changed, and a second child could repeat what the first one writes: migrate the child",
    "wait_ended": "{step} has changed, and its wait has just ended: migrate again when it has its result",
    "failure_unhandled": "{step} has failed, and nothing takes its failure in the new version",
    "port_unknown": "the result of {step} is sealed or large, so it is not known whether it takes the port {other}",
    "state_not_kept": "{step} has changed shared state that was not kept, and {other} uses that state",
    "signal_kept": "a signal has come early, and could decide {step} past its new rules",
    "inputs": "its inputs do not fit the new version: {other}",
    "default_unseen": "the new default of the input {other} would be missing in `context`, which is filled already",
    "policy_key": "the policy key {other} cannot be computed: the inputs are sealed, or give none",
    "marks": "the new version marks data otherwise ({other}), and a migration seals and unseals nothing",
    "ending": "it is ending",
    "history_full": "its history is full (limit journal_max)",
    "still_running": "{step} ran for longer than the migration waits: migrate again, or wait longer (--hold-for)",
    "not_compiled": "the leader cannot compile one of the two versions: {other}",
    "others": "further reasons",
}
EFFECTS: Final = {
    "begins_anew": "{step} has changed, and begins anew",
    "redriven": "the dead letter of {step} runs again",
    "letter_stays": "the dead letter of {step} stays, since running it again may repeat writes: see what it has "
    "written, then redrive or resolve it",
}
