"""Starts a round like any other release: stages the patched version, and releases it as the current caller."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from node.authorization.tenants import name_of
from node.coordinator.engine import RegistrationOptions
from node.coordinator.leader.versions.registry import find_registered
from node.coordinator.state.resources.releases import OutcomeTally
from node.coordinator.state.tables import encode
from node.errors import Conflict
from node.features.optimizer.lifecycle import TEXT_CHARS
from node.features.optimizer.rows import Experiment, Suggestion, WorkflowSuggestions
from node.features.optimizer.state import StartExperiment, StartExperimentRound, suggestions_row
from node.features.workflows.releases.label_moves import LabelMove, LabelMoveRequest
from thaiyyal.api.workflows.names import LIVE

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


def suggestions_in(row: WorkflowSuggestions, numbers: Sequence[int]) -> list[Suggestion]:
    """Return the open suggestions with these numbers, in the given order."""
    return [each for each in map(row.suggestion, numbers) if each is not None]


async def start_round(
    leader: Coordinator, key: str, experiment: Experiment, *, start_command: StartExperiment | None = None
) -> None:
    """Register and release the version for the experiment's current round.

    `start_command` records a new experiment, and is proposed only after all checks pass. An interrupted call can be
    repeated, because the same definition gives the same version. Raises the errors of a registration or a release.
    """
    from node.features.optimizer.patches import PatchInvalid, apply_edits

    tenant, id = name_of(key)
    row, live = suggestions_row(leader.state, key), find_registered(leader.state, tenant, id).current
    suggestions = suggestions_in(row, experiment.rounds[0])
    if row.seen.version != live.version:
        raise Conflict(f"version {live.version} of {id} became live in the meantime")
    payload = leader.state.definitions[live.plan].payload
    edits = [edit for each in suggestions for edit in each.found.edits]
    try:
        after = await leader.definition_cache.offload(len(payload), lambda: apply_edits(payload, edits))
    except PatchInvalid as error:
        raise Conflict(f"the change does not apply to version {live.version} of {id}: {error}") from None
    reason = _reason(experiment, suggestions)
    staged = await leader.workflows.register(
        workflow_id=id,
        payload=after,
        name=live.name,
        description=live.description,
        options=RegistrationOptions(hold=True, reason=reason),
    )
    move = LabelMove(leader, LabelMoveRequest(id, LIVE, live.version, reason), "", to=staged.version)
    command = StartExperimentRound(
        *move.head, move.to, experiment.terms, OutcomeTally(), experiment.rounds[0]
    )
    move.should_propose(command)
    earlier, _ = await move.prepare_release(command, force=False)
    if start_command is not None:
        await leader.commands.propose(start_command, size=len(encode(start_command)))
    await move.propose(replace(command, earlier=earlier))


def _reason(experiment: Experiment, suggestions: Sequence[Suggestion]) -> str:
    titles = "; ".join([f"suggestion {each.number}, {each.found.title}" for each in suggestions])
    return ": ".join(filter(None, ["auto" if experiment.is_auto else experiment.reason, titles]))[:TEXT_CHARS]
