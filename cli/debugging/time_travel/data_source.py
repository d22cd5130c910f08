"""The interface for querying recorded executions, implemented by `Client` and `BundleClient`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, Protocol, Unpack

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


class TimeTravelSource(Protocol):
    """The time travel methods of `Client`. All raise `ClientError`."""

    async def get(self, execution_id: str) -> Execution:
        """Return the execution's latest state."""

    async def history(self, execution_id: str, *, after: int = 0) -> Sequence[Event]:
        """Return the execution's events so far."""

    async def at(
        self,
        execution_id: str,
        seq: Seq = "last",
        *,
        path: Sequence[int] | None = None,
        step: str | None = None,
    ) -> ExecutionSnapshot:
        """Return the execution's state after an event."""

    async def evaluate(
        self, execution_id: str, expression: str, *, first: bool = False, **where: Unpack[EvaluationScope]
    ) -> Evaluation:
        """Evaluate an expression at an event."""

    async def lineage(
        self, execution_id: str, expression: str, **where: Unpack[EvaluationScope]
    ) -> ValueLineage:
        """Return the lineage of an expression's value."""


def query_source[T](
    addresses: list[str],
    bundle: TimeTravelSource | None,
    query: Callable[[TimeTravelSource], Coroutine[Any, Any, T]],
) -> T:
    """Run a query against the bundle or, without one, against the first node that responds."""
    with guard_malformed_bundle(bundle):
        return call_node(addresses, query) if bundle is None else asyncio.run(query(bundle))


@contextlib.contextmanager
def guard_malformed_bundle(bundle: TimeTravelSource | None) -> Iterator[None]:
    """Turn unexpected errors into a message, because a bundle's events may lack fields that a node always sends."""
    try:
        yield
    except DebugCommandError, ClientError, OSError:
        raise
    except Exception as error:
        if bundle is None:
            raise
        problem = f"this cannot be shown: the bundle contains an invalid event ({type(error).__name__})"
        raise exits.Stop(problem, exits.NOT_OK) from None
