"""`auto` tries by itself what cannot change a result, as whoever has switched it on."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from node.caller import ITSELF, Caller
from node.coordinator.leader.rights import workflow_of
from node.coordinator.state.requests import AGREED, WAITING
from node.coordinator.state.tables import encode
from node.coordinator.state.usage import DAY_S
from node.features.optimizing import life
from node.features.optimizing.rows import TRYING_S, Suggestion, Trying, tried_at_once_max
from node.features.optimizing.state import SetAuto, Try, book_of, record_of
from node.features.optimizing.trying.acting import standing_of_auto
from node.features.optimizing.trying.planning import TERMS, budget_against, takes_s
from node.tenants import name_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log: Final = logging.getLogger(__name__)

KINDS: Final = frozenset({"retries", "timeouts", "hedging", "sizes", "placement", "concurrency"})
"""Whatever a rule says of its own suggestion, no other kind is taken."""


async def go_on(leader: Coordinator, key: str, *, may_begin: bool) -> None:
    """It goes off with the rights that it has, or has the next ones tried. Raises what a proposal does."""
    state, (tenant, id) = leader.state, name_of(key)
    book = book_of(state, key)
    if book.auto is None:
        return
    caller, why, is_over = standing_of_auto(leader, key, book.auto)
    if is_over:
        command = SetAuto(key, "", None, why[: life.TEXT_CHARS])
        await leader.propose(command, size=len(why), caller=Caller(ITSELF, tenant, "", ""))
        about = {"event": "optimizing.auto_off", "tenant": tenant, "workflow": id, "why": why}
        log.warning("suggestions are not tried by themselves any more", extra=about)
    elif caller is not None and may_begin and (numbers := next_ones(leader, key)):
        trying = Trying((numbers,), TERMS, book.auto.caller, "", True, leader.cluster_clock.now())
        wish = Try(key, "", trying)
        await leader.propose(wish, size=len(encode(wish)), caller=caller)


def next_ones(leader: Coordinator, key: str) -> tuple[int, ...]:
    """One round; none while people are at the workflow's labels, and none by an old look: its callers may be others."""
    state, book = leader.state, book_of(leader.state, key)
    workflow = state.workflows[key]
    if (
        book.trying is not None
        or workflow.running is not None
        or workflow.current.version != book.seen.version
        or leader.cluster_clock.now() >= book.looked_at + DAY_S
    ):
        return ()
    rounds = life.rounds_of(each for each in book.suggestions if _may_take(leader, key, each))
    if not rounds or _is_asked_about(leader, key):
        return ()
    return rounds[0][:tried_at_once_max]


def _may_take(leader: Coordinator, key: str, suggestion: Suggestion) -> bool:
    book, found, now = book_of(leader.state, key), suggestion.found, leader.cluster_clock.now()
    # One that was stopped is looked at anew; if its release was refused, a day later.
    stopped = [
        each.at + DAY_S * (not each.version)
        for each in book.outcomes
        if each.result.number == suggestion.number
    ]
    return (
        found.kind in KINDS
        and not found.needs_person
        and suggestion.version == book.seen.version  # else its rule has not seen what is around it
        and not life.was_live(book, found)
        and not record_of(leader.state, key).hides(found.kind, now)
        and all(at < book.looked_at for at in stopped)
        and takes_s([suggestion], TERMS, book.seen.rate) < TRYING_S
        and not budget_against(leader.state, key, [suggestion], now, or_warned=True)
    )


def _is_asked_about(leader: Coordinator, key: str) -> bool:
    """A call that waits for an agreement would be void by another version."""
    tenant, id = name_of(key)
    thing = str(workflow_of(id))
    return any(
        owner == tenant and each.thing == thing and each.status in (WAITING, AGREED)
        for (owner, _), each in leader.state.requests.items()
    )
