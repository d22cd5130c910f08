"""Continues a call in another partition when its tenant moves while the call runs.

`ApiServer._dispatch` repeats a whole handler, which is safe only while the handler has changed nothing. So starts,
mutations, waits and streams follow the tenant here, one engine call at a time. A start keeps its execution ID and a
mutation its key, so the new partition recognizes what the old one has already done.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, cast

from msgspec.structs import replace

from node.api.dependencies import ApiDependencies
from node.api.tenant_locator import Pursuit
from node.caller import ANY_EPOCH, acting_as, current_caller
from node.cluster.rpc.queries import A, Mutation, Query, with_key
from node.coordinator.engine import TERMINAL, ExecutionEvent, ExecutionView, ForwardingEngine, StartRequest
from node.errors import ThaiyyalError, WrongPartition

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

    from node.api.server import ApiServer

is_repeatable: Final = ContextVar("thaiyyal_is_repeatable", default=False)
"""Whether the running handler only reads. It is then repeated, so that it never mixes the data of two partitions."""

_WAIT_S_MIN: Final = 0.05


class TenantFollower:
    """Wraps the `Engine` and the `LeaderCaller` of one partition."""

    def __init__(self, server: ApiServer, node: ApiDependencies) -> None:
        self._server = server
        self.node = node
        """The partition's own services, which do not follow."""
        if isinstance(engine := node.engine, ForwardingEngine):  # `isinstance` does not use `__getattr__`.
            self.leader_stats = lambda: engine.leader_stats()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.node.engine, name)

    def _pursuit(self, error: WrongPartition, tenant: str | None = None) -> Pursuit:
        """Begin to follow the tenant. Raises `error` if the call is meant for this partition, wherever it lives."""
        caller = current_caller()
        if caller is None or caller.epoch == ANY_EPOCH:
            raise error
        return Pursuit(self._server, tenant or caller.tenant)

    async def call_leader(self, request: Query[A] | Mutation[A], *, stale: bool = False) -> A:
        """See `LeaderCaller`."""
        is_mutation = isinstance(request, Mutation)
        if is_mutation:
            request = with_key(request)
        try:
            return await self.node.call_leader(request, stale=stale)
        except WrongPartition as error:
            if is_repeatable.get() and not is_mutation:
                raise
            return await self._pursuit(error, getattr(request, "tenant", None)).run(
                error, lambda server: server.follower.node.call_leader(request, stale=stale)
            )

    async def get(
        self, execution_id: str, *, steps: bool = False, wait_s: float = 0.0, stale: bool = False
    ) -> ExecutionView:
        """See `Engine`."""
        deadline = time.monotonic() + wait_s
        try:
            return await self.node.engine.get(execution_id, steps=steps, wait_s=wait_s, stale=stale)
        except WrongPartition as error:
            if is_repeatable.get() and not wait_s:
                raise
            return await self._pursuit(error).run(
                error,
                lambda server: server.follower.node.engine.get(
                    execution_id, steps=steps, wait_s=_left_s(deadline), stale=stale
                ),
            )

    async def events(self, execution_id: str, *, after: int = 0) -> AsyncIterator[ExecutionEvent]:
        """See `Engine`."""
        engine, pursuit = self.node.engine, None
        caller = current_caller()
        while True:
            events = cast("AsyncGenerator[ExecutionEvent, None]", engine.events(execution_id, after=after))
            try:
                async with aclosing(events):
                    while True:
                        with acting_as(caller):  # Each step of a generator may run in another task.
                            event = await anext(events, None)
                        if event is None:
                            return
                        after = event.seq
                        yield event
            except WrongPartition as error:
                pursuit = pursuit or self._pursuit(error)
                engine = (await pursuit.next_server(error)).follower.node.engine
                caller = pursuit.routed(caller)

    async def start(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> list[ExecutionView | ThaiyyalError]:
        """See `Engine`. The requests may belong to different tenants."""
        deadline = time.monotonic() + wait_s
        results = await self.node.engine.start(requests, wait_s=wait_s)
        refused: dict[str, list[int]] = {}
        for position, result in enumerate(results):
            if type(result) is WrongPartition:
                refused.setdefault(requests[position].tenant, []).append(position)
        if refused:
            await asyncio.gather(
                *[self._start_again(requests, results, each, deadline) for each in refused.values()]
            )
        if wait_s and self.node.partitions.directory.partitions:
            for position, result in enumerate(results):
                if isinstance(result, ExecutionView) and result.status not in TERMINAL:
                    results[position] = await self._wait_again(result, deadline)
        return results

    async def _start_again(
        self,
        requests: Sequence[StartRequest],
        results: list[ExecutionView | ThaiyyalError],
        left: list[int],
        deadline: float,
    ) -> None:
        """Replace the results at the positions in `left`, which belong to one tenant."""
        pursuit = Pursuit(self._server, requests[left[0]].tenant)

        async def start(server: ApiServer) -> None:
            again = [replace(requests[each], by=pursuit.routed(requests[each].by)) for each in left]
            found = await server.follower.node.engine.start(again, wait_s=_left_s(deadline))
            for position, result in zip(left, found, strict=True):
                results[position] = result
            left[:] = [each for each in left if type(results[each]) is WrongPartition]
            if left:
                raise refusal()

        def refusal() -> WrongPartition:
            return max((cast(WrongPartition, results[each]) for each in left), key=lambda each: each.in_doubt)

        try:
            await pursuit.run(refusal(), start)
        except ThaiyyalError as error:
            for position in left:
                results[position] = error

    async def _wait_again(self, view: ExecutionView, deadline: float) -> ExecutionView:
        """Continue a wait that a move has cut short. The start has succeeded, so an error only ends the wait."""
        if (wait_s := _left_s(deadline)) > _WAIT_S_MIN:
            with suppress(ThaiyyalError):
                return replace(await self.get(view.id, wait_s=wait_s), deduplicated=view.deduplicated)
        return view


def _left_s(deadline: float) -> float:
    return max(deadline - time.monotonic(), 0.0)
