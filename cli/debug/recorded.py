"""Whom one asks about recorded executions: a `Client` is one, and `OfBundle` (of_bundle.py) another."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, Protocol, TypeVar, Unpack

from cli import exits
from cli.debug.orders import CannotDo
from cli.questions import ask
from thaiyyal.client import ClientError, Event, Execution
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
    with distrusting(bundle):
        return ask(addresses, question) if bundle is None else asyncio.run(question(bundle))


@contextlib.contextmanager
def distrusting(bundle: Recorded | None) -> Iterator[None]:
    """Around what reads its answers: the events of a file may lack what those of a node always have."""
    try:
        yield
    except (CannotDo, ClientError, OSError):
        raise
    except Exception as error:
        if bundle is None:
            raise
        problem = (
            f"this cannot be shown: the bundle has an event that no execution has ({type(error).__name__})"
        )
        raise exits.Stop(problem, exits.NOT_OK) from None
