"""Calls that need an agreement are kept, and carried out when all have agreed: at once by the node that heard the last
one, else by the leader, which looks for those whose node went away.

A call with a secret in its body or its answer is not carried out for anybody: whoever asked sends it again.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from typing import Final, Self

import msgspec
from msgspec.structs import replace

from node.api.authentication import Grants
from node.api.call_reports import failure_of, is_fault
from node.api.holding import Kept, Repeats, kept_of
from node.api.idempotency import idempotency_key_chars_max
from node.api.replies import AnyReply
from node.api.server import Call
from node.api.short_ids import whole_id
from node.beat import until_beat
from node.caller import DRY_RUN, Caller, acting_as
from node.cluster.background import Around, Part
from node.cluster.questions import Ask
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.logins import Login
from node.coordinator.run.commands import ForgetCallKeys, Restate
from node.coordinator.state.requests import AGREED
from node.coordinator.state.versions import EXECUTIONS
from node.errors import AgreementNeeded, Conflict, ThaiyyalError
from node.features.decisions.marked import closed, opened
from node.features.decisions.questions import (
    AskMore,
    End,
    HoldCall,
    KeepAnswer,
    NoteLogin,
    StatusOf,
    TakeUp,
    Unfinished,
)
from node.features.decisions.render import kept_answer, kept_call, waiting_reply
from node.features.decisions.views import RequestView

log = logging.getLogger(__name__)

LOOK_S: Final = 5.0
CARRY_OUT_S: Final = 20.0
"""Whoever agreed last waits for it; an execution that was started goes on."""
TELL_AGAIN_S: Final = 30.0
"""After so long the leader hears of the same login again: another node may lead."""
_FORGOTTEN_AT_ONCE: Final = 500
_TOLD_MAX: Final = 10_000
_LATER: Final = frozenset({408, 429, 503, 507})
"""It may pass another time."""


class _Keyed(msgspec.Struct):
    idempotency_key: str | None = None
    key: str | None = None


class Decisions(Part):
    """Implements `node.api.holding.Holding`."""

    is_for_leading = True

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(node.ask, node.coordinator, node.level)

    def __init__(self, ask: Ask, coordinator: Coordinator | None, level: Callable[[], int]) -> None:
        self._ask = ask
        self._coordinator = coordinator
        self._level = level
        self._api: Repeats | None = None
        self._loop = asyncio.get_running_loop()
        self._told: dict[str, tuple[Grants, float]] = {}

    def open(self, api: Repeats) -> None:
        """See Holding."""
        self._api = api

    # ---- calls that come ------------------------------------------------------------------------------------------

    async def hold(self, call: Call, error: AgreementNeeded) -> AnyReply:
        """See Holding."""
        kept, row = await self._with_row(call, await kept_of(call))
        route, key = call.route, call.request.headers.get("Idempotency-Key") or _key_in(call, kept.body)
        is_sent_again = route.is_secret or route.is_of_node
        shown = kept
        if is_sent_again:
            node = str(call.node.facts().get("node_id", ""))
            headers = (("Node", node),) if route.is_of_node else ()
            shown = kept._replace(body=await _shown_body(call, kept.body), headers=headers)
        said = sha256(repr(shown._replace(body=b"")).encode("utf-8", "replace") + shown.body).hexdigest()
        body, said, sealed, keys = await closed(call, shown, said)
        view = await self._ask(
            HoldCall(
                shown.operation,
                f"{shown.method} {shown.target}",
                shown.content_type,
                body,
                error.thing,
                error.rules,
                call.node.authenticator.knows_others,
                f"{key}/{said}" if key and not is_sent_again else "",
                (),
                call.caller.tenant,
                row,
                said if is_sent_again else "",
                sealed,
                keys,
            )
        )
        if is_sent_again and view.status == AGREED:
            return await self._let_through(view, kept, call.caller)
        return waiting_reply(view)

    async def _with_row(self, call: Call, kept: Kept) -> tuple[Kept, tuple[str, str]]:
        """A part of an id may mean another execution tomorrow: the whole one is kept."""
        table, _, parameter = call.route.row.partition(" ")
        name = call.parameters[parameter] if parameter else ""
        if table != EXECUTIONS:
            return kept, (table, name)
        id = await whole_id(self._ask, name)
        return kept._replace(target=kept.target.replace(f"/{name}/", f"/{id}/", 1)), (table, id)

    async def _let_through(self, view: RequestView, kept: Kept, caller: Caller) -> AnyReply:
        """Whoever asked has sent it again. If it fails, they may do so once more."""
        assert self._api is not None, "the API listens"
        try:
            view = await self._take_up(caller.tenant, view.number)
        except Conflict as error:
            await self._void(view.number, error.message)
            raise
        try:
            reply = await self._api.repeat(kept, _carrying(caller, view))
        except AgreementNeeded as error:
            return waiting_reply(await self._ask(AskMore(view.number, error.rules)))
        if reply.status < 400:
            with suppress(ThaiyyalError):  # its secret must get to them whatever happens here
                await self._ask(End(view.number, "done"))
        return reply

    # ---- calls that all have agreed to ----------------------------------------------------------------------------

    async def carry_out(self, tenant: str, number: int) -> str:
        """What became of it, for people. What may pass is tried again later."""
        assert self._api is not None, "the API listens"
        try:
            view = await self._take_up(tenant, number)
        except Conflict as error:
            with acting_as(_itself(tenant)):
                return await self._void(number, error.message)
        if view.is_sent_again:
            return f"agreed: {view.caller.subject} sends it again"
        caller = _carrying(view.caller, view)
        with acting_as(view.caller):
            try:
                async with asyncio.timeout(CARRY_OUT_S):
                    reply = await self._api.repeat(kept_call(view), caller)
            except TimeoutError:
                return await self._later(number, f"it took more than {CARRY_OUT_S:g} s")
            except AgreementNeeded as error:
                return await self._ask_more(view, error)
            if reply.status < 400:
                with suppress(Conflict):  # of most the log knows it by itself
                    await self._ask(End(number, "done"))
            elif reply.status in _LATER or is_fault(reply):
                return await self._later(number, failure_of(reply))
            with suppress(ThaiyyalError):  # it is done all the same
                await self._ask(KeepAnswer(number, caller.carrier, kept_answer(reply), tenant))
            if reply.status >= 400:
                return await self._void(number, failure_of(reply))
        log.info(
            "a call was carried out that others have agreed to",
            extra={"event": "decisions.done", "number": number},
        )
        return f"done ({reply.status})"

    async def before(self, view: RequestView) -> object:
        """What stands where the call would write, whatever rules say: the leader has judged who sees that."""
        assert self._api is not None, "the API listens"
        return await self._api.before(kept_call(view), _itself(view.caller.tenant))

    async def _take_up(self, tenant: str, number: int) -> RequestView:
        with acting_as(_itself(tenant)):
            view = await self._ask(TakeUp(tenant, number))
        if view.sealed and self._api is not None:
            with acting_as(None):  # for the call alone: nobody sees it
                view = await opened(self._api.node.opening, view)
        if view.sealed:
            raise Conflict("marked data in it is erased")
        return view

    async def _ask_more(self, view: RequestView, error: AgreementNeeded) -> str:
        if {asked.rule for asked in view.asked}.issuperset(error.rules):
            return await self._void(view.number, error.message)
        try:
            more = await self._ask(AskMore(view.number, error.rules))
        except Conflict as conflict:
            return await self._void(view.number, conflict.message)
        if more.status == AGREED:  # those who have agreed are asked by these rules, too
            return await self.carry_out(view.caller.tenant, view.number)
        return f"it waits on: {error.message}"

    async def _later(self, number: int, why: str) -> str:
        if await self._ask(StatusOf(number)) != AGREED:
            return f"done, and then: {why}"
        return f"it could not be carried out yet: {why}"

    async def _void(self, number: int, why: str) -> str:
        try:
            await self._ask(End(number, "void", why))
        except Conflict:  # another node was at it, or whoever asked
            return await self._ask(StatusOf(number))
        return f"void: {why}"

    async def run(self) -> None:
        """See Part."""
        while True:
            await until_beat(LOOK_S)
            if self._coordinator is None or not self._coordinator.is_leading or self._api is None:
                continue
            try:
                for tenant, number in await self._ask(Unfinished()):
                    await self._carry_out_again(tenant, number)
                await _forget_keys(self._coordinator)
            except ThaiyyalError as error:
                _tell_waits(error)

    async def _carry_out_again(self, tenant: str, number: int) -> None:
        """One that fails keeps no other from its turn."""
        try:
            await self.carry_out(tenant, number)
        except ThaiyyalError as error:
            _tell_waits(error)
        except Exception:
            log.exception(
                "a call that all have agreed to cannot be carried out",
                extra={"event": "decisions.fault", "tenant": tenant, "number": number},
            )

    # ---- what issuers say of people -------------------------------------------------------------------------------

    def is_news(self, login: Grants) -> bool:
        """See Holding."""
        if self._level() < Restate.feature_level:
            return False
        told, now = self._told.get(login.subject), self._loop.time()
        if told is not None and told[1] > now and (told[0] == login or told[0].issued_at > login.issued_at):
            return False
        if len(self._told) >= _TOLD_MAX:
            self._told.clear()
        self._told[login.subject] = login, now + TELL_AGAIN_S
        return True

    async def pass_on(self, login: Grants) -> None:
        """See Holding."""
        try:
            async with asyncio.timeout(LOOK_S):
                await self._ask(NoteLogin(Login(login.subject, login.roles, login.groups, login.issued_at)))
        except (ThaiyyalError, TimeoutError):
            self._told[login.subject] = (
                login,
                self._loop.time() + LOOK_S,
            )  # sooner, with another call of theirs


async def _forget_keys(leader: Coordinator) -> None:
    now = leader.cluster_clock.now()
    over = [key for key, request in leader.state.requests.items() if request.sealed and request.is_over(now)]
    if over:
        await leader.propose(ForgetCallKeys(over[:_FORGOTTEN_AT_ONCE]))


async def _shown_body(call: Call, body: bytes) -> bytes:
    """Of a call that is sent again. Raises what refuses it whoever agrees."""
    route = call.route
    if route.stands_for is None:
        return b"" if route.has_secret_body else body
    caller = replace(call.caller, asks=route.asks, agreed=(DRY_RUN,))
    with acting_as(caller):
        return await route.stands_for(Call(call.request, route, call.parameters, call.server, caller), body)


def _key_in(call: Call, body: bytes) -> str:
    """Where a body has the key of its repetitions."""
    if call.route.body is None:
        return ""
    try:
        found = msgspec.json.decode(body, type=_Keyed)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return ""
    return (found.idempotency_key or found.key or "")[:idempotency_key_chars_max]


def _carrying(caller: Caller, view: RequestView) -> Caller:
    """Whoever asked, for one try to carry it out."""
    return replace(
        caller,
        agreed=tuple(asked.rule for asked in view.asked),
        carries=view.number,
        carrier=secrets.token_hex(8),
        request_id=f"rq-{view.number}",
    )


def _itself(tenant: str) -> Caller:
    return Caller("node", tenant, "admin", "local", everywhere=True, wants_masks=True)


def _tell_waits(error: ThaiyyalError) -> None:
    log.warning(
        "calls that all have agreed to wait",
        extra={"event": "decisions.wait", "error": error.message},
    )
