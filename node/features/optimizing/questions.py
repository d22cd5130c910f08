"""What nodes ask the leader about suggestions. Rights are judged here, as they are for a release."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.caller import DRY_RUN, ITSELF, Caller, acting_as, current_caller
from node.cluster.questions import Ask, Change, OnceKey, Question
from node.coordinator.leader.calls import refusal_error
from node.coordinator.leader.registry import registered
from node.coordinator.state.effects import Refused
from node.coordinator.state.levels import OPTIMIZING_LEVEL
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.releases import Terms
from node.coordinator.state.tables import encode
from node.errors import Conflict, Forbidden, Problem, RequestInvalid, ThaiyyalError, Unavailable
from node.features.optimizing import life, rows, state
from node.features.optimizing.looking import NoTables, traffic_of
from node.features.optimizing.office import office_of
from node.features.optimizing.paper.questions import GetGround  # noqa: F401 - it is looked for here
from node.features.optimizing.rows import Auto, Trying, tried_at_once_max
from node.features.optimizing.state import book_of, open_one
from node.features.optimizing.trying import endings, planning
from node.features.optimizing.trying.acting import standing_of, to_keep
from node.features.optimizing.trying.beginning import begin, suggestions_in
from node.features.optimizing.views import (
    SuggestionsView,
    SuggestionView,
    TryingView,
    missing_of,
    suggestion_view,
    trying_view,
    view_of,
)
from node.tenants import key_of, name_of, own_tenant
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

METHOD: Final = "engine.optimizing"
look_s_max: Final = 300.0
"""So long a call waits for the look that it has asked for. Then it gets 503, and the look goes on."""
_WAIT_S: Final = 5.0


class GetSuggestions(Question[SuggestionsView], frozen=True, tag=1):
    """Raises NotFound."""

    method = METHOD
    asked_by = "any node"
    workflow_id: str

    async def answer(self, leader: Coordinator) -> SuggestionsView:
        leader.rights.check_workflow(self.workflow_id)
        return view_of(leader, _key(leader, self.workflow_id))


class OneView(Struct, frozen=True, array_like=True):
    """`payload`: of `version`, which it is a patch of."""

    version: int
    payload: Plain
    suggestion: SuggestionView


class GetSuggestion(Question[OneView], frozen=True, tag=2):
    """Raises NotFound with what has become of it, Conflict where another version is live."""

    method = METHOD
    asked_by = "any node"
    workflow_id: str
    number: int

    async def answer(self, leader: Coordinator) -> OneView:
        leader.rights.check_workflow(self.workflow_id)
        key = _key(leader, self.workflow_id)
        with _as_errors():
            found = open_one(leader.state, key, self.number)
        book, workflow = book_of(leader.state, key), leader.state.workflows[key]
        version = workflow.numbered(book.seen.version) or workflow.current
        return OneView(
            version.version, leader.state.definitions[version.plan].payload, suggestion_view(book, found)
        )


class Looking(Struct, frozen=True, array_like=True):
    """`view` None: it is under way; ask again with this `since`. `failure`: why the tables have not answered; as an
    error, the node that asks would send it again and again."""

    since: float
    view: SuggestionsView | None
    failure: str = ""


class Look(Change[Looking], frozen=True, tag=431):
    """See `looked`. `since` 0: now."""

    asked_by = "any node"
    is_remembered = False
    workflow_id: str
    since: float

    async def answer(self, leader: Coordinator, in_doubt: bool) -> Looking:
        leader.rights.check_workflow(self.workflow_id)
        key, since = _key(leader, self.workflow_id), self.since or leader.cluster_clock.now()
        _check_possible(leader)
        try:
            is_done = await office_of(leader).look(key, since, _WAIT_S)
        except NoTables as error:
            return Looking(since, None, error.message)
        return Looking(since, view_of(leader, key) if is_done else None)


async def looked(ask: Ask, workflow_id: str) -> SuggestionsView:
    """The rules look at once. Raises NotFound, Conflict, Overloaded, Unavailable."""
    since = 0.0
    for _ in range(int(look_s_max / _WAIT_S)):
        looking = await ask(Look(workflow_id, since))
        if looking.failure:
            raise Unavailable(looking.failure)
        if looking.view is not None:
            return looking.view
        since = looking.since
    raise Unavailable(
        f"the rules are still looking at {workflow_id} (limit: look_s_max); ask again in a minute"
    )


class Wish(Struct, frozen=True, array_like=True):
    """What somebody wants tried."""

    workflow_id: str
    numbers: tuple[int, ...]
    terms: Terms = planning.TERMS
    reason: str = ""


class PlanView(Struct, frozen=True, array_like=True):
    """`rounds`: one release for each. `rate`: starts in a second. `takes_s`: all rounds at least; None: nothing starts
    the workflow. `trying`: None for a dry run."""

    id: str
    rounds: tuple[tuple[int, ...], ...]
    shares: tuple[int, ...]
    every_s: float
    rate: float
    takes_s: float | None
    warnings: list[str]
    trying: TryingView | None = None


class PlanTrying(Question[PlanView], frozen=True, tag=3):
    """Raises as TrySuggestions, but asks for nobody's agreement."""

    method = METHOD
    asked_by = "any node"
    wish: Wish

    async def answer(self, leader: Coordinator) -> PlanView:
        _check_rights(leader, self.wish.workflow_id, signers=(), for_real=False)
        return await _plan(leader, _command(leader, self.wish, ""))


class TrySuggestions(Change[PlanView], frozen=True, tag=434):
    """Raises NotFound, Conflict, RequestInvalid, Unavailable, and what a registration and a release do."""

    asked_by = "any node"
    wish: Wish
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> PlanView:
        id, terms = self.wish.workflow_id, self.wish.terms
        _check_rights(leader, id, signers=(), for_real=False)
        key = _key(leader, id)
        _check_possible(leader)
        office = office_of(leader)
        await office.wait_free(key)
        with office.claim(key):
            book = book_of(leader.state, key)
            if self.key in book.keys:
                rounds = life.rounds_of(suggestions_in(book, self.wish.numbers)) or (self.wish.numbers,)
                plan = _plan_at(leader, key, rounds, terms, book.seen.rate)
                return replace(plan, trying=trying_view(leader, key))
            command = _command(leader, self.wish, self.key)
            plan = await _plan(leader, command)
            try:
                await begin(leader, key, command.trying, wish=command)
            except (Conflict, Forbidden, RequestInvalid) as error:
                # Whoever is told no has nothing begun behind their back.
                trying = book_of(leader.state, key).trying
                if trying is not None and not trying.release:
                    with suppress(ThaiyyalError):
                        await office.watching.end(endings.all_so(key, trying, rows.STOPPED, error.message))
                raise
            finally:
                office.wake(key)
        return replace(plan, trying=trying_view(leader, key))


class DeclineSuggestion(Change[SuggestionsView], frozen=True, tag=432):
    """Raises NotFound, Conflict."""

    asked_by = "any node"
    workflow_id: str
    number: int
    reason: str
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> SuggestionsView:
        _check_rights(leader, self.workflow_id, for_real=False)
        key = _key(leader, self.workflow_id)
        leader.check_level(OPTIMIZING_LEVEL)
        command = state.Decline(
            key, self.key, self.number, leader.asker("")[0], self.reason[: life.TEXT_CHARS]
        )
        if self.key not in book_of(leader.state, key).keys:
            with _as_errors():
                command.check(leader.state)
            _check_rights(leader, self.workflow_id, for_real=True)
            await leader.propose(command, size=len(encode(command)))
        return view_of(leader, key)


class SwitchAuto(Change[SuggestionsView], frozen=True, tag=433):
    """On only for somebody who may release by themselves; nobody has to agree to off. Raises NotFound, Conflict,
    Forbidden."""

    asked_by = "any node"
    workflow_id: str
    on: bool
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> SuggestionsView:
        _check_rights(leader, self.workflow_id, for_real=False)
        key, now, auto = _key(leader, self.workflow_id), leader.cluster_clock.now(), None
        if self.on:
            _check_possible(leader)
            auto = Auto(replace(_caller(), agreed=(), login_at=0.0), now)
            if why := standing_of(leader, key, auto.caller, now).why:
                raise Forbidden(f"auto releases when nobody is there to sign, agree or log in, and {why}")
        command = state.SetAuto(key, self.key, auto)
        await leader.propose(command, size=len(encode(command)))
        with suppress(Unavailable):
            office_of(leader).wake(key)
        return view_of(leader, key)


def _key(leader: Coordinator, workflow_id: str) -> str:
    registered(leader.state, own_tenant(), workflow_id)
    return key_of(own_tenant(), workflow_id)


def _caller() -> Caller:
    return to_keep(current_caller() or Caller(ITSELF, own_tenant(), "admin", "local"))


def _check_rights(
    leader: Coordinator, workflow_id: str, *, for_real: bool, signers: tuple[str, ...] | None = None
) -> None:
    """Whoever may not is refused at once; others are asked to agree last, when nothing else stands in the way."""
    caller = current_caller()
    with acting_as(
        caller and replace(caller, signers=signers, agreed=caller.agreed if for_real else (DRY_RUN,))
    ):
        leader.rights.check_workflow(workflow_id)


def _check_possible(leader: Coordinator) -> None:
    leader.check_level(OPTIMIZING_LEVEL)
    if missing := missing_of(leader):
        raise Conflict(missing)


@contextmanager
def _as_errors() -> Iterator[None]:
    try:
        yield
    except Refusal as refused:
        raise refusal_error(Refused(refused.code, refused.message)) from None


def _command(leader: Coordinator, wish: Wish, once: str) -> state.Try:
    """Raises what `apply` would refuse it with, and more."""
    key, now, numbers = (
        _key(leader, wish.workflow_id),
        leader.cluster_clock.now(),
        dict.fromkeys(wish.numbers),
    )
    _check_possible(leader)
    if not 0 < len(numbers) <= tried_at_once_max:
        text = f"name 1 to {tried_at_once_max} suggestions (limit: tried_at_once_max)"
        raise RequestInvalid(f"numbers: {text}", code="invalid_value", problems=[Problem("numbers", text)])
    planning.check_terms(wish.terms)
    with _as_errors():
        suggestions = [open_one(leader.state, key, number) for number in numbers]
        trying = Trying(
            life.rounds_of(suggestions), wish.terms, _caller(), wish.reason[: life.TEXT_CHARS], False, now
        )
        command = state.Try(key, once, trying)
        command.check(leader.state)
    if why := planning.budget_against(leader.state, key, suggestions, now, or_warned=False):
        raise Conflict(f"{why}: try it when the budget is raised, or in its next period")
    return command


async def _plan(leader: Coordinator, command: state.Try) -> PlanView:
    key, trying = command.workflow, command.trying
    with acting_as(None):
        rate = (await traffic_of(leader, office_of(leader).tables, key)).value.rate
    with _as_errors():
        command.check(leader.state)  # a look may have come between
    return _plan_at(leader, key, trying.rounds, trying.terms, rate)


def _plan_at(
    leader: Coordinator, key: str, rounds: tuple[tuple[int, ...], ...], terms: Terms, rate: float
) -> PlanView:
    """Times and warnings are of those that are still open."""
    book = book_of(leader.state, key)
    still_open = [found for each in rounds if (found := suggestions_in(book, each))]
    times = [planning.takes_s(each, terms, rate) for each in still_open]
    total = sum(times) if sum(times) < math.inf else None
    warnings = planning.warnings_of(leader.state, key, still_open, times) if still_open else []
    return PlanView(name_of(key)[1], rounds, terms.shares, terms.every_s, rate, total, warnings)
