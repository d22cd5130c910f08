"""What people are shown of a workflow's suggestions. Made of the state alone: no tables are asked."""

from __future__ import annotations

import math
from functools import cache
from importlib.util import find_spec
from typing import TYPE_CHECKING

from msgspec import Struct

from node.coordinator.leader.registry import registered
from node.coordinator.state.levels import OPTIMIZING_LEVEL
from node.coordinator.state.releases import DRAWS
from node.errors import ThaiyyalError
from node.features.optimizing.looking import is_stale
from node.features.optimizing.office import office_of
from node.features.optimizing.rows import TRYING_S, Book, Outcome, Suggestion
from node.features.optimizing.state import book_of, in_git_text, record_of, release_of
from node.features.optimizing.suggestion import Found
from node.features.optimizing.trying.acting import ends_at, standing_of_auto
from node.tenants import name_of
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class SuggestionView(Struct, frozen=True, array_like=True):
    """`state`: open, waiting or trying. `of_version`: that which its evidence is of; an earlier one where another
    suggestion was kept since."""

    number: int
    state: str
    found: Found
    found_at: float
    of_version: int


class AutoView(Struct, frozen=True, array_like=True):
    """`refused`: why it cannot be switched on. `note`: why it has gone off by itself, or does nothing for now.
    `until` 0: it has no end."""

    on: bool
    by: str = ""
    refused: str = ""
    note: str = ""
    until: float = 0.0


class TryingView(Struct, frozen=True, array_like=True):
    """`new` 0: its release has not begun. `share`: of DRAWS. `by`: whose rights it has, also with `is_auto`."""

    numbers: tuple[int, ...]
    waiting: tuple[int, ...]
    old: int
    new: int
    since: float
    by: str
    is_auto: bool
    gives_up_at: float
    share: int
    waits_for: str


class KindView(Struct, frozen=True, array_like=True):
    """Of the tenant's last promises of this kind."""

    kind: str
    kept: int
    tried: int
    is_hidden: bool


class SuggestionsView(Struct, frozen=True, array_like=True):
    """`payload`: of `version`, which the suggestions are patches of. `looked_at` 0: not at this version. `missing`: why
    no look is possible; then it is not stale. `outcomes`: newest first."""

    id: str
    version: int
    payload: Plain
    looked_at: float
    is_stale: bool
    executions: int
    problems: tuple[str, ...]
    missing: str
    auto: AutoView
    suggestions: list[SuggestionView]
    trying: TryingView | None
    outcomes: list[Outcome]
    kinds: list[KindView]


def view_of(leader: Coordinator, key: str) -> SuggestionsView:
    """Raises NotFound."""
    state, now, id = leader.state, leader.cluster_clock.now(), name_of(key)[1]
    live = registered(state, *name_of(key)).current
    book, record, missing = book_of(state, key), record_of(state, key), missing_of(leader)
    is_seen = book.seen.version == live.version
    shown = [
        suggestion_view(book, each)
        for each in (book.suggestions if is_seen else ())
        if each.number in book.wanted or not record.hides(each.found.kind, now)
    ]
    kinds = [KindView(kind, *record.of(kind, now), record.hides(kind, now)) for kind in sorted(record.kinds)]
    return SuggestionsView(
        id,
        live.version,
        state.definitions[live.plan].payload,
        book.looked_at if is_seen else 0.0,
        not missing and is_stale(state, key, now),
        book.seen.executions if is_seen else 0,
        book.seen.problems if is_seen else (),
        missing,
        _auto_view(leader, key, missing),
        shown,
        trying_view(leader, key),
        list(reversed(book.outcomes)),
        [each for each in kinds if each.tried],
    )


def missing_of(leader: Coordinator) -> str:
    """What the cluster lacks for suggestions; "": nothing."""
    try:
        leader.check_level(OPTIMIZING_LEVEL)
        office_of(leader)
    except ThaiyyalError as error:
        return error.message
    if not _has_duckdb():
        return "suggestions need the tables of analytics, and the node that leads has no DuckDB: `pip install duckdb`"
    return ""


@cache
def _has_duckdb() -> bool:
    return find_spec("duckdb") is not None


def suggestion_view(book: Book, each: Suggestion) -> SuggestionView:
    """One of this book."""
    state = "open"
    if book.trying is not None and each.number in book.wanted:
        state = "trying" if each.number in book.trying.rounds[0] else "waiting"
    return SuggestionView(each.number, state, each.found, each.found_at, each.version)


def trying_view(leader: Coordinator, key: str) -> TryingView | None:
    """None: nothing is tried."""
    if (trying := book_of(leader.state, key).trying) is None:
        return None
    workflow = leader.state.workflows[key]
    release = release_of(workflow, trying)
    return TryingView(
        trying.rounds[0],
        tuple(number for each in trying.rounds[1:] for number in each),
        trying.old or workflow.current.version,
        trying.new,
        trying.since,
        trying.caller.subject,
        trying.is_auto,
        trying.since + TRYING_S,
        release.share if release is not None else DRAWS * (workflow.current.version == trying.new),
        office_of(leader).watching.waits_for(key, trying),
    )


def _auto_view(leader: Coordinator, key: str, missing: str) -> AutoView:
    book = book_of(leader.state, key)
    refused = in_git_text(name_of(key)[1]) if leader.state.workflows[key].applied else missing
    if book.auto is None:
        return AutoView(False, refused=refused, note=book.auto_ended)
    _, why, is_over = standing_of_auto(leader, key, book.auto)
    if is_over:
        return AutoView(False, refused=refused, note=why)
    until = ends_at(leader, book.auto.caller, book.auto.since)
    return AutoView(True, book.auto.caller.subject, refused, why, until if until < math.inf else 0.0)
