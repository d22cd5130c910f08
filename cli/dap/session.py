"""One conversation with an editor: its requests are answered one after the other, whatever is wrong with them."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from typing import IO, Final

from cli.dap.arguments import Initialize
from cli.dap.editor import Editor, Mode, Refused, Request
from cli.dap.failures import text_of
from cli.dap.framing import Arrival, Garbled, Unreadable, listen
from cli.dap.surroundings import Surroundings

requests_max: Final = 1000
"""That wait for their turn; further ones are refused."""
parting_s_max: Final = 3.0
"""For the requests that came before the editor's `disconnect`, or the end of its input; then they are broken off."""
ending_s_max: Final = 15
"""After a signal; then the process ends, whatever it does."""

FILTERS: Final = [
    {
        "filter": "failed",
        "label": "Failed steps",
        "description": "For good; also where a branch ends.",
        "default": True,
    },
    {"filter": "tries", "label": "Failed tries", "description": "Also when the step is tried again."},
    {"filter": "differences", "label": "Differences", "description": "Before a step that leaves the record."},
    {
        "filter": "end",
        "label": "The end",
        "description": "To look at the results, and to go back from there.",
    },
]
CAPABILITIES: Final = {
    "supportsConfigurationDoneRequest": True,
    "supportsConditionalBreakpoints": True,
    "supportsEvaluateForHovers": True,
    "supportsClipboardContext": True,
    "supportsStepBack": True,
    "supportsSetVariable": True,
    "supportsRestartRequest": True,
    "supportsExceptionInfoRequest": True,
    "exceptionBreakpointFilters": FILTERS,
}


class Session:
    """Owns the requests that wait, and the mode."""

    def __init__(self, incoming: IO[bytes], outgoing: IO[bytes], surroundings: Surroundings) -> None:
        self._incoming, self._editor, self._surroundings = incoming, Editor(outgoing), surroundings
        self._waiting: asyncio.Queue[Request] = asyncio.Queue()
        self._parting = asyncio.Event()
        self._farewell: Request | None = None
        self._garbled = ""
        self._mode: Mode | None = None

    def end_at_signals(self) -> None:
        """As at the end of its input. For the main thread."""
        for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, self._parting.set)
            # The loop still hears of it. This is for one that computes, and would not listen for long.
            signal.signal(number, lambda *_: signal.alarm(ending_s_max))

    async def run(self) -> str:
        """Until the editor leaves. Returns what is wrong with its stream, if that has ended it."""
        listen(self._incoming, self._take)
        answering = asyncio.create_task(self._answer_all(), name="dap-requests")
        try:
            await self._parting.wait()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(parting_s_max):
                    await self._waiting.join()
        finally:
            answering.cancel()
            await asyncio.wait([answering])
            if self._mode is not None:
                await self._mode.close()
        if self._farewell is not None:
            self._farewell.answer()
        return self._garbled

    def _take(self, arrival: Arrival) -> None:
        if self._parting.is_set():
            return
        if isinstance(arrival, Garbled | Unreadable):
            self._editor.say(str(arrival), "stderr")
            self._garbled = str(arrival) if isinstance(arrival, Garbled) else ""
        if arrival is None or isinstance(arrival, Garbled):
            self._parting.set()
        elif isinstance(arrival, Unreadable):
            return
        elif arrival.get("type") == "response":
            self._editor.take_response(arrival)
        elif type(arrival.get("seq")) is int and isinstance(arrival.get("command"), str):
            self._take_request(Request(self._editor, arrival))
        else:
            self._editor.say("a request has a number as its `seq`, and a text as its `command`", "stderr")

    def _take_request(self, request: Request) -> None:
        if request.command == "disconnect":
            self._farewell = request
            self._parting.set()
        elif self._waiting.qsize() >= requests_max:
            request.refuse(f"{requests_max} requests wait for their turn (requests_max)")
        else:
            if request.command == "pause" and self._mode is not None:
                self._mode.interrupt()
            self._waiting.put_nowait(request)

    async def _answer_all(self) -> None:
        while True:
            request = await self._waiting.get()
            try:
                await self._answer(request)
            except asyncio.CancelledError:
                request.refuse("the session ends")
                raise
            except Exception as error:
                request.refuse(text_of(error))
            finally:
                self._waiting.task_done()

    async def _answer(self, request: Request) -> None:
        if request.command == "initialize":
            self._editor.said = request.arguments(Initialize)
            request.answer(**CAPABILITIES)
        elif request.command in ("launch", "attach"):
            await self._begin(request)
        elif request.command == "terminate":
            request.answer()
            self._editor.event("terminated")
        elif self._mode is None:
            raise Refused(f"`{request.command[:100]}` comes after `launch` or `attach`")
        elif (handler := self._mode.handler(request.command)) is None:
            raise Refused(f"this session does not do `{request.command[:100]}`")
        else:
            await handler(request)

    async def _begin(self, request: Request) -> None:
        if self._mode is not None:
            raise Refused("this session has begun already")
        mode = self._mode_of(request)
        try:
            await mode.begin(request)
        except BaseException:
            await mode.close()
            raise
        self._mode = mode

    def _mode_of(self, request: Request) -> Mode:
        """Each loads only its own: a replay takes half of the coordinator."""
        if request.command == "launch":
            from cli.dap.launching import Launching

            return Launching(self._editor, self._surroundings)
        if isinstance(request.given, dict) and "function" in request.given:
            from cli.dap.relay import Relay

            return Relay(self._editor)
        from cli.dap.attaching import Attaching

        return Attaching(self._editor, self._surroundings)
