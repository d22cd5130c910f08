"""`client.erasure`: data classes, retention, legal holds and the erasure of personal data.

For example:

    erasure = await client.erasure.erase("ann@example.org", why="request of 3 March", now=True)
    receipt = (await client.erasure.wait(erasure.id, timeout_s=60)).receipt
"""

from __future__ import annotations

import asyncio
import time
from typing import Final
from urllib.parse import quote

from thaiyyal._generated.privacy_erasure import DataClass as DataClass
from thaiyyal._generated.privacy_erasure import Erasure as Erasure
from thaiyyal._generated.privacy_erasure import ErasureBlocker as ErasureBlocker
from thaiyyal._generated.privacy_erasure import ErasureCounts as ErasureCounts
from thaiyyal._generated.privacy_erasure import ErasurePreview as ErasurePreview
from thaiyyal._generated.privacy_erasure import ErasureRequests
from thaiyyal._generated.privacy_erasure import LegalHold as LegalHold
from thaiyyal._generated.privacy_erasure import Scrub as Scrub
from thaiyyal._transport.connection import ClusterConnection

_SCAN_TIMEOUT_S: Final = 120.0
"""The extra response time for requests that may scan millions of rows."""


class ErasureCalls(ErasureRequests):
    """The methods of `client.erasure`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def would_expire(self, name: str, *, retention_s: float | None) -> tuple[int, int]:
        """Count the executions and key-value entries whose data of this class would expire now under `retention_s`."""
        body = {"keep_s": retention_s, "dry_run": True}
        expiring = (
            await self._connection.call("PUT", _path("classes", name), body=body, answer_s=_SCAN_TIMEOUT_S)
        )["goes"]
        return expiring["executions"], expiring["values"]

    async def wait(self, erasure_id: str, *, timeout_s: float | None = None) -> Erasure:
        """Wait until an erasure is done or withdrawn. On timeout, raise a `TimeoutError` that lists the blockers."""
        started = time.monotonic()
        while (erasure := await self.get(erasure_id)).ended_at is None:
            waited_s = time.monotonic() - started
            if timeout_s is not None and waited_s >= timeout_s:
                waits = "".join(f"; it is waiting for {each.text}" for each in erasure.waits_for)
                raise TimeoutError(f"{erasure.id} is still {erasure.status} after {timeout_s:g} s{waits}")
            await asyncio.sleep(min(0.1 + waited_s / 20, 10.0))
        return erasure


def _path(kind: str, name: str) -> str:
    return f"/v1/data/{kind}/{quote(name, safe='')}"
