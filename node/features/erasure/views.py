"""Classes, holds, erasures and scrubs as the API shows them. No digest of a subject is in any of them."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from node.api.render import time_or_null, time_text
from node.coordinator.state.holds import Hold
from node.coordinator.state.state import State
from node.features.erasure.receipts import tally_object
from node.features.erasure.rows import OPEN, SCRUBBING, SCRUBS, Erasure, keepers
from node.features.erasure.survey import Survey, named_max
from node.features.erasure.troubles import Trouble

Shown = dict[str, Any]
Troubles = dict[str, Trouble]

STATUSES: Final = ("erasing", "waiting", "held", "scrubbing", "done", "withdrawn")
_GRACE_S: Final = 86_400.0
_SLOW_S: Final = 600.0
"""A node that is up has scrubbed its disk by then, if it can."""


def status_of(erasure: Erasure) -> str:
    """One of STATUSES: an open one is called by what is in its way."""
    if erasure.status != OPEN:
        return erasure.status
    left = erasure.left
    return "held" if left.held else "waiting" if left.live or left.shared else "erasing"


def is_overdue(state: State, erasure: Erasure, now: float) -> bool:
    """Should somebody look at it?"""
    limits = state.limits.data
    if erasure.status == SCRUBBING:
        return now > erasure.erased_at + (0.0 if erasure.now_at else limits.scrub_after_s) + _GRACE_S
    due = max(erasure.now_at or erasure.at + limits.live_wait_s, erasure.left.until)
    return erasure.status == OPEN and not erasure.left.held and now > due + _GRACE_S


def erasure_object(
    state: State, number: int, erasure: Erasure, now: float, troubles: Troubles, *, whole: bool = True
) -> Shown:
    """`whole`: with its receipt."""
    shown = {
        "id": f"er-{number}",
        "status": status_of(erasure),
        "why": erasure.why,
        "by": erasure.by,
        "now": bool(erasure.now_at),
        "shared": erasure.takes_shared,
        "asked_at": time_text(erasure.at),
        "erased_at": time_or_null(erasure.erased_at or None),
        "ended_at": time_or_null(erasure.ended_at or None),
        "erased": tally_object(erasure.gone),
        "terminated": erasure.terminated,
        "waits_for": _scrub_waits(state, erasure.scrub, now, troubles)
        if erasure.status == SCRUBBING
        else _waits(erasure),
        "overdue": is_overdue(state, erasure, now),
        "may_withdraw": erasure.status == OPEN and not erasure.begun_at,
    }
    return shown | {"receipt": msgspec.json.decode(erasure.receipt or "null")} if whole else shown


def preview_object(survey: Survey) -> Shown:
    """What an erasure would do."""
    return {
        "found": tally_object(survey.found),
        "live": len(survey.live),
        "held": len(survey.held),
        "holds": sorted(survey.holds)[:named_max],
        "shared": [
            {"execution": execution or None, "workflow_id": workflow or None, "key": key or None}
            for execution, workflow, key in survey.shared
        ],
    }


def hold_object(name: str, hold: Hold) -> Shown:
    """Of a subject it says only that it is one."""
    return {
        "name": name,
        "kind": "subject" if hold.subject else "workflow" if hold.workflow else "execution",
        "workflow": hold.workflow or None,
        "execution": hold.execution or None,
        "why": hold.why,
        "by": hold.by,
        "at": time_text(hold.at),
    }


def scrub_object(state: State, now: float, troubles: Troubles) -> Shown:
    """The last one."""
    scrub = SCRUBS.of(state).last
    return {
        "number": scrub.number,
        "begun_at": time_or_null(scrub.begun_at or None),
        "next_at": time_or_null(scrub.due or None),
        "waits_for": _scrub_waits(state, scrub.number, now, troubles),
    }


def _waits(erasure: Erasure) -> list[Shown]:
    left, waits = erasure.left, []
    if left.held:
        text = f"the end of the hold{'s' * (len(left.holds) > 1)} {', '.join(left.holds)}"
        waits.append(_wait("holds", text, left.holds))
    if left.live:
        text = f"{left.live} live execution{'s' * (left.live > 1)}, until {_minute(left.until)} at most"
        waits.append(_wait("executions", text, until=left.until))
    if left.shared and not erasure.takes_shared:
        waits.append(_wait("shared", "a request with --shared: data has come that is about other people too"))
    return waits


def _scrub_waits(state: State, number: int, now: float, troubles: Troubles) -> list[Shown]:
    scrub = SCRUBS.of(state).last
    if scrub.number < number:
        return [_wait("scrub", f"the scrub of the disks at {_minute(scrub.due)}", until=scrub.due)]
    missing = [id for id in keepers(state) if not scrub.has(id, number)]
    away = tuple([id for id in missing if not state.membership.members[id].up])
    told = [id for id in missing if id not in away and id in troubles]
    failed = {id: troubles[id] for id in told if troubles[id].number == scrub.number}
    waits = [
        _wait("disk" if each.is_full else "voters", f"the scrub on {id}: {each.text}", (id,))
        for id, each in failed.items()
    ]
    if busy := tuple([id for id in missing if id not in away and id not in failed]):
        hint = "; the log there says why it takes so long" * (now > scrub.begun_at + _SLOW_S)
        waits.append(_wait("voters", f"the scrub on {', '.join(busy)}{hint}", busy))
    if away:
        text = f"{', '.join(away)} (away): start the node again, or remove it and destroy its disk"
        waits.append(_wait("away", text, away))
    return waits


def _wait(kind: str, text: str, names: tuple[str, ...] = (), *, until: float | None = None) -> Shown:
    return {"kind": kind, "text": text, "names": list(names), "until": time_or_null(until)}


def _minute(moment: float) -> str:
    return f"{time_text(moment)[:16].replace('T', ' ')} UTC"
