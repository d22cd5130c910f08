"""Tells the user on standard error why a command is waiting.

`explained_waits` covers every request of a client, and asks `why` for an execution that the client waits for.
`waiting_for` covers other waits, such as a subprocess or a polling loop. Each notice is printed once.
"""

from __future__ import annotations

import re
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Hashable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final
lazy import asyncio

import click

from cli.ui.hints import with_node

if TYPE_CHECKING:
    from thaiyyal._transport.pending import PendingRequest
    from thaiyyal.client import Client

DELAY_S = 2.0
"""How long a command waits silently."""
_SLOW_REQUEST_FACTOR: Final = 1.5
"""A slow request is reported later than an execution, because the notice about the execution is more useful."""
_TICK_S: Final = 0.25
_WHY_INTERVAL_S: Final = 3.0
_WHY_TIMEOUT_S: Final = 2.0
_REASONS_SHOWN: Final = 3
_CHILD_DEPTH_MAX: Final = 3
_PRINTED: Final = "cli.ui.wait_notices.printed"
_EXECUTION_PATH: Final = re.compile(r"/v1/(?:executions|trials)/([^/]+)")
_INDIRECT: Final = frozenset({"steps_before", "join", "loop", "calls"})
_PROGRESSING: Final = frozenset({"running", "handing_out", "grant_under_way", "report_under_way"})


class WaitNotices:
    """Prints each notice once per command. Create it in the command's thread."""

    def __init__(self) -> None:
        context = click.get_current_context(silent=True)
        self._printed: set[Hashable] = set() if context is None else context.meta.setdefault(_PRINTED, set())

    def show(self, key: Hashable, text: str, to_change: str = "") -> None:
        """Print a notice and its remedy, unless a notice with this key was printed."""
        # `start` imports this module, and must not load rich or the client.
        from cli.ui.text import one_line

        if key in self._printed:
            return
        self._printed.add(key)
        lines = [text, f"  to change it: {to_change}"] if to_change else [text]
        with suppress(OSError):
            # A live display replaces `sys.stderr` to print above itself, and `note` would bypass that.
            sys.stderr.write("".join(f"{with_node(one_line(line))}\n" for line in lines))
            sys.stderr.flush()

    def show_breakpoint(self, execution_id: str, reason: Mapping[str, Any]) -> None:
        """Print the notice for a step that is paused at a breakpoint."""
        from cli.debugging.paused_steps import breakpoint_pause_text

        key = (execution_id, reason["code"], reason["step"])
        self.show(key, breakpoint_pause_text(reason))
        self.show(
            (*key, "hint"),
            f"to inspect, continue, skip or fork it: thaiyyal-node debug inspect {execution_id}",
        )


@contextmanager
def waiting_for(subject: str | Callable[[], str]) -> Iterator[None]:
    """Print "waiting for SUBJECT" if the block is slow. A function is called repeatedly, in another thread."""
    notices, ended = WaitNotices(), threading.Event()

    def watch() -> None:
        pause = DELAY_S
        while not ended.wait(pause):
            if text := subject if isinstance(subject, str) else subject():
                notices.show(text, f"waiting for {text}")
            pause = _WHY_INTERVAL_S

    thread = threading.Thread(target=watch, name="wait notice", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


@asynccontextmanager
async def explained_waits(client: Client, *, token: str | None = None) -> AsyncIterator[None]:
    """Explain the slow requests of a client until the block ends. `token` is the one that the client was given."""
    task = asyncio.create_task(_watch(client, token), name="wait notices")
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


async def _watch(client: Client, token: str | None) -> None:
    from thaiyyal.client import Client, RetrySettings

    notices, next_why = WaitNotices(), 0.0
    await asyncio.sleep(DELAY_S)
    # The masks keep personal data out of standard error, and keep these reads out of the audit log.
    retry = RetrySettings(attempts_max=len(client.addresses), delay_max_s=0.1)
    async with Client(client.addresses, token=token, retry=retry, masked=True) as observer:
        while True:
            for request in client.pending_requests[:1]:
                execution = _EXECUTION_PATH.match(request.path) if request.is_long_poll else None
                now = time.monotonic()
                if execution is not None and now >= next_why:
                    next_why = now + _WHY_INTERVAL_S
                    await explain_execution(observer, execution[1], notices)
                elif execution is None and now - request.since >= DELAY_S * _SLOW_REQUEST_FACTOR:
                    explain_request(request, notices)
            await asyncio.sleep(_TICK_S)


def explain_request(request: PendingRequest, notices: WaitNotices) -> None:
    """Print why a request has not ended."""
    route = f"{request.method} {'/'.join(request.path.split('/')[:3])}"  # The rest can contain personal data.
    if request.error is None and request.path.split("/")[4:5] == ["updates"]:
        notices.show(route, "waiting for the reply to the update")
    elif request.error is not None:
        key = (route, getattr(request.error, "code", ""), getattr(request.error, "limit", ""))
        notices.show(key, f"waiting to retry {route}: {_error_text(request.error)}")
    elif request.is_long_poll:
        notices.show(route, f"waiting for events from {route}")
    else:
        notices.show(route, f"waiting for the node to respond to {route}")


async def explain_execution(client: Client, execution_id: str, notices: WaitNotices, depth: int = 0) -> None:
    """Print the reasons why an execution is waiting, and those of a child execution that it waits for."""
    from thaiyyal.client import TERMINAL, ClientError

    try:
        async with asyncio.timeout(_WHY_TIMEOUT_S):
            why = await client.why(execution_id)
    except (ClientError, TimeoutError) as error:
        text = f"waiting for execution {execution_id}, whose state is unavailable: {_error_text(error)}"
        notices.show((execution_id, "unavailable"), text)
        return
    if why["status"] in TERMINAL:
        return
    id, prefix = why["execution_id"], f"{why['execution_id']} waits: "
    reasons = [each for each in why["reasons"] if each["code"] not in _INDIRECT]
    blocked = [each for each in reasons if each["code"] not in _PROGRESSING or each["to_change"]]
    if not reasons:  # It has not reached its first step. The text changes with the clock and the queue.
        notices.show((id, re.split(r"[:;\d]", why["text"])[0]), prefix + why["text"], why["to_change"])
    elif not blocked:  # One notice is enough for all steps that make progress.
        notices.show((id, "running"), f"{id} is running step {reasons[0]['step']}")
    distinct = {(each["code"], each["step"]): each for each in reversed(blocked)}
    for key, reason in list(reversed(distinct.items()))[:_REASONS_SHOWN]:
        if reason["code"] == "breakpoint":
            notices.show_breakpoint(id, reason)
        else:
            notices.show((id, *key), f"{prefix}step {reason['step']}: {reason['text']}", reason["to_change"])
    # The children of a loop are not followed, because each of them would print its own notices.
    child = next((each for each in blocked if each["code"] == "child" and not each["path"]), None)
    if child is not None and depth < _CHILD_DEPTH_MAX:
        await explain_execution(client, child["detail"]["execution_id"], notices, depth + 1)


def _error_text(error: Exception) -> str:
    return str(getattr(error, "detail", "") or error) or "the node is slow to respond"
