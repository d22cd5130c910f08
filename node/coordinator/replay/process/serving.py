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

from node.coordinator.replay.jobs import RecordingJob
from node.coordinator.replay.process import limits
from node.coordinator.replay.process.messages import JobFinished, JobProcessReady, JobRequest
from node.coordinator.replay.process.reader import ClusterRecordingReader, PlanCache
from node.coordinator.replay.process.timeline_cache import TimelineCache
from node.errors import ExpressionInvalid, ThaiyyalError, TooLarge
from node.failure import serialize_error
from node.framing import read_from_node, write_to_node
from thaiyyal.host.limits import confine, keep_memory_private

_ASK_FOR_LESS: Final = "ask for a part of the value"
_MASKS_MAX: Final = 5  # in the text of an error
_FRAMES_MAX: Final = 4000  # noting what an expression reads takes several times the frames of evaluating it
_NEVER: Final = 2**30
_JOBS_PER_COLLECTION: Final = 1024  # of all objects, which takes as long as the timelines are big


def _run_job(request: JobRequest, timelines: TimelineCache, plans: PlanCache) -> JobFinished:
    kind = getattr(import_module(request.module), request.kind)
    job: RecordingJob[Any] = msgspec.msgpack.decode(request.job, type=kind)
    reader = ClusterRecordingReader(timelines, plans, id=job.id, until=request.until)
    fault = ""
    try:
        answer = msgspec.msgpack.encode(job.execute(reader))
        if len(answer) > limits.answer_bytes_max:
            text = f"the answer would have {len(answer)} bytes (limit: {limits.answer_bytes_max})"
            raise TooLarge(f"{text}; {job.advice or _ASK_FOR_LESS}")
        reader.release_timelines()
        return JobFinished(answer, None, sorted(reader.masked), timelines.ids())
    except ThaiyyalError as error:
        reader.release_timelines()
        if isinstance(error, ExpressionInvalid) and reader.masked:  # it may be right, for who sees the values
            error.message += f"; masks have stood for values: {' '.join(sorted(reader.masked)[:_MASKS_MAX])}"
        failure = serialize_error(0, error)
    except (MemoryError, RecursionError):
        text = f"this is too much to be computed with {limits.memory_bytes_max} bytes (memory_bytes_max)"
        failure = serialize_error(0, TooLarge(f"{text}; {job.advice or _ASK_FOR_LESS}"))
    except Exception as error:  # its text may have values, and goes nowhere
        fault = "".join(traceback.format_tb(error.__traceback__)) + type(error).__name__
        failure = serialize_error(0, ThaiyyalError("this could not be computed; the leader's log says where"))
    return JobFinished(b"", failure, [], timelines.ids(), fault)


def main() -> None:
    """Its argument is the id of the node's process."""
    confine(parent_pid=int(sys.argv[1]), address_space_bytes_max=limits.memory_bytes_max, open_files_max=64)
    keep_memory_private()
    os.nice(5)  # steps of executions, and the node itself, go first
    logging.disable()  # what `log` steps say
    sys.setrecursionlimit(_FRAMES_MAX)
    gc.set_threshold(50_000, _NEVER, _NEVER)
    timelines, plans = TimelineCache(), PlanCache()
    write_to_node(JobProcessReady())
    for number in count(1):
        write_to_node(_run_job(msgspec.msgpack.decode(read_from_node(), type=JobRequest), timelines, plans))
        # What the job has opened, and its keys, may lie in cycles. All that it made is in the young generations.
        gc.collect(1 if number % _JOBS_PER_COLLECTION else 2)


if __name__ == "__main__":
    gc.freeze()
    gc.enable()
    main()
