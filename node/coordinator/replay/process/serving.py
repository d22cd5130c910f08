"""The process that answers jobs for the leader: they come on stdin, one at a time.

Whatever an expression does, it does it here: with a bound on memory, and to be killed by the node when its time is
over. It has no secrets and no user's code, and keys only during a job.
"""

from __future__ import annotations

import gc

if __name__ == "__main__":
    gc.disable()  # Imports create almost no garbage. The end of this file enables the collector again.

import logging
import os
import sys
import traceback
from importlib import import_module
from itertools import count
from typing import Any, Final

import msgspec

from node.coordinator.replay.jobs import Job
from node.coordinator.replay.process import limits
from node.coordinator.replay.process.messages import Asked, Ended, Ready
from node.coordinator.replay.process.reading import Plans, ReadingOfNode
from node.coordinator.replay.process.timelines import Timelines
from node.errors import ExpressionInvalid, ThaiyyalError, TooLarge
from node.failure import failure_of
from node.framing import read_from_node, write_to_node
from thaiyyal.host.limits import confine, keep_memory_private

_ASK_FOR_LESS: Final = "ask for a part of the value"
_MASKS_MAX: Final = 5  # in the text of an error
_FRAMES_MAX: Final = 4000  # noting what an expression reads takes several times the frames of evaluating it
_NEVER: Final = 2**30
_JOBS_PER_COLLECTION: Final = 1024  # of all objects, which takes as long as the timelines are big


def _carry_out(asked: Asked, timelines: Timelines, plans: Plans) -> Ended:
    kind = getattr(import_module(asked.module), asked.kind)
    job: Job[Any] = msgspec.msgpack.decode(asked.job, type=kind)
    reading = ReadingOfNode(timelines, plans, id=job.id, until=asked.until)
    fault = ""
    try:
        answer = msgspec.msgpack.encode(job.answer(reading))
        if len(answer) > limits.answer_bytes_max:
            text = f"the answer would have {len(answer)} bytes (limit: {limits.answer_bytes_max})"
            raise TooLarge(f"{text}; {job.advice or _ASK_FOR_LESS}")
        reading.give_back()
        return Ended(answer, None, sorted(reading.masked), timelines.ids())
    except ThaiyyalError as error:
        reading.give_back()
        if (
            isinstance(error, ExpressionInvalid) and reading.masked
        ):  # it may be right, for who sees the values
            error.message += f"; masks have stood for values: {' '.join(sorted(reading.masked)[:_MASKS_MAX])}"
        failure = failure_of(0, error)
    except (MemoryError, RecursionError):
        text = f"this is too much to be computed with {limits.memory_bytes_max} bytes (memory_bytes_max)"
        failure = failure_of(0, TooLarge(f"{text}; {job.advice or _ASK_FOR_LESS}"))
    except Exception as error:  # its text may have values, and goes nowhere
        fault = "".join(traceback.format_tb(error.__traceback__)) + type(error).__name__
        failure = failure_of(0, ThaiyyalError("this could not be computed; the leader's log says where"))
    return Ended(b"", failure, [], timelines.ids(), fault)


def main() -> None:
    """Its argument is the id of the node's process."""
    confine(parent_pid=int(sys.argv[1]), address_space_bytes_max=limits.memory_bytes_max, open_files_max=64)
    keep_memory_private()
    os.nice(5)  # steps of executions, and the node itself, go first
    logging.disable()  # what `log` steps say
    sys.setrecursionlimit(_FRAMES_MAX)
    gc.set_threshold(50_000, _NEVER, _NEVER)
    timelines, plans = Timelines(), Plans()
    write_to_node(Ready())
    for number in count(1):
        write_to_node(_carry_out(msgspec.msgpack.decode(read_from_node(), type=Asked), timelines, plans))
        # What the job has opened, and its keys, may lie in cycles. All that it made is in the young generations.
        gc.collect(1 if number % _JOBS_PER_COLLECTION else 2)


if __name__ == "__main__":
    gc.freeze()
    gc.enable()
    main()
