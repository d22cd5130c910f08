"""Calls a node from a synchronous command, and defines shared retry settings."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from cli.common.approval_options import reporting_approval_waits
from cli.common.read_options import open_client
lazy from thaiyyal.client import ApprovalOptions, Client, RetrySettings

# For secondary or frequently refreshed information, which is not worth a long wait.
FAIL_FAST: Final = RetrySettings(
    attempts_max=3, delay_first_s=0.05, delay_max_s=0.2, total_max_s=3.0, response_timeout_s=3.0
)
# A node without a leader reports what it sees after a few seconds. Wait for that, but do not keep retrying.
WAIT_FOR_DIAGNOSIS: Final = RetrySettings(attempts_max=2, delay_max_s=0.1, response_timeout_s=15.0)


def call_node[T](
    addresses: list[str],
    request: Callable[[Client], Coroutine[Any, Any, T]],
    *,
    retry: RetrySettings | None = None,
    token: str | None = None,
    masked: bool = False,
    tenant: str | None = None,
) -> T:
    """Run `request` against the first node that responds, and return its result.

    A call that needs approval follows the command's `--wait` and `--urgent` options.
    """

    async def with_client(when_held: ApprovalOptions) -> T:
        async with open_client(
            addresses, token=token, retry=retry, approval=when_held, masked=masked, tenant=tenant
        ) as client:
            return await request(client)

    with reporting_approval_waits() as when_held:
        return asyncio.run(with_client(when_held))
