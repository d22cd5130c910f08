"""Defines how manual interventions appear in the audit log.

A manual intervention is an API call by which a person overrides what a workflow would have done: an edited input, a
supplied result, a skipped step, a purged dead letter, a fork with changes, or a migration.
"""

from __future__ import annotations

import re
from typing import Final, Literal

from node.coordinator.run.commands.dead_letters import (
    PurgeDeadLettersCommand,
    RedriveDeadLettersCommand,
    ResolveDeadLetterCommand,
)
from node.coordinator.run.commands.operations import Fork, ForkAt, Revive, SkipStep
from node.coordinator.run.transition import Transition
from node.coordinator.state.audit.audit_records import AuditRecord
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.effects import CommandResponse

InterventionKind = Literal["edited_input", "supplied_result", "skip", "purge", "changed_fork", "migration"]
Wrapped = (
    SkipStep
    | Revive
    | RedriveDeadLettersCommand
    | PurgeDeadLettersCommand
    | ResolveDeadLetterCommand
    | Fork
    | ForkAt
)

KINDS_BY_ACTION: Final[dict[str, InterventionKind]] = {
    "continueExecution": "edited_input",
    "redriveDeadLetters": "edited_input",
    "resolveDeadLetter": "supplied_result",
    "resolveWrite": "supplied_result",
    "skipStep": "skip",
    "purgeDeadLetters": "purge",
    "forkExecution": "changed_fork",
    "startMigration": "migration",
}
"""The audit actions that can be interventions. `intervention_kind` decides whether a record is one."""
CHANGED: Final = "changed "
"""The prefix of `about` in the record of a redrive or fork that changes something."""
_EXECUTION: Final = re.compile(r"execution (\S+), ")


class Intervene(Command, frozen=True, tag=485):
    """Applies a command, and writes an audit record that describes the intervention.

    The commands' own records cannot change, because a replica of any version must compute the same hash chain. Those
    records omit the execution of a dead letter and the changes of a fork, and call the skip of a failed step a retry.
    """

    command: Wrapped
    about: str

    def apply(self, t: Transition) -> CommandResponse:
        return self.command.apply(t)

    def audit_description(self) -> AuditDescription:
        description = self.command.audit_description()._replace(about=self.about)
        return description._replace(action="skipStep") if isinstance(self.command, Revive) else description


def intervention_kind(record: AuditRecord) -> InterventionKind | None:
    """Return the kind of intervention that an audit record shows, or None if it shows none."""
    if record.action == "continueExecution" and not record.about.endswith(("with an input", "…")):
        return None  # A long step ID can truncate the text, so a truncated record counts as an edit.
    if record.action in ("redriveDeadLetters", "forkExecution") and not record.about.startswith(CHANGED):
        return None
    return KINDS_BY_ACTION.get(record.action)


def affected_execution(record: AuditRecord) -> str | None:
    """Return the ID of the execution that an intervention changed or created, or None if its record names none."""
    if record.action in ("continueExecution", "skipStep", "resolveWrite", "forkExecution"):
        return record.target
    found = _EXECUTION.search(record.about)
    return found[1] if found else None
