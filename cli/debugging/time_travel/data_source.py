"""Whom one asks about recorded executions: a `Client` is one, and `OfBundle` (of_bundle.py) another."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, Protocol, TypeVar, Unpack

from cli.common import exits
from cli.common.node_calls import call_node
from cli.debugging.time_travel.command_parser import DebugCommandError
from thaiyyal.api.debugging.time_travel import (
    Evaluation,
    EvaluationScope,
    ExecutionSnapshot,
    Seq,
    ValueLineage,
)
from thaiyyal.client import ClientError, Event, Execution

T = TypeVar("T")


class TimeTravelSource(Protocol):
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
    ) -> ExecutionSnapshot:
        """As it was after an event."""

    async def evaluate(
        self, execution_id: str, expression: str, *, first: bool = False, **where: Unpack[EvaluationScope]
    ) -> Evaluation:
        """What an expression gives there."""

    async def origin(
        self, execution_id: str, expression: str, **where: Unpack[EvaluationScope]
    ) -> ValueLineage:
        """Where that came from."""


def query_source(
    addresses: list[str],
    bundle: TimeTravelSource | None,
    query: Callable[[TimeTravelSource], Coroutine[Any, Any, T]],
) -> T:
    """Run one question against the bundle; without one, against the first node that answers."""
    with guard_malformed_bundle(bundle):
        return call_node(addresses, query) if bundle is None else asyncio.run(query(bundle))


@contextlib.contextmanager
def guard_malformed_bundle(bundle: TimeTravelSource | None) -> Iterator[None]:
    """Around what reads its answers: the events of a file may lack what those of a node always have."""
    try:
        yield
    except (DebugCommandError, ClientError, OSError):
        raise
    except Exception as error:
        if bundle is None:
            raise
        problem = (
            f"this cannot be shown: the bundle has an event that no execution has ({type(error).__name__})"
        )
        raise exits.Stop(problem, exits.NOT_OK) from None
