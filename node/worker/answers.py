"""What a runner asks for its steps is taken to the door, and the answer back. Each question gets exactly one."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from node.errors import Overloaded, ThaiyyalError
from node.worker.door import Door, Visit, may_pass
from node.worker.frames import encode_frame
from node.worker.messages import FromAsk, ToAnswer
from node.worker.process import RunnerProcess

log = logging.getLogger("thaiyyal.worker")

asks_max: Final = 64
"""Of one attempt that are not answered yet."""
thing_chars_max: Final = 1024
"""Of what is asked for: the name of a secret, an audience."""
query_chars_max: Final = 256 * 1024
"""The same of a query with its parameters."""

_OVER: Final = "the attempt is over: `ctx` is valid until its step returns"


def answer(door: Door | None, process: RunnerProcess, visit: Visit | None, ask: FromAsk) -> None:
    """`visit`: of the task that the runner names; None: it has no such task."""
    if door is None or visit is None:
        refused = ToAnswer(ask.number, _OVER, "attempt_over")
    elif ask.what == "rows" and len(ask.thing) > query_chars_max:
        text = f"the query has {len(ask.thing)} characters with its params (limit: {query_chars_max}); give fewer"
        refused = ToAnswer(ask.number, text, "request_invalid")
    elif ask.what != "rows" and len(ask.thing) > thing_chars_max:
        text = f"the name has {len(ask.thing)} characters (limit: thing_chars_max={thing_chars_max})"
        refused = ToAnswer(ask.number, text, "request_invalid")
    elif visit.under_way >= asks_max:
        text = f"the attempt waits for {visit.under_way} answers already (limit: asks_max={asks_max})"
        refused = ToAnswer(ask.number, text, Overloaded.code, retryable=True)
    else:
        task = visit.run(_answer(door, process, visit, ask))
        task.add_done_callback(lambda _: _unless_answered(task, process, ask))
        return
    process.send(encode_frame(refused))


async def _answer(door: Door, process: RunnerProcess, visit: Visit, ask: FromAsk) -> None:
    try:
        given = await door.give(visit, ask.step, ask.what, ask.thing, is_urgent=ask.is_urgent)
        found = ToAnswer(ask.number, given)
    except ThaiyyalError as error:
        found = ToAnswer(ask.number, error.message, error.code, may_pass(error))
    else:
        process.has_secrets |= ask.what != "connect"
    process.send(encode_frame(found))


def _unless_answered(task: asyncio.Task[None], process: RunnerProcess, ask: FromAsk) -> None:
    if task.cancelled():
        process.send(encode_frame(ToAnswer(ask.number, _OVER, "attempt_over")))
    elif (error := task.exception()) is not None:
        log.error("the door has failed", exc_info=error, extra={"event": "worker.door_failed"})
        process.send(encode_frame(ToAnswer(ask.number, "the node has failed", "internal", retryable=True)))
