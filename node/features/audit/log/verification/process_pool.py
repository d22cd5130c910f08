"""A multi-process `map` for work that holds the GIL. The child processes never outlive the caller."""

from __future__ import annotations

import multiprocessing
import os
import signal
import threading
from collections import deque
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import BrokenExecutor, Future, ProcessPoolExecutor
from multiprocessing.connection import Connection
from typing import Any, Final

_PENDING_PER_PROCESS: Final = 8
"""The number of items submitted in advance per process, so that a large item does not stall small ones."""
_work: Callable[[Any], Any]  # Set only in child processes.


def parallel_map[Item, Result](
    work: Callable[[Item], Result], items: Sequence[Item], processes: int
) -> Generator[Result]:
    """Yield the results in order. An exception from `work` is raised at the position of its item.

    Closing the generator ends the processes immediately. Raises `OSError` if a process dies.
    """
    if processes <= 1:
        yield from map(work, items)
        return
    context = multiprocessing.get_context("spawn")  # A fork would inherit the caller's locks and connections.
    child_end, parent_end = context.Pipe(duplex=False)
    pool = ProcessPoolExecutor(min(processes, len(items)), context, _init_process, (work, child_end))
    pending: deque[Future[Result]] = deque()
    try:
        with pool, child_end, parent_end:
            for item in items:
                pending.append(pool.submit(_run_item, item))
                if len(pending) >= _PENDING_PER_PROCESS * processes:
                    yield pending.popleft().result()
            while pending:
                yield pending.popleft().result()
    except BrokenExecutor:
        raise OSError("a verification process was killed, possibly because it ran out of memory") from None


def _init_process(work: Callable[[Any], Any], lifeline: Connection) -> None:
    global _work
    _work = work
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_exit_when_closed, args=(lifeline,), daemon=True).start()


def _exit_when_closed(lifeline: Connection) -> None:
    lifeline.poll(None)
    os._exit(0)


def _run_item(item: Any) -> Any:
    return _work(item)
