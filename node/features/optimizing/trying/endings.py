"""What the moves of a label tell of a release that tries suggestions: when both versions got starts, how it ended."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from node.coordinator.run import judge
from node.coordinator.state.releases import DRAWS
from node.coordinator.state.workflows import Move, Workflow
from node.features.optimizing import rows
from node.features.optimizing.rows import Result, Trying
from node.features.optimizing.state import EndRound
from node.features.optimizing.trying.inquiries import Stretch
from thaiyyal.names import LIVE

_ENDS: Final = (judge.COMPLETE, judge.TURN_BACK, judge.EXPIRE, judge.GIVE_WAY, "rollback")


class Story(NamedTuple):
    """`end`: None while it goes on, and where that move is forgotten."""

    stretches: list[Stretch]
    end: Move | None


def story_of(workflow: Workflow, trying: Trying, until: float) -> Story:
    """Nothing later than `until` is in its stretches."""
    moves = [each for each in workflow.moves if each.number > trying.release and each.label == LIVE]
    end = next((each for each in moves if each.action in _ENDS), None)
    grown = [
        each for each in moves if each.action == judge.GROW and (end is None or each.number < end.number)
    ]
    steps = [(trying.since, trying.terms.shares[0]), *((each.at, each.share) for each in grown)]
    ends = [*(each.at for each in grown), until if end is None else end.at]
    stretches = [
        Stretch(since, min(over, until), share / DRAWS)
        for (since, share), over in zip(steps, ends, strict=True)
        if share < DRAWS and since < until
    ]
    return Story(stretches, end)


def all_so(
    key: str,
    trying: Trying,
    outcome: str,
    text: str,
    *,
    action: str = "",
    by: str = "",
    goes_on: bool = False,
) -> EndRound:
    """The same outcome for each of the round."""
    results = tuple(Result(number, outcome, text) for number in trying.rounds[0])
    return EndRound(key, trying.release, results, action, by, goes_on)


def with_blame(key: str, trying: Trying, blamed: Mapping[int, Result]) -> EndRound:
    """It is turned back for these; the others of the round are open again."""
    text = f"it was tried together with suggestion {min(blamed)}, which was turned back"
    results = tuple(blamed.get(number) or Result(number, rows.STOPPED, text) for number in trying.rounds[0])
    return EndRound(key, trying.release, results, judge.TURN_BACK, "", True)


def without_blame(key: str, trying: Trying, outcome: str, text: str, action: str) -> EndRound:
    """For what tells of the version, and of no single suggestion. Several are open again, to be tried singly."""
    if len(trying.rounds[0]) == 1:
        return all_so(key, trying, outcome, text, action=action, goes_on=True)
    text = f"turned back together with others, and to be tried by itself: {text}"
    results = tuple(Result(number, rows.STOPPED, text) for number in trying.rounds[0])
    return EndRound(key, trying.release, results, action, "", True, alone=True)


def after_the_end(key: str, workflow: Workflow, trying: Trying, end: Move | None) -> EndRound | None:
    """Of a release that has ended. None: its version is live, and the tables have yet to say what it brings."""
    action, by, why = ("", "", "") if end is None else (end.action, end.mover.by, end.mover.reason)
    if action == judge.TURN_BACK:
        return without_blame(key, trying, rows.TURNED_BACK, why, "")
    if action == "rollback":
        return all_so(key, trying, rows.ROLLED_BACK, why or "it was rolled back", by=by)
    if action == judge.COMPLETE or workflow.current.version == trying.new:
        return EndRound(key, trying.release, trying.proven, "", by, True) if trying.proven else None
    if action == judge.EXPIRE:
        return all_so(key, trying, rows.GAVE_UP, why, goes_on=True)
    return all_so(key, trying, rows.STOPPED, why or "another version has become live", by=by)
