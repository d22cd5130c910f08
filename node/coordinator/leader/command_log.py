"""Proposes commands to the Raft log for request handlers, and provides the read barrier."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any, Final, Protocol

from node.authorization.caller import ANY_EPOCH, Caller, current_caller
from node.coordinator.leader.pending_call import PendingCall, refusal_error
from node.coordinator.leader.proposer import ProposalLog, Proposer, to_client_error
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.run.tenant_fence import served_part
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.feature_levels import level_not_reached_error
from node.coordinator.state.state import State
from node.errors import Conflict, ThaiyyalError, Unavailable
from node.schema.feature_levels import SERVED_LEVEL_MIN
from raft.errors import RaftError

SHARED_DATA_TEXT: Final = (
    "this setting belongs to the whole cluster, so only the partition `default` can change it: send the request "
    "for the tenant `default` (`--tenant default`)"
)
has_committed: Final = ContextVar("thaiyyal_has_committed", default=False)
"""Set in a task when one of its commands has been applied."""


class RaftLog(ProposalLog, Protocol):
    """The part of `raft.Raft` that the coordinator uses."""

    async def read_barrier(self) -> int:
        """Wait until this node has applied everything that was acknowledged before the call."""
        ...

    async def scrub(self, make_durable: Callable[[], Awaitable[None]], *, wait_s: float) -> None:
        """Drop all applied entries and all earlier snapshots."""
        ...


class CommandLog:
    """Gives requests access to the Raft log, and reports its failures as errors for clients."""

    def __init__(self, replica: Replica, proposer: Proposer) -> None:
        self._replica = replica
        self._proposer = proposer
        self._loop = asyncio.get_running_loop()
        self.raft: RaftLog | None = None
        """The log that drives the replica, once it is attached."""
        self.is_closed = False
        """Whether the node is stopping."""
        self.owns_shared_data = True
        """Whether this is the log of the partition `default`."""

    async def propose(
        self,
        command: c.Command,
        *,
        size: int = 0,
        first: c.Command | None = None,
        caller: Caller | None = None,
    ) -> Any:
        """Propose one command and return its result. A rejection is raised as an error.

        `caller` defaults to the caller of the current task.
        """
        check_level(self._replica.state, command.feature_level)
        if not self.owns_shared_data and command.is_shared:
            raise Conflict(SHARED_DATA_TEXT)
        caller = caller or current_caller()
        if homes := self._replica.state.tenant_homes:
            homes.check_caller(caller)
            command = served_part(self._replica.state, command, caller.tenant if caller else None)
        call = PendingCall(1, self._loop, waits=False, watch=None)
        self._proposer.submit(command, size=size, first=first, waiter=call, caller=caller)
        await call.future
        answer = call.results[0]
        if isinstance(answer, ThaiyyalError | CommandRefused):
            raise refusal_error(answer, current_caller())
        has_committed.set(True)
        return answer

    def check_level(self, required: int) -> None:
        """Raise Conflict or Unavailable if, as far as this node knows, the cluster is below this feature level."""
        check_level(self._replica.state, required)

    async def read_barrier(self, *, stale: bool = False) -> None:
        """Wait until reads reflect all acknowledged writes, unless `stale` is set. Raises NotLeader or Unavailable."""
        if not stale:
            if self.raft is None or self.is_closed:
                raise Unavailable("the engine is starting or stopping")
            try:
                await self.raft.read_barrier()
            except RaftError as error:
                raise to_client_error(error) from error
        self.check_caller()

    def check_caller(self) -> None:
        """Raise `WrongPartition` unless this replica serves the tenant of the current task's caller."""
        self._replica.state.tenant_homes.check_caller(current_caller())

    def check_query(self, query: object) -> None:
        """Do `check_caller`, and also check the tenant that the query names, which may be another one."""
        caller, homes = current_caller(), self._replica.state.tenant_homes
        homes.check_caller(caller)
        if caller is not None and caller.epoch != ANY_EPOCH and homes.unserved:
            homes.check_tenant(getattr(query, "tenant", ""))


def check_level(state: State, required: int) -> None:
    """Raise Conflict or Unavailable if the state is below this cluster feature level."""
    if required > max(state.level, SERVED_LEVEL_MIN):  # The next leader raises a lower level first.
        raise level_not_reached_error(required, state.membership.members.values())
