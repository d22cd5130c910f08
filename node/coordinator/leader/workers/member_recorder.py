"""Records in the replicated state whether each worker is up or down."""

from __future__ import annotations

import asyncio
import logging
from typing import cast

from node.coordinator.leader.leader import Leader
from node.coordinator.leader.workers.sessions import RemoteSettings
from node.coordinator.run import commands as c
from node.coordinator.state.cluster.members import ClusterMember, Role
from node.coordinator.state.effects import CommandResponse
from node.errors import ThaiyyalError
from node.worker.task_protocol import WorkerInfo

log = logging.getLogger(__name__)


class _Reply:
    """A `Waiter` that delivers a command's result through a future."""

    def __init__(self) -> None:
        self.future: asyncio.Future[CommandResponse] = asyncio.get_running_loop().create_future()

    def answer(self, slot: int, answer: CommandResponse) -> None:
        """Complete the future with the result."""
        if not self.future.done():
            self.future.set_result(answer)

    def fail(self, slot: int, error: ThaiyyalError) -> None:
        """Fail the future with the error."""
        if not self.future.done():
            self.future.set_exception(error)


class MemberRecorder:
    """Builds and proposes the MemberUp and MemberDown commands."""

    def __init__(self, leader: Leader, settings: RemoteSettings) -> None:
        self._leader = leader
        self._settings = settings
        self.losing: dict[str, asyncio.Event] = {}  # Workers whose losses are not committed yet.

    def up_command(self, peer: str, info: WorkerInfo) -> c.MemberUp:
        return c.MemberUp(
            peer,
            info.address,
            info.api_address,
            cast(Role, info.role),
            info.version,
            info.slots,
            info.queues,
            info.labels,
            info.level,
            info.offer,
        )

    def is_up_to_date(self, member: ClusterMember, info: WorkerInfo) -> bool:
        return _matches_report(member, info) and member.offer == info.offer

    async def propose(self, command: c.Command) -> CommandResponse:
        reply = _Reply()
        self._leader.proposer.submit(command, waiter=reply)
        return await reply.future

    async def after_losses(
        self, peer: str, event: asyncio.Event, settled: asyncio.Event, down_reason: str
    ) -> None:
        await settled.wait()
        if down_reason:
            await self.commit_down(peer, down_reason)
        elif self.losing.get(peer) is event:
            del self.losing[peer]
            event.set()

    async def commit_down(self, peer: str, reason: str) -> None:
        """Commit that a member is down. The loss of its attempts must already be committed."""
        while True:
            member = self._leader.membership.members.get(peer)
            if member is None or not member.up:
                break
            try:
                await self.propose(c.MemberDown(peer))
                break
            except ThaiyyalError as error:
                log.info(
                    "could not record that a worker is down; retrying",
                    extra={
                        "event": "coordinator.member_down_again",
                        "worker_id": peer,
                        "error": error.message,
                    },
                )
                await asyncio.sleep(self._settings.retry_s)
        event = self.losing.pop(peer, None)
        if event is not None:
            event.set()


def _matches_report(member: ClusterMember, info: WorkerInfo) -> bool:
    """Return whether the member's row in the state matches what the worker reports about itself."""
    reported = (
        info.address,
        info.api_address,
        info.role,
        info.version,
        info.slots,
        info.queues,
        info.labels,
        info.level,
    )
    known = (
        member.address,
        member.api_address,
        member.role,
        member.version,
        member.slots,
        member.queues,
        member.labels,
        member.level,
    )
    return reported == known
