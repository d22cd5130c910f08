"""On every node: it falls silent when the leader of its region's drill says so, and speaks again (words.py)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

import msgspec

from node import clocks
from node.cluster.silence import Silence
from node.features.regions.drills.words import Heard, Quiet, Word, tasks_told_max
from node.links import LinkClass
from node.worker.messages import TaskKey

log = logging.getLogger(__name__)


class Listener:
    """Nothing of it is stored: a node that restarts speaks, until it is told anew."""

    def __init__(
        self,
        silence: Silence,
        region: str,
        term: Callable[[], int],
        clock: Callable[[], float] = clocks.elapsed,
    ) -> None:
        """`term`: the newest of which this node knows a leader."""
        self._silence = silence
        self._region = region
        self._term = term
        self._clock = clock
        self._quiet = Quiet()
        self._tasks: list[TaskKey] = []
        self._timer: asyncio.TimerHandle | None = None

    async def hear(self, said: bytes) -> bytes:
        """Raises ValueError."""
        try:
            word = msgspec.msgpack.decode(said, type=Word)
        except (msgspec.MsgspecError, RecursionError) as error:
            raise ValueError(str(error)) from None
        if not word.is_within_bounds:
            raise ValueError("its times are out of bounds")
        if word.kind != "speak" and (not self._region or word.region != self._region):
            raise ValueError("it is for another region")
        quiet = self._quiet
        if word.kind == "be_silent" and not quiet.is_silent and word.term < self._term():
            raise ValueError("it is of an earlier leader")  # the later one may be this node, with writes out
        quiet.hear(word, self._clock())
        self._look()  # its end is timed before it begins, whatever becomes of that
        if quiet.is_silent and not self._silence.reason:
            self._tasks = self._silence.begin(word.inside, f"is silent for a drill of {self._region}")
            fields = {"event": "drill.silent", "region": self._region, "for_s": round(word.left_s)}
            log.warning("this node falls silent for a drill of its region", extra=fields)
        tasks = self._tasks if word.wants_tasks else []
        heard = Heard(
            quiet.is_silent,
            quiet.why_not,
            tuple(tasks[:tasks_told_max]),
            max(len(tasks) - tasks_told_max, 0),
            tuple(self._silence.linked(LinkClass.TASK)) if word.kind == "speak" else (),
        )
        return msgspec.msgpack.encode(heard)

    def _look(self) -> None:
        self.close()
        quiet, now = self._quiet, self._clock()
        quiet.look(now)
        if quiet.is_silent:
            wait_s = min(quiet.speaks_at - now, clocks.LOOK_S)
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._look)
        elif self._silence.reason:
            self._tasks = []
            self._silence.end()
            fields = {"event": "drill.speaks", "region": self._region, "why": quiet.why_not}
            log.warning("this node speaks again after a drill of its region", extra=fields)

    def close(self) -> None:
        """Look no more."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
