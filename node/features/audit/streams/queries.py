"""Leader requests for `/v1/audit/streams`. The routes have already determined the owner and authorized the caller."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from msgspec.structs import replace

from node.authorization.caller import current_caller
from node.cluster.rpc.queries import Mutation, Query
from node.errors import NotFound, RequestInvalid
from node.features.audit.log.maintenance import get_audit_maintenance
from node.features.audit.storage.reader import AuditLog
from node.features.audit.streams import state
from node.features.audit.streams.background import get_stream_manager
from node.features.audit.streams.destinations import parse_destination
from node.features.audit.streams.sink import SinkUnavailable, tls_context
from node.features.audit.streams.state import AuditStreamSpec, StreamKey, unknown_stream_message
from node.features.audit.streams.views import StreamView

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ListAuditStreams(Query[list[StreamView]], frozen=True, tag=1):
    """List the streams of `owner`, or all streams if it is None."""

    method = "engine.audit_streams"
    allowed_callers = "any node"
    owner: str | None

    async def execute(self, leader: Coordinator) -> list[StreamView]:
        return await get_stream_manager(leader).views(lambda key: self.owner in (None, key[0]))


class GetAuditStream(Query[StreamView], frozen=True, tag=2):
    """Get one stream. Raises `NotFound`."""

    method = "engine.audit_streams"
    allowed_callers = "any node"
    owner: str
    name: str

    async def execute(self, leader: Coordinator) -> StreamView:
        return await _view(leader, (self.owner, self.name))


class ListPartitionStreams(Query[list[StreamView]], frozen=True, tag=3):
    """List a partition's streams for any region. A receiver's error may quote a record, so it stays in its regions."""

    method = "engine.audit_streams"
    allowed_callers = "any node"
    is_cross_region = True

    async def execute(self, leader: Coordinator) -> list[StreamView]:
        views = await get_stream_manager(leader).views(lambda key: True)
        if not get_audit_maintenance(leader).node.partition.within:
            return views
        text = (
            "`thaiyyal-node audit streams show` has the details, which must stay in the partition's regions"
        )
        return [replace(view, problem=view.problem and text, refused=()) for view in views]


class PutAuditStreamRequest(Mutation[StreamView], frozen=True, tag=230):
    """Create or update a stream. `since` is the Unix time to send from. Raises `RequestInvalid` or `Conflict`."""

    allowed_callers = "any node"
    owner: str
    name: str
    spec: AuditStreamSpec
    since: float | None = None

    async def execute(self, leader: Coordinator, in_doubt: bool) -> StreamView:
        manager, spec = get_stream_manager(leader), self.spec
        try:
            manager.url_settings(spec)
            manager.egress_policy(spec).check_hostname()
            manager.secret(spec, spec.header_secret)
            if spec.ca or spec.certificate_secret:
                await asyncio.to_thread(tls_context, spec.ca, manager.secret(spec, spec.certificate_secret))
        except (SinkUnavailable, ValueError) as error:
            raise RequestInvalid(
                f"invalid stream configuration: {error}", code="invalid_value", status=400
            ) from None
        after = None
        if self.since is not None:
            await leader.singleton(AuditLog).head()
            after = (await leader.singleton(AuditLog).between(self.since * 1000, 0))[0]
        origin = parse_destination(spec.to).origin
        await _propose(leader, state.PutStream(self.owner, self.name, spec, origin, after))
        return await _view(leader, (self.owner, self.name))


class PauseAuditStreamRequest(Mutation[StreamView], frozen=True, tag=231):
    """Pause or resume a stream. Raises `NotFound`."""

    allowed_callers = "any node"
    owner: str
    name: str
    is_paused: bool

    async def execute(self, leader: Coordinator, in_doubt: bool) -> StreamView:
        await _propose(leader, state.PauseStream(self.owner, self.name, self.is_paused))
        return await _view(leader, (self.owner, self.name))


class DeleteAuditStreamRequest(Mutation[None], frozen=True, tag=232):
    """Delete a stream. Raises `NotFound`."""

    allowed_callers = "any node"
    owner: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await _propose(leader, state.DeleteStream(self.owner, self.name))
        except NotFound:
            if not in_doubt:
                raise


async def _propose(
    leader: Coordinator, command: state.PutStream | state.PauseStream | state.DeleteStream
) -> None:
    """Propose a command, audited under the stream's tenant even if the operator is working in another tenant."""
    manager, caller = get_stream_manager(leader), current_caller()
    if caller is not None and command.owner and not caller.change_request:
        caller = replace(caller, tenant=command.owner)
    await leader.commands.propose(command, caller=caller)
    manager.wake()


async def _view(leader: Coordinator, key: StreamKey) -> StreamView:
    found = await get_stream_manager(leader).views(key.__eq__)
    if not found:
        raise NotFound(unknown_stream_message(key))
    return found[0]
