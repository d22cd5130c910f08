"""Whom one asks about recorded executions: a `Client` is one, and `OfBundle` (of_bundle.py) another."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol, TypeVar, Unpack

from cli.questions import ask
from thaiyyal.client import Event, Execution
from thaiyyal.moments import Evaluation, Moment, Origin, Seq, Where

T = TypeVar("T")


class Recorded(Protocol):
    """See the methods of `Client`. All raise ClientError."""

    async def get(self, execution_id: str) -> Execution:
        """As it is by now."""

    async def history(self, execution_id: str, *, after: int = 0) -> Sequence[Event]:
        """Its events so far."""

    async def at(
        self,
        execution_id: str,
        seq: Seq = "last",
        *,
        path: Sequence[int] | None = None,
        step: str | None = None,
    ) -> Moment:
        """As it was after an event."""

    async def evaluate(
        self, execution_id: str, expression: str, *, first: bool = False, **where: Unpack[Where]
    ) -> Evaluation:
        """What an expression gives there."""

    async def origin(self, execution_id: str, expression: str, **where: Unpack[Where]) -> Origin:
        """Where that came from."""


def ask_about(
    addresses: list[str], bundle: Recorded | None, question: Callable[[Recorded], Coroutine[Any, Any, T]]
) -> T:
    """Run one question against the bundle; without one, against the first node that answers."""
    return ask(addresses, question) if bundle is None else asyncio.run(question(bundle))
