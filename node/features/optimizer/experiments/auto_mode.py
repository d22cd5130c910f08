"""Auto mode: tries suggestions that cannot change a result, on behalf of the user who turned it on."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from node.authorization.caller import NODE_SUBJECT, Caller
from node.authorization.tenants import name_of
from node.coordinator.leader.security.authorizer import workflow_of
from node.coordinator.state.auth.change_requests import AGREED, WAITING
from node.coordinator.state.cost.usage import DAY_S
from node.coordinator.state.tables import encode
from node.features.optimizer import lifecycle
from node.features.optimizer.experiments.delegation import check_auto_mode
from node.features.optimizer.experiments.planning import DEFAULT_TERMS, budget_objection, estimate_duration_s
from node.features.optimizer.rows import EXPERIMENT_TIMEOUT_S, Experiment, Suggestion, tried_at_once_max
from node.features.optimizer.state import SetAutoMode, StartExperiment, suggestions_row, track_record_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log: Final = logging.getLogger(__name__)

AUTO_KINDS: Final = frozenset({"retries", "timeouts", "hedging", "sizes", "placement", "concurrency"})
"""The only kinds that auto mode tries, even if another rule marks its suggestion as safe."""


async def advance(leader: Coordinator, key: str, *, may_start: bool) -> None:
    """Start the next experiment, or turn auto mode off if its user has lost access.

    Raises the errors of a proposal.
    """
    state, (tenant, id) = leader.state, name_of(key)
    row = suggestions_row(state, key)
    if row.auto is None:
        return
    caller, why, is_permanent = check_auto_mode(leader, key, row.auto)
    if is_permanent:
        command = SetAutoMode(key, "", None, why[: lifecycle.TEXT_CHARS])
        await leader.commands.propose(command, size=len(why), caller=Caller(NODE_SUBJECT, tenant, "", ""))
        log_fields = {"event": "optimizing.auto_off", "tenant": tenant, "workflow": id, "why": why}
        log.warning("suggestions are no longer tried automatically", extra=log_fields)
    elif caller is not None and may_start and (numbers := next_round(leader, key)):
        experiment = Experiment(
            (numbers,), DEFAULT_TERMS, row.auto.caller, "", True, leader.cluster_clock.now()
        )
        start_command = StartExperiment(key, "", experiment)
        await leader.commands.propose(start_command, size=len(encode(start_command)), caller=caller)


def next_round(leader: Coordinator, key: str) -> tuple[int, ...]:
    """Return the suggestion numbers to try next.

    There are none while a release or a change request is open. There are also none if the analysis is old, because the
    workflow's callers may have changed.
    """
    state, row = leader.state, suggestions_row(leader.state, key)
    workflow = state.workflows[key]
    if (
        row.trying is not None
        or workflow.running is not None
        or workflow.current.version != row.seen.version
        or leader.cluster_clock.now() >= row.looked_at + DAY_S
    ):
        return ()
    rounds = lifecycle.group_into_rounds(each for each in row.suggestions if _is_eligible(leader, key, each))
    if not rounds or _has_change_request(leader, key):
        return ()
    return rounds[0][:tried_at_once_max]


def _is_eligible(leader: Coordinator, key: str, suggestion: Suggestion) -> bool:
    row, finding, now = suggestions_row(leader.state, key), suggestion.found, leader.cluster_clock.now()
    # A stopped suggestion needs a new analysis. If its release was refused, that must be a day later.
    stopped = [
        each.at + DAY_S * (not each.version)
        for each in row.outcomes
        if each.result.number == suggestion.number
    ]
    return (
        finding.kind in AUTO_KINDS
        and not finding.needs_person
        and suggestion.version == row.seen.version  # Otherwise the rule has not seen this definition.
        and not lifecycle.was_live(row, finding)
        and not track_record_of(leader.state, key).hides(finding.kind, now)
        and all(at < row.looked_at for at in stopped)
        and estimate_duration_s([suggestion], DEFAULT_TERMS, row.seen.rate) < EXPERIMENT_TIMEOUT_S
        and not budget_objection(leader.state, key, [suggestion], now, or_warned=True)
    )


def _has_change_request(leader: Coordinator, key: str) -> bool:
    """Return whether the workflow has an open change request, which a new version would invalidate."""
    tenant, id = name_of(key)
    resource = str(workflow_of(id))
    return any(
        owner == tenant and each.thing == resource and each.status in (WAITING, AGREED)
        for (owner, _), each in leader.state.requests.items()
    )
