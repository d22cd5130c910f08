"""A question to a node from a command, and how long it is asked."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar

from cli.common.approval_options import reporting_approval_waits
from cli.common.read_options import open_client
from thaiyyal.client import Client, RetrySettings, WhenHeld

T = TypeVar("T")
# For what is shown beside something else, or again in a second: nobody waits a minute for it.
FAIL_FAST: Final = RetrySettings(
    attempts_max=3, delay_first_s=0.05, delay_max_s=0.2, total_max_s=3.0, answer_timeout_s=3.0
)
# A node that finds no leader says so after some seconds, with what it sees: that answer is wanted, and once.
WAIT_FOR_DIAGNOSIS: Final = RetrySettings(attempts_max=2, delay_max_s=0.1, answer_timeout_s=15.0)


def call_node(
    addresses: list[str],
    request: Callable[[Client], Coroutine[Any, Any, T]],
    *,
    retry: RetrySettings | None = None,
    token: str | None = None,
    masked: bool = False,
) -> T:
    """Run one question against the first node that answers. A call that is held goes by `held_options`."""

    async def with_client(when_held: WhenHeld) -> T:
        async with open_client(
            addresses, token=token, retry=retry, when_held=when_held, masked=masked
        ) as client:
            return await request(client)

    with reporting_approval_waits() as when_held:
        return asyncio.run(with_client(when_held))
