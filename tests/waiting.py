"""Waits for a condition. Blocking tests call `eventually`, and asynchronous tests await `until`.

    execution = eventually(lambda: find_completed(client), what="a completed execution")
    await until(lambda: node.is_leader)

Both share one generous deadline, which only ends a test that would otherwise hang. Pass `timeout_s` only if the time
limit is the behaviour under test, or if an endurance run needs longer.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import time
from collections.abc import Callable
from typing import Any, Final
from urllib.error import HTTPError

DEADLINE_S: Final = 120.0
ANALYTICS_WAIT_S: Final = 25.0
"""Queries on test nodes wait this long for complete tables. Under load, the ingester needs more than the usual 3 s."""


def eventually(
    check: Callable[[], Any], *, what: str = "", every_s: float = 0.05, timeout_s: float = DEADLINE_S
) -> Any:
    """Return the first true result of `check`. Exceptions are retried, because a real node may be restarting."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            if last := check():
                return last
        except Exception as error:
            last = error
            if isinstance(error, HTTPError):
                error.close()  # It holds the open response.
        if time.monotonic() > deadline:
            raise _timed_out(what, timeout_s, last)
        time.sleep(every_s)


async def until(
    check: Callable[[], Any], *, what: str = "", every_s: float = 0.002, timeout_s: float = DEADLINE_S
) -> Any:
    """Return the first true result of `check`, which may be asynchronous. An exception fails the test at once.

    The deadline follows the clock of the event loop, so it also works in virtual time.
    """
    clock = asyncio.get_running_loop().time
    deadline = clock() + timeout_s
    while True:
        last = check()
        if inspect.iscoroutine(last):
            last = await last
        if last:
            return last
        if clock() > deadline:
            raise _timed_out(what, timeout_s, last)
        await asyncio.sleep(every_s)


def wait_for_process(
    process: Any, check: Callable[[], Any], *, log: Callable[[], str], **options: Any
) -> Any:
    """Call `eventually` for a condition that needs `process`. Fail with its log, and at once if it has exited."""
    exited = object()
    try:
        found = eventually(lambda: check() if process.poll() is None else exited, **options)
    except AssertionError as error:
        raise AssertionError(f"{error}\n{log()}") from None
    if found is not exited:
        return found
    with contextlib.suppress(Exception):
        if found := check():  # The process may have met the condition just before it exited.
            return found
    raise AssertionError(f"The process ended with {process.returncode}:\n{log()}")


def _timed_out(what: str, timeout_s: float, last: object) -> AssertionError:
    return AssertionError(
        f"Waited {timeout_s:g} s for {what or 'the condition'}. The last result was {last!r}."
    )
