"""Counts the votes on approvals that need several approvers, or that exclude the execution's initiators.

The leader has checked that each decision is well-formed and comes from an approver's login
(node/coordinator/leader/operations/signals.py). The rest is part of `apply`: who voted, how, and whether the quorum is
reached. With choices, the quorum must pick the same one.

For this reason `by`, `approved` and `choice` are never encrypted. The steps that run next reveal the outcome anyway.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

from node.coordinator.run.approvals.decisions import APPROVAL, has_ended_round, may_still_wait, names_of_login
from node.coordinator.run.approvals.delegation import votes_of
from node.coordinator.run.approvals.initiators import initiators_max
from node.coordinator.run.encoded_values import NIL
from node.coordinator.run.lifecycle.loop_summaries import add_journal_entry
from node.coordinator.run.transition import Transition
from node.coordinator.state.auth.api_tokens import EXTERNAL_LOGIN_PREFIXES
from node.coordinator.state.executions.execution import ApprovalVote, Attempt, Execution, Scope
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.old_levels import level_19
from node.language import codec
from node.language.messages import ApproverRequirements
from node.language.v2.steps.approval_decisions import DECISIONS
from node.language.v2.steps.approval_forms import CHOICE
from node.values.references import ReferenceInvalid, array_of, fields_of, object_of

_APPROVED, _BY, _COMMENT, _AT, _DECISIONS = map(codec.encode, ("approved", "by", "comment", "at", DECISIONS))
_CHOICE: Final = codec.encode(CHOICE)
PLAINTEXT_FIELDS: Final = frozenset({_APPROVED, _BY, _CHOICE})
"""The encoded names of the decision fields that are never encrypted."""


class VoteObjection(NamedTuple):
    """The reason that a vote does not count. With `is_duplicate` the person has already voted, otherwise
    they may not.
    """

    text: str
    is_duplicate: bool = False


def deciders_of(program: Program, attempt: Attempt) -> ApproverRequirements | None:
    """Return an approval's quorum rules, or None if it has none or the step is not an approval."""
    return program.plan.deciders.get(program.segments[attempt.segment].steps[0])


def objection(
    x: Execution, deciders: ApproverRequirements, by: str, attempt: Attempt | None
) -> VoteObjection | None:
    """Return why a vote by this login does not count, or None if it does. `attempt` is the waiting attempt, if any."""
    names = names_of_login(by)
    if deciders.not_starter:
        problem = _initiator_problem(x, by, names)
        if problem is not None:
            return VoteObjection(problem)
    if attempt is None:
        return None
    for login in [each.by for each in attempt.decided or ()]:
        if not names.isdisjoint(names_of_login(login)):
            return VoteObjection(f"{by} has already decided{f', as {login}' if login != by else ''}", True)
    if deciders.needed > 1 and (problem := votes_of(attempt).why_no_vote(by)):
        return VoteObjection(problem)
    return None


def _initiator_problem(x: Execution, by: str, names: frozenset[str]) -> str | None:
    if x.started_by is None or len(x.started_by) > initiators_max:
        why = (
            "it was started on an earlier release"
            if x.started_by is None
            else "too many users have retried or forked it"
        )
        return (
            f"the user who started the execution may not decide, and that user is unknown: {why}; start a new "
            "execution"
        )
    for login in x.started_by:
        if not names.isdisjoint(names_of_login(login)):
            return f"{by} started the execution{f', as {login}' if login != by else ''}, so somebody else must decide"
    if x.by_admin and not by.startswith(EXTERNAL_LOGIN_PREFIXES):
        return (
            f"{' or '.join(x.started_by)} started the execution and may create API tokens, so only external logins "
            f"(OpenID Connect or a client certificate) can decide, and {by} is not one"
        )
    return None


def is_surplus_vote(x: Execution, program: Program, name: str, segments: Sequence[int], by: str) -> bool:
    """Return whether this person has already buffered a vote for every approval that may still wait for the signal."""
    if any(program.scope_of[each] or not _has_quorum_rules(program, each) for each in segments):
        return False
    own = _votes_of_login((x.signals or {}).get(name, ()), by)
    return own >= sum(may_still_wait(x, program, each) for each in segments)


def why_not_buffered(
    x: Execution, program: Program, name: str, segments: Sequence[int], by: str
) -> str | None:
    """Return why a signal must not be buffered for these segments, or None if it may be.

    A decision is buffered only for the first round of an approval. Otherwise, a repeated request would decide a round
    that its sender has not seen.
    """
    for segment in segments:
        step = program.segments[segment].steps[0]
        if program.plan.step_types[step] != APPROVAL:
            continue
        if has_ended_round(x, program, segment):
            return f"step {program.plan.step_ids[step]} is past its first round, and its next round is not waiting yet"
        buffered = (x.signals or {}).get(name)
        if not buffered or not program.scope_of[segment]:
            continue
        deciders = program.plan.deciders.get(step)
        if deciders is None or deciders.needed == 1 or _votes_of_login(buffered, by):
            return f"a decision for the first round of step {program.plan.step_ids[step]} is already buffered"
    return None


def has_decided_another_step(x: Execution, segment: int, name: str, by: str) -> bool:
    """Return whether this person may have decided another approval step that has the same signal name."""
    return any(
        closed.signal == name
        and closed.segment != segment
        and closed.outcome is not None
        and (_parse_decision(closed.outcome) is None or _votes_of_login([closed.outcome], by))
        for closed in x.closed or ()
    )


def _votes_of_login(payloads: Sequence[bytes], by: str) -> int:
    names = names_of_login(by)
    return sum(
        parsed is not None and not names.isdisjoint(names_of_login(parsed.by))
        for parsed in map(_parse_decision, payloads)
    )


def _has_quorum_rules(program: Program, segment: int) -> bool:
    return program.segments[segment].steps[0] in program.plan.deciders


# ---- in `apply` ------------------------------------------------------------------------------------------------


class _ParsedDecision(NamedTuple):
    """A decision, parsed from the payload that the leader wrote."""

    by: str
    approved: bool  # True for any choice
    fields: dict[bytes, bytes]
    choice: str = ""


def _parse_decision(payload: bytes) -> _ParsedDecision | None:
    """Parse a signal's payload, or return None if it is not a decision."""
    try:
        fields = dict(fields_of(payload) or ())
        by, choice = codec.decode(fields[_BY]), codec.decode(fields[_CHOICE]) if _CHOICE in fields else ""
        approved = True if choice else codec.decode(fields[_APPROVED])
    except ReferenceInvalid, codec.CodecError, KeyError:
        return None
    is_valid = type(by) is str and type(approved) is bool and type(choice) is str
    return _ParsedDecision(by, approved, fields, choice) if is_valid else None


def does_not_count(x: Execution, program: Program, attempt: Attempt, payload: bytes) -> bool:
    """Return whether a waiting approval's quorum rules reject this signal."""
    deciders = deciders_of(program, attempt)
    return deciders is not None and not _is_valid_vote(x, deciders, attempt, _parse_decision(payload))


def needs_more_votes(program: Program, attempt: Attempt, payload: bytes) -> bool:
    """Return whether the approval needs further votes after this decision."""
    deciders, parsed = deciders_of(program, attempt), _parse_decision(payload)
    if deciders is None or parsed is None or not parsed.approved:
        return False
    return _votes_for_choice(attempt, parsed.choice) + 1 < deciders.needed


def votes_missing(deciders: ApproverRequirements, attempt: Attempt) -> int:
    """Return the minimum number of further votes that the approval needs."""
    return deciders.needed - max(
        [_votes_for_choice(attempt, each.choice) for each in attempt.decided or ()], default=0
    )


def _votes_for_choice(attempt: Attempt, choice: str) -> int:
    return sum(each.choice == choice for each in attempt.decided or ())


def _is_valid_vote(
    x: Execution, deciders: ApproverRequirements, attempt: Attempt, parsed: _ParsedDecision | None
) -> bool:
    return parsed is not None and objection(x, deciders, parsed.by, attempt) is None


def count_decision(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, payload: bytes
) -> bytes | None:
    """Count one decision. Return the value for the step, or None if more votes are needed."""
    deciders, parsed = deciders_of(program, attempt), _parse_decision(payload)
    if deciders is None:
        return payload
    assert parsed is not None, "whoever hands it over has looked"
    at = datetime.fromtimestamp(t.now, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    verdict_field = _CHOICE if parsed.choice else _APPROVED
    fields = [
        (_BY, parsed.fields[_BY]),
        (verdict_field, parsed.fields[verdict_field]),
        (_COMMENT, parsed.fields.get(_COMMENT, NIL)),
        (_AT, codec.encode(at)),
    ]
    first = {name for name, _ in fields}
    fields += [(name, value) for name, value in parsed.fields.items() if name not in first]
    decision = ApprovalVote(parsed.by, object_of(fields), parsed.choice)
    decided = [*(attempt.decided or ()), decision]
    missing = deciders.needed - _votes_for_choice(attempt, parsed.choice) - 1 if parsed.approved else 0
    step = program.plan.step_ids[program.segments[attempt.segment].steps[0]]
    about = {
        "step": step,
        "by": parsed.by,
        "approved": parsed.approved,
        CHOICE: parsed.choice,
        "missing": missing,
    }
    add_journal_entry(
        t, x, program, scope, operation_entry(t.now, "decision_counted", path=scope.path, **about)
    )
    if missing:
        attempt.decided = decided
        t.count_bytes(x, len(decision.value))
        t.retain_payloads(x, decision.value)
        return None
    if deciders.needed == 1:
        return payload
    return object_of([*parsed.fields.items(), (_DECISIONS, _array(decided))])


def count_buffered(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, name: str
) -> bytes | None:
    """Count the still valid buffered signals for a step that starts to wait. The result is as in `count_decision`."""
    deciders = deciders_of(program, attempt)
    buffered = (x.signals or {}).get(name, [])
    if buffered and not level_19.applies(t.state) and has_ended_round(x, program, attempt.segment, name):
        return None  # the buffered decisions were sent for an earlier round
    if deciders is None:
        return take_signal(t, x, name) if buffered else None
    at = 0
    value: bytes | None = None
    while value is None and at < len(buffered):
        if _is_valid_vote(x, deciders, attempt, _parse_decision(buffered[at])):
            value = count_decision(t, x, program, scope, attempt, take_signal(t, x, name, at))
        else:
            at += 1  # it may be for another step of this name
    if value is not None and attempt.decided:
        drop_votes(t, x, attempt)
    return value


def encode_votes(attempt: Attempt) -> bytes:
    """Encode the votes so far, which the step receives if it times out."""
    return object_of([(_DECISIONS, _array(attempt.decided))]) if attempt.decided else NIL


def drop_votes(t: Transition, x: Execution, attempt: Attempt) -> None:
    """Discard the votes of an attempt whose wait has ended."""
    t.count_bytes(x, -sum([len(each.value) for each in attempt.decided or ()]))
    attempt.decided = None


def pending_vote_bytes(x: Execution) -> int:
    """Return the total size of an execution's votes on approvals that have not reached their quorum."""
    return sum(
        len(each.value)
        for scope in scopes_of(x)
        for attempt in scope.attempts.values()
        for each in attempt.decided or ()
    )


def _array(decided: Sequence[ApprovalVote]) -> bytes:
    return array_of([each.value for each in decided])


def take_signal(t: Transition, x: Execution, name: str, at: int = 0) -> bytes:
    """Remove and return the buffered signal at index `at`, by default the oldest."""
    signals = x.signals or {}
    payload = signals[name].pop(at)
    if not signals[name]:
        del signals[name]
    t.count_bytes(x, -len(payload))
    return payload
