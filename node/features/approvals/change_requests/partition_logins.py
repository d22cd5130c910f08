"""Delivers the claims of SSO logins to the partitions other than `default`, including those in other regions.

A user who has lost every role makes no further calls, so delivery is retried until the partition has the claims.
"""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import Final

from node.cluster.partitions.local import LocalPartitions
from node.coordinator.leader.security.login_cache import LoginClaims
from node.errors import ThaiyyalError
from node.features.approvals.change_requests.queries import ReportLoginsToPartition

RETRY_S: Final = 2.0
_TIMEOUT_S: Final = 5.0
_LOGINS_PER_REQUEST: Final = 50
_PENDING_MAX: Final = 10_000
"""The most users whose claims wait for one partition. Beyond that, the oldest are dropped."""


class PartitionLoginReporter:
    """Holds the undelivered claims for each partition. A partition that is down delays no other."""

    def __init__(self) -> None:
        self._pending: dict[str, dict[str, LoginClaims]] = {}
        self._unserved: asyncio.Queue[tuple[LocalPartitions, str]] = asyncio.Queue()

    def add(self, partitions: LocalPartitions, login: LoginClaims) -> None:
        """Queue a login for every partition in the directory."""
        for name in partitions.directory.partitions:
            if name not in self._pending:
                self._unserved.put_nowait((partitions, name))
            pending = self._pending.setdefault(name, {})
            known = pending.pop(login.subject, login)
            pending[login.subject] = known if known.issued_at > login.issued_at else login
            if len(pending) > _PENDING_MAX:
                del pending[next(iter(pending))]

    async def run(self) -> None:
        """Deliver the claims until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                tasks.create_task(self._deliver(*await self._unserved.get()), name="logins.deliver")

    async def _deliver(self, partitions: LocalPartitions, name: str) -> None:
        pending = self._pending[name]
        while pending and name in partitions.directory.partitions:
            query = ReportLoginsToPartition(list(islice(pending.values(), _LOGINS_PER_REQUEST)))
            try:
                await partitions.default_context().partition_calls.query(name, query, timeout_s=_TIMEOUT_S)
            except ThaiyyalError:
                await asyncio.sleep(RETRY_S)
                continue
            for login in query.logins:
                if pending.get(login.subject) is login:
                    del pending[login.subject]
        del self._pending[name]
