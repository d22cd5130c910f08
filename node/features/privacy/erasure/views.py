"""API views of legal holds, erasures and scrubs. They never contain the digest of a data subject."""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import UNSET

from node.api.responses.render import time_text
from node.coordinator.state.state import State
from node.features.privacy.erasure.receipts import counts_object
from node.features.privacy.erasure.responses import (
    ErasureView,
    ErasureWait,
    HoldView,
    ScrubView,
    SharedData,
    SurveyView,
    ViewObject,
    WaitKind,
    view_object,
)
from node.features.privacy.erasure.rows import (
    OPEN,
    SCRUBBING,
    SCRUBS,
    Erasure,
    ErasureKey,
    old_copies_of,
    replica_nodes,
)
from node.features.privacy.erasure.scrub_failures import ScrubFailure
from node.features.privacy.erasure.survey import ErasureSurvey
from node.features.privacy.protection.legal_holds import LegalHold

ScrubFailures = dict[str, ScrubFailure]

_GRACE_S: Final = 86_400.0
_SLOW_S: Final = 600.0
"""The time within which a healthy node is expected to finish a scrub."""


def status_of(erasure: Erasure) -> str:
    """Return one of STATUSES. The status of an open erasure depends on what blocks it."""
    if erasure.status != OPEN:
        return erasure.status
    blockers = erasure.left
    return "held" if blockers.held else "waiting" if blockers.live or blockers.shared else "erasing"


def is_overdue(state: State, erasure: Erasure, now: float) -> bool:
    """Return whether an erasure is more than a day late, and needs an operator's attention."""
    limits = state.limits.data
    if erasure.status == SCRUBBING:
        return now > erasure.erased_at + (0.0 if erasure.now_at else limits.scrub_after_s) + _GRACE_S
    due = max(erasure.now_at or erasure.at + limits.live_wait_s, erasure.left.until)
    return erasure.status == OPEN and not erasure.left.held and now > due + _GRACE_S


def erasure_object(
    state: State,
    key: ErasureKey,
    erasure: Erasure,
    now: float,
    failures: ScrubFailures,
    *,
    whole: bool = True,
) -> ViewObject:
    """Return the API view of an erasure. `whole` includes its receipt."""
    return view_object(
        ErasureView(
            id=f"er-{key[1]}",
            status=status_of(erasure),
            why=erasure.why,
            by=erasure.by,
            now=bool(erasure.now_at),
            shared=erasure.takes_shared,
            asked_at=erasure.at,
            erased_at=erasure.erased_at,
            ended_at=erasure.ended_at,
            erased=counts_object(erasure.gone),
            terminated=erasure.terminated,
            waits_for=_scrub_waits(state, key[0], erasure.scrub, now, failures)
            if erasure.status == SCRUBBING
            else _waits(erasure),
            overdue=is_overdue(state, erasure, now),
            may_withdraw=erasure.status == OPEN and not erasure.begun_at,
            receipt=msgspec.json.decode(erasure.receipt or "null") if whole else UNSET,
        )
    )


def preview_object(survey: ErasureSurvey) -> ViewObject:
    """Return the API view of what an erasure would do."""
    return view_object(
        SurveyView(
            found=counts_object(survey.found),
            live=len(survey.live),
            held=len(survey.held),
            holds=sorted(survey.holds),
            shared=[SharedData(*each) for each in survey.shared],
        )
    )


def hold_object(name: str, hold: LegalHold) -> ViewObject:
    """Return the API view of a legal hold. It does not identify the data subject."""
    return view_object(
        HoldView(
            name=name,
            kind="subject" if hold.subject else "workflow" if hold.workflow else "execution",
            workflow=hold.workflow,
            execution=hold.execution,
            why=hold.why,
            by=hold.by,
            at=hold.at,
        )
    )


def scrub_object(state: State, tenant: str, now: float, failures: ScrubFailures) -> ViewObject:
    """Return the API view of the latest scrub, for a caller in this tenant."""
    scrub = SCRUBS.of(state).last
    return view_object(
        ScrubView(
            number=scrub.number,
            begun_at=scrub.begun_at,
            next_at=scrub.due,
            waits_for=_scrub_waits(state, tenant, scrub.number, now, failures),
        )
    )


def _waits(erasure: Erasure) -> list[ErasureWait]:
    blockers, waits = erasure.left, []
    if blockers.held:
        text = f"the release of the legal hold{'s' * (len(blockers.holds) > 1)} {', '.join(blockers.holds)}"
        waits.append(_wait("holds", text, blockers.holds))
    if blockers.live:
        text = (
            f"{blockers.live} running execution{'s' * (blockers.live > 1)}, until "
            f"{_format_minute(blockers.until)} at the latest"
        )
        waits.append(_wait("executions", text, blockers.executions, until=blockers.until))
    if blockers.shared and not erasure.takes_shared:
        waits.append(_wait("shared", "a request with --shared, because new data is also about other people"))
    return waits


def _scrub_waits(
    state: State, tenant: str, number: int, now: float, failures: ScrubFailures
) -> list[ErasureWait]:
    scrub = SCRUBS.of(state).last
    if scrub.number < number:
        return [_wait("scrub", f"the disk scrub at {_format_minute(scrub.due)}", until=scrub.due)]
    missing = [id for id in replica_nodes(state) if not scrub.has_confirmed(id, number)]
    down = tuple([id for id in missing if not state.membership.members[id].up])
    reported = [id for id in missing if id not in down and id in failures]
    failed = {id: failures[id] for id in reported if failures[id].number == scrub.number}
    waits = [
        _wait("disk" if each.is_full else "voters", f"the scrub on {id}: {each.text}", (id,))
        for id, each in failed.items()
    ]
    if busy := tuple([id for id in missing if id not in down and id not in failed]):
        hint = "; see the node's log for the cause of the delay" * (now > scrub.begun_at + _SLOW_S)
        waits.append(_wait("voters", f"the scrub on {', '.join(busy)}{hint}", busy))
    if down:
        text = f"{', '.join(down)} (down): restart the node, or remove it and destroy its disk"
        waits.append(_wait("away", text, down))
    if not waits and (partitions := old_copies_of(state, tenant)):
        text = f"all nodes of the partition {', '.join(partitions)} to erase the tenant's copy from a move"
        waits.append(_wait("scrub", text, partitions))
    return waits


def _wait(
    kind: WaitKind, text: str, names: tuple[str, ...] = (), *, until: float | None = None
) -> ErasureWait:
    return ErasureWait(kind=kind, text=text, names=list(names), until=until)


def _format_minute(timestamp: float) -> str:
    return f"{time_text(timestamp)[:16].replace('T', ' ')} UTC"
