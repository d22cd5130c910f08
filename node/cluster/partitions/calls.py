"""Sends a request to the leader of any partition, from any node.

A node that does not run the partition, because it is outside the partition's regions, sends the request through a node
that does. Such a request and its response leave those regions, so they must not contain the data of a tenant that
stays there.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec import DecodeError, Struct
from msgspec.structs import replace

from node.authorization.caller import ANY_EPOCH, acting_as, current_caller
from node.cluster.partitions.directory import DEFAULT_PARTITION, unknown_partition_text
from node.cluster.partitions.local import LocalPartitions
from node.cluster.rpc import wire
from node.cluster.rpc.queries import (
    Query,
    RequestType,
    group_by_method,
    request_decoder,
    response_decoder,
    to_wire_form,
)
from node.errors import NotFound, NotLeader, OutcomeUnknown, ThaiyyalError, Unavailable
from node.identity.node_roles import RELAYED_FOR_WORKERS, role_forbidden_error
from node.identity.sites import site_of
from node.telemetry.logs import logged_partition

if TYPE_CHECKING:
    from node.cluster.background import NodeContext

RELAY: Final = "partitions.relay"
CLOSE_AUDIT_LOG: Final = "admin.close_audit_log"
"""Makes a partition finalize and archive its audit log. The response is a text that describes the end of the log."""
UPDATE_SHARED_DATA: Final = "partitions.shared_update"
UPDATE_S: Final = 2.0
PAYLOADS_UPDATE_S: Final = 20.0
"""The times that a change to the shared data waits for the other partitions, without and with payloads."""
_RELAY_EXTRA_S: Final = 1.0
_TIMEOUT_S_MAX: Final = 120.0


class _Relayed(Struct, frozen=True, array_like=True):
    partition: str
    method: str
    payload: bytes
    timeout_s: float


class PartitionCalls:
    """Calls the leaders of partitions. Every request must be safe to repeat."""

    def __init__(self, partitions: LocalPartitions) -> None:
        self._partitions = partitions

    async def call(self, partition: str, method: str, payload: bytes, *, timeout_s: float) -> bytes:
        """Call a method on a partition's leader. Raises its error, `NotFound`, `Unavailable` or `OutcomeUnknown`."""
        if partition in self._partitions.contexts:
            return await self._call_here(_Relayed(partition, method, payload, timeout_s))
        known = self._partitions.directory.partitions.get(partition)
        default = self._partitions.contexts.get(DEFAULT_PARTITION)
        if known is None:
            raise NotFound(unknown_partition_text(partition))
        known.check_present()
        relays = [
            peer.id
            for peer in (default.discovery.live() if default is not None else ())
            if peer.state == "alive"
            and "voter" in peer.meta.roles
            and known.allows(site_of(peer.meta.labels).region)
        ]
        if default is None or not relays:
            raise Unavailable(f"this node reaches no node of the partition {partition}")
        request = wire.encode(_Relayed(partition, method, payload, timeout_s))
        relay = random.choice(relays)  # noqa: S311 - spreads retries over the nodes
        return await default.calls.call(relay, RELAY, request, timeout_s=timeout_s + _RELAY_EXTRA_S)

    async def query[A](self, partition: str, query: Query[A], *, timeout_s: float) -> A:
        """Run a query on a partition's leader. Raises its error, `NotFound` or `Unavailable`."""
        try:
            payload = wire.encode(to_wire_form(query))
            response = await self.call(partition, query.method, payload, timeout_s=timeout_s)
        except OutcomeUnknown as error:
            raise Unavailable(error.message) from None
        result: A = response_decoder(type(query))(response)
        return result

    async def call_each(
        self, partitions: Sequence[str], method: str, payload: bytes, *, timeout_s: float
    ) -> list[bytes]:
        """Call several partitions for a cluster-wide request. Raises the first error, after all calls have ended."""
        caller = current_caller()
        with acting_as(caller and replace(caller, epoch=ANY_EPOCH, change_request=0)):
            calls = [self.call(name, method, payload, timeout_s=timeout_s) for name in partitions]
            results = await asyncio.gather(*calls, return_exceptions=True)
        responses = []
        for name, result in zip(partitions, results, strict=True):
            if isinstance(result, Unavailable | NotLeader | OutcomeUnknown):
                raise Unavailable(f"the partition {name} did not respond: {result.message}")
            if isinstance(result, BaseException):
                raise result
            responses.append(result)
        return responses

    async def update_shared_data(self, *, with_payloads: bool = False) -> None:
        """Wait briefly until the other partitions have the shared data of `default`. Those that fail copy it later.

        This covers either the tables that refer to payloads, or the others.
        """
        request, timeout_s = wire.encode(with_payloads), PAYLOADS_UPDATE_S if with_payloads else UPDATE_S

        async def update(name: str) -> None:
            context = self._partitions.contexts.get(name)
            if context is None or context.watch.leader_id is not None:
                with suppress(ThaiyyalError), acting_as(None):
                    await self.call(name, UPDATE_SHARED_DATA, request, timeout_s=timeout_s)

        await asyncio.gather(*map(update, self._partitions.directory.partitions))

    def serve_relays(self, default: NodeContext, request_types: Iterable[RequestType]) -> None:
        """Pass on the requests of nodes that do not run a partition."""
        cross_region = group_by_method(
            kind for kind in request_types if issubclass(kind, Query) and kind.is_cross_region
        )

        def is_for_workers(request: _Relayed) -> bool:
            if request.method in cross_region:
                with suppress(DecodeError):  # Other queries share the method.
                    return request_decoder(cross_region[request.method])(request.payload).is_cross_region
            return request.method in RELAYED_FOR_WORKERS

        async def relay(sender: str, payload: bytes) -> bytes:
            request, role = wire.decoded(payload, _Relayed), default.calls.role_of(sender)
            if role == "worker" and not is_for_workers(request):
                raise role_forbidden_error(default.node_id, request.method, role)
            return await self._call_here(request)

        default.calls.serve(RELAY, relay)

    async def _call_here(self, request: _Relayed) -> bytes:
        context = self._partitions.contexts.get(request.partition)
        if context is None:
            raise Unavailable(f"the partition {request.partition[:80]} has not started on this node")
        limit_s = min(request.timeout_s, _TIMEOUT_S_MAX)
        token = logged_partition.set(request.partition if context.partition.number else "")
        try:
            return await context.leader_client.call(
                request.method, request.payload, patience_s=limit_s, try_s=limit_s, repeatable=True
            )
        finally:
            logged_partition.reset(token)
