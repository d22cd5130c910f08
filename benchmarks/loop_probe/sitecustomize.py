"""Makes a node measure how long its event loop is blocked, when this folder is in PYTHONPATH.

A timer fires in every loop iteration. The loop thread's CPU time between two firings is the length of an iteration,
regardless of other load on the machine. SIGUSR2 writes the lengths above 1 ms to the file THAIYYAL_BENCH_TURNS and
resets the list.
"""

import json
import os
import signal
import sys
import time
from pathlib import Path

if "start" in sys.orig_argv and "THAIYYAL_BENCH_TURNS" in os.environ:
    from node.system.event_loop import EventLoop

    _file = Path(os.environ["THAIYYAL_BENCH_TURNS"])
    _make = EventLoop.__init__
    _turns: list[float] = []

    def _tick(loop: EventLoop, before: float) -> None:
        now = time.thread_time()
        if now - before > 0.001:
            _turns.append(now - before)
        loop.call_later(0.001, _tick, loop, now)

    def _write() -> None:
        _file.with_suffix(".new").write_text(json.dumps(_turns))
        _file.with_suffix(".new").replace(_file)
        _turns.clear()

    def _probed(loop: EventLoop) -> None:
        _make(loop)
        loop.call_soon(_tick, loop, time.thread_time())
        loop.call_soon(loop.add_signal_handler, signal.SIGUSR2, _write)

    EventLoop.__init__ = _probed
