"""A bundle, asked as a node is: the client's own objects and errors, with no node anywhere."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Self, TypeVar, Unpack

from cli.debug.answers import EVENTS_OF_A_PAGE, GetEvents, GetExecution, Request, problem_of
from cli.debug.computing import Computing
from node.bundles.bundle import Bundle
from node.bundles.invalid import BundleInvalid
from node.bundles.reading import contradiction_in
from node.coordinator.replay.evaluating import Evaluate, FindFirst
from node.coordinator.replay.moment import ShowMoment
from node.coordinator.replay.origins.job import FindOrigin
from node.coordinator.replay.source import Source
from node.errors import ExpressionInvalid, ThaiyyalError
from thaiyyal.answers import event_of, execution_of
from thaiyyal.client import ApiError, Event, Execution, NotRecorded
from thaiyyal.files import from_json
from thaiyyal.moments import Evaluation, Moment, Origin, Seq, Where, evaluation_of, moment_of, origin_of

T = TypeVar("T")


class OfBundle:
    """A `Recorded`. It owns a process from its first call to `close`; a call that is cancelled ends what it computes.
    Calls may come from one event loop after another. Answers have `stand_ins` where not all values are real."""

    def __init__(self, bundle: Bundle, sources: Mapping[str, Source] | None = None) -> None:
        """`sources`: in the place of the bundle's own, those that a replay of it has made."""
        self.bundle = bundle
        self._sources = sources
        self._computing: Computing | None = None
        self._turns: tuple[asyncio.AbstractEventLoop, asyncio.Lock] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *failure: object) -> None:
        self.close()

    def close(self) -> None:
        """A later call starts another process."""
        computing, self._computing = self._computing, None
        if computing is not None:
            computing.end()

    async def get(self, execution_id: str) -> Execution:
        """As it was when the bundle was made."""
        return await self._asked(GetExecution(execution_id), execution_of)

    async def history(self, execution_id: str, *, after: int = 0) -> tuple[Event, ...]:
        """See Client."""
        events: list[Event] = []
        while True:
            request = GetEvents(execution_id, after + len(events))
            page = await self._asked(request, lambda answer: [*map(event_of, answer["events"])])
            events += page
            if len(page) < EVENTS_OF_A_PAGE:
                return tuple(events)

    async def at(
        self,
        execution_id: str,
        seq: Seq = "last",
        *,
        path: Sequence[int] | None = None,
        step: str | None = None,
    ) -> Moment:
        """See Client."""
        place = _place({"at": None if seq == "last" else seq, "path": path, "step": step})
        return await self._asked(ShowMoment(execution_id, *place), moment_of)

    async def evaluate(
        self, execution_id: str, expression: str, *, first: bool = False, **where: Unpack[Where]
    ) -> Evaluation:
        """See Client."""
        kind = FindFirst if first else Evaluate
        return await self._asked(kind(execution_id, expression, *_place(where)), evaluation_of)

    async def origin(self, execution_id: str, expression: str, **where: Unpack[Where]) -> Origin:
        """See Client."""
        request = FindOrigin(execution_id, expression, *_place(where))
        return await self._asked(request, lambda answer: replace(origin_of(answer["origin"]), raw=answer))

    async def _asked(self, request: Request, made: Callable[[dict[str, Any]], T]) -> T:
        loop = asyncio.get_running_loop()
        if self._turns is None or self._turns[0] is not loop:
            self._turns = loop, asyncio.Lock()
        async with self._turns[1]:
            try:
                self._computing = self._computing or Computing(self.bundle, self._sources)
                is_answer, document = await self._computing.ask(request)
            except BaseException as error:
                self.close()
                if isinstance(error, UnicodeEncodeError):
                    error = ExpressionInvalid("it is no text in UTF-8")
                if isinstance(error, ThaiyyalError):
                    raise _refusal(problem_of(error)) from None
                raise
        if not is_answer:
            raise _refusal(from_json(document))
        try:
            return made(from_json(document) | ({"stand_ins": True} if self.bundle.has_stand_ins else {}))
        except (KeyError, TypeError, ValueError, RecursionError):
            raise _refusal(problem_of(BundleInvalid(contradiction_in(request.id)))) from None


def _place(where: Where) -> tuple[int | None, tuple[int, ...] | None, str | None]:
    at, path = where.get("at"), where.get("path")
    return at, None if path is None else tuple(path), where.get("step")


def _refusal(problem: Mapping[str, Any]) -> ApiError:
    return (NotRecorded if problem["code"] == "not_recorded" else ApiError)(problem["status"], problem)
