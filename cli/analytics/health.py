"""What `doctor` says of goals, and of the tables on each voter. Of tables that are well it says nothing."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from cli.analytics.asking import gap_text
from cli.analytics.goals import notify_problem, state_of
from cli.analytics.showing import counted, seconds_text, share_text
from cli.findings import Finding, Verdict
from cli.output import one_line, some
from thaiyyal.analytics import Answer
from thaiyyal.client import ApiError, Client, ClientError

behind_warn: Final = timedelta(minutes=5)  # rows are taken over every few seconds
gap_warn: Final = timedelta(days=7)
"""A gap that cannot be closed stays as long as the tables: after a week it is known, and no illness."""
_STATUS_S: Final = 5.0  # a node waits 3 s for a voter
_GOALS_S: Final = 8.0
_TABLES: Final = "analytics"
_GOALS: Final = "goals"
_STATUS: Final = "`thaiyyal-node analytics status`"
_CLOSES: Final = f"It closes by itself: {_STATUS} shows how far that is."
_ABOUT_GAPS: Final = {
    "taking_over": _CLOSES,
    "copying": f"{_CLOSES} The other voters have to be up.",
    "not_taken": "Unless another voter has them, they are lost to the tables. The node's log says what has held the "
    "tables up; a greater history_keep_s gives them more time.",
    "unreadable": "This is a fault of ours: please report it with the node's log.",
    "disk": "They do not come back. To keep more, raise analytics_bytes_max, or keep a copy: "
    "`thaiyyal-node analytics sync DIRECTORY`.",
}
_NO_ILLNESS: Final = ("taking_over", "copying", "disk")


@dataclass(frozen=True, slots=True)
class Heard:
    """`uncounted`: why it is not known how the goals stand."""

    voters: Sequence[Answer] = ()
    goals: Sequence[Answer] = ()
    uncounted: str = ""


async def gather(client: Client) -> Heard:
    """Who may not see them, or asks a node of an earlier release, is told nothing. A node starts a process for this
    only where there are goals."""
    try:
        async with asyncio.timeout(_STATUS_S):
            voters = await client.analytics.status()
    except (ClientError, TimeoutError):
        voters = ()
    try:
        async with asyncio.timeout(_GOALS_S):
            return Heard(voters, (await _goals(client, all_tenants=bool(voters)))["items"])
    except TimeoutError:
        return Heard(voters, uncounted=f"they were not counted within {_GOALS_S:g} s")
    except ApiError as error:
        is_absent = error.status in (401, 403, 404, 405, 409)
        return Heard(voters, uncounted="" if is_absent else error.detail or error.title)
    except ClientError as error:
        return Heard(voters, uncounted=str(error))


async def _goals(client: Client, *, all_tenants: bool) -> Answer:
    try:
        return await client.analytics.goals(all_tenants=all_tenants)
    except ApiError as error:
        if not all_tenants or error.status != 403:
            raise
    return await client.analytics.goals()


def findings(heard: Heard, now: datetime, expected: Collection[str]) -> list[Finding]:
    """`expected`: the nodes that have to answer. Those that are down, or of another release, have checks of their
    own."""
    voters = [voter for voter in heard.voters if voter["is_heard"] or voter["node"] in expected]
    found = of_goals(heard.goals) + of_voters(voters, now)
    if heard.uncounted:
        advice = "Ask for them alone: `thaiyyal-node analytics goal`."
        found.insert(0, Finding(_GOALS, "unknown", one_line(f"not known: {heard.uncounted}"), advice))
    return found


def of_goals(goals: Sequence[Answer]) -> list[Finding]:
    """One for each kind of trouble, or one that there is none."""
    found = []
    if burning := [goal for goal in goals if state_of(goal) == "burning"]:
        goal = burning[0]
        text = f"{_name(goal)} burns: {_burn(goal)}{_also(burning)}"
        advice = (
            f"`{_command(goal, 'goal show', goal['name'])}` says how it is missed, and "
            f"`{_command(goal, 'compare', goal['workflow'])} --last 1h` what has changed."
        )
        found.append(Finding(_GOALS, "warn", text, advice))
    if untold := [goal for goal in goals if notify_problem(goal)]:
        text = f"nobody is told of {_name(untold[0])}: {notify_problem(untold[0])}{_also(untold)}"
        advice = "Mend that, or put the goal with another --notify; it is tried again while the breach lasts."
        found.append(Finding(_GOALS, "warn", text, advice))
    if missed := [goal for goal in goals if state_of(goal) == "missed"]:
        goal = missed[0]
        met = share_text(goal["standing"]["share"])
        text = f"{_name(goal)} does not burn, but its budget is spent: {met} have met it{_also(missed)}"
        advice = f"It comes back as the misses grow old: `{_command(goal, 'goal show', goal['name'])}`."
        found.append(Finding(_GOALS, "warn", text, advice))
    if goals and not found:
        found.append(Finding(_GOALS, "ok", f"{counted(len(goals), 'goal')}, and none burns"))
    return found


def _name(goal: Answer) -> str:
    return str(goal["name"] if goal["tenant"] == "default" else f"{goal['tenant']}/{goal['name']}")


def _command(goal: Answer, verb: str, name: str) -> str:
    tenant = "" if goal["tenant"] == "default" else f"THAIYYAL_TENANT={goal['tenant']} "
    return f"{tenant}thaiyyal-node analytics {verb} {name}"


def _also(goals: Sequence[Answer]) -> str:
    return f" (also {some(map(_name, goals[1:]))})" if goals[1:] else ""


def _burn(goal: Answer) -> str:
    for burn in goal["standing"]["burns"]:
        if burn["burning"]:
            long = burn["long"]
            return f"{long['missed']:,} of {counted(long['executions'], 'execution')} missed it within {long['window']}"
    return "it has recovered, and its breach ends after 10 quiet minutes"


def of_voters(voters: Sequence[Answer], now: datetime, *, all_gaps: bool = False) -> list[Finding]:
    """What is wrong with their tables. Of the gaps for one reason the newest is named, unless `all_gaps`."""
    return [found for voter in voters for found in _of_voter(voter, now)] + _of_gaps(voters, now, all_gaps)


def _of_voter(voter: Answer, now: datetime) -> list[Finding]:
    node, problem = voter["node"], one_line(voter["problem"] or "")
    if not voter["is_heard"]:
        advice = "Other voters answer meanwhile. If the node is up, look into its log."
        return [Finding(_TABLES, "warn", f"{node} does not say how its tables are: {problem}", advice)]
    found = []
    behind = now - datetime.fromisoformat(voter["complete_until"])
    is_behind = behind > behind_warn and voter["untaken"]
    if problem or is_behind:
        waiting = f"{counted(voter['untaken'], 'execution')} to take over"
        state = (
            f"are {seconds_text(behind.total_seconds())} behind, with {waiting}"
            if is_behind
            else "have a problem"
        )
        advice = (
            "Look into its log for the events analytics.*, and at its disk and processor. It catches up by itself; "
            "rows are lost only when they have waited for twice history_keep_s."
        )
        text = f"the tables of {node} {state}" + (f": {problem}" if problem else "")
        found.append(Finding(_TABLES, "warn", text, advice))
    for is_mended in (False, True):
        if files := [each["file"] for each in voter["damaged"] if each["is_mended"] == is_mended]:
            found.append(_damaged(node, files, is_mended=is_mended))
    return found


def _damaged(node: str, files: Sequence[str], *, is_mended: bool) -> Finding:
    text = one_line(f"{node} has set aside {counted(len(files), 'damaged file')}: {some(files)}")
    if is_mended:
        return Finding(_TABLES, "unknown", f"{text}; the rows are back", "Have a look at its disk.")
    advice = (
        "Have a look at its disk. The rows are made again from its history, or copied from another voter; "
        "where neither has them, answers name the gap."
    )
    return Finding(_TABLES, "warn", f"{text}; the rows are not back yet", advice)


def _of_gaps(voters: Sequence[Answer], now: datetime, all_gaps: bool) -> list[Finding]:
    by_reason: dict[str, dict[str, tuple[Answer, list[str]]]] = defaultdict(dict)
    for voter in voters:
        for gap in voter["gaps"]:
            if all_gaps or gap["why"] != "damaged":  # the file is named
                by_reason[gap["why"]].setdefault(gap_text(gap), (gap, []))[1].append(voter["node"])
    found = []
    for why, gaps in by_reason.items():
        newest_first = sorted(gaps.values(), key=lambda each: each[0]["until"], reverse=True)
        more = f" (and {counted(len(gaps) - 1, 'older gap')})" if len(gaps) > 1 and not all_gaps else ""
        for gap, nodes in newest_first if all_gaps else newest_first[:1]:
            is_known = why in _NO_ILLNESS or now - datetime.fromisoformat(gap["until"]) > gap_warn
            verdict: Verdict = "unknown" if is_known else "warn"
            advice = _ABOUT_GAPS.get(why, "Answers name the gap while it lasts.")
            found.append(Finding(_TABLES, verdict, f"on {some(nodes)} {gap_text(gap)}{more}", advice))
    return found
