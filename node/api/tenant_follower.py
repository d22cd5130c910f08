"""Continues a call in another partition when its tenant moves while the call runs.

`ApiServer._dispatch` repeats a whole handler, which is safe only while the handler has changed nothing. So starts,
mutations, waits and streams follow the tenant here, one engine call at a time. A start keeps its execution ID and a
mutation its key, so the new partition recognizes what the old one has already done.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Any, Final, Protocol, Self, cast

from msgspec.structs import replace

from node.api.dependencies import ApiDependencies
from node.api.partition_routing import PartitionRouter, PartitionServer, is_repeatable
from node.api.tenant_locator import LOOKUP_S, PARTITION_WAIT_S
from node.authorization.caller import ANY_EPOCH, Caller, acting_as, current_caller
from node.cluster.rpc.forwarding import continuing_in_doubt
from node.cluster.rpc.queries import Mutation, Query, with_key
from node.coordinator.engine import TERMINAL, ExecutionEvent, ExecutionView, ForwardingEngine, StartRequest
from node.errors import OutcomeUnknown, ThaiyyalError, Unavailable, WrongPartition
from thaiyyal._backoff import backoff_s

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator


_WAIT_S_MIN: Final = 0.05


class _Server(PartitionServer, Protocol):
    """The required subset of `node.api.server.ApiServer`."""

    @property
    def routing(self) -> PartitionRouter[Self]: ...

    @property
    def follower(self) -> TenantFollower: ...


class Pursuit[S: _Server]:
    """Follows a tenant from partition to partition, for one call."""

    def __init__(self, server: S, tenant: str) -> None:
        """Begin after `server` has refused the tenant."""
        self._routing: PartitionRouter[S] = server.routing
        self._tenant = tenant
        self._partition = server.node.partition.name
        self._epoch = 0
        self._first_at = self._last_at = time.monotonic()
        self._tries = 0
        self._in_doubt = False

    async def wait(self, error: WrongPartition) -> None:
        """Wait until another try is worthwhile. Raises `Unavailable` if the tenant is paused for too long."""
        locator, now = self._routing.locator, time.monotonic()
        if now - self._last_at > LOOKUP_S:  # After a long wait or a stream, this is another move.
            self._first_at, self._tries = now, 0
        if now - self._first_at >= PARTITION_WAIT_S:
            raise Unavailable(error.message) from None
        if self._tries > 1:
            await asyncio.sleep(backoff_s(self._tries - 2, 0.01, 0.1))
        self._tries += 1
        if locator.placement_of(self._tenant).partition == self._partition:
            await locator.look_up(self._tenant)
        placement = locator.placement_of(self._tenant)
        self._partition, self._epoch, self._last_at = placement.partition, placement.epoch, time.monotonic()

    async def next_server(self, error: WrongPartition) -> S:
        """Return the server for the next try. Raises `Unavailable` or `OutsideRegion`."""
        await self.wait(error)
        return await self._routing.server_of(self._partition)

    def routed(self, caller: Caller | None) -> Caller | None:
        """Return the caller with the epoch for the next try."""
        is_routed = caller is not None and caller.epoch >= 0 and caller.tenant == self._tenant
        return replace(caller, epoch=self._epoch) if caller is not None and is_routed else caller

    async def run[T](self, error: WrongPartition, work: Callable[[S], Awaitable[T]]) -> T:
        """Repeat `work` until a partition accepts it. Raises its errors, those of `next_server` or `OutcomeUnknown`."""
        while True:
            self._in_doubt = self._in_doubt or error.in_doubt
            try:
                server = await self.next_server(error)
            except ThaiyyalError as failure:
                if not self._in_doubt:
                    raise
                text = f"the request may or may not have taken effect ({failure.message})"
                raise OutcomeUnknown(f"{text}; retry it with the same idempotency key") from None
            before = continuing_in_doubt.set(self._in_doubt)
            try:
                with acting_as(self.routed(current_caller())):
                    return await work(server)
            except WrongPartition as refusal:
                error = refusal
            finally:
                continuing_in_doubt.reset(before)


class TenantFollower:
    """Wraps the `Engine` and the `LeaderCaller` of one partition."""

    def __init__(self, server: _Server, node: ApiDependencies) -> None:
        self._server = server
        self.node = node
        """The partition's own services, which do not follow."""
        if isinstance(engine := node.engine, ForwardingEngine):  # `isinstance` does not use `__getattr__`.
            self.leader_stats = lambda: engine.leader_stats()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.node.engine, name)

    def _pursuit(self, error: WrongPartition, tenant: str | None = None) -> Pursuit[_Server]:
        """Begin to follow the tenant. Raises `error` if the call is meant for this partition, wherever it lives."""
        caller = current_caller()
        if caller is None or caller.epoch == ANY_EPOCH:
            raise error
        return Pursuit(self._server, tenant or caller.tenant)

    async def call_leader[A](self, request: Query[A] | Mutation[A], *, stale: bool = False) -> A:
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
            events = cast("AsyncGenerator[ExecutionEvent]", engine.events(execution_id, after=after))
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

        async def start(server: _Server) -> None:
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
                later = await self.get(view.id, wait_s=wait_s)
                return replace(later, deduplicated=view.deduplicated, warnings=view.warnings)
        return view


def _left_s(deadline: float) -> float:
    return max(deadline - time.monotonic(), 0.0)
