"""Cancels the finished calls of a cancelled `asyncio.gather`, whose results the function can never receive.

The engine then compensates them, like the calls of that `gather` which were still running.
"""

from __future__ import annotations

import asyncio
from types import FrameType
from typing import Any

from thaiyyal.workflows.call_sites import CallSite
from thaiyyal.workflows.function_run import FunctionRun


def watch_gathered_call(run: FunctionRun, site: CallSite, frame: FrameType) -> None:
    """Prepare the cancellation of the next call, if `gather` has made its coroutine, which runs in `frame`, a task."""
    if run.version == 1 or (site.compensation is None and site.method != "child"):
        return
    task: Any = asyncio.current_task()
    number = run.calls

    def cancel() -> None:
        if run.is_live:  # Otherwise an earlier turn has done this.
            run.new_cancellations.append([number, run.received])

    # `gather` clears this flag of the tasks that it creates, which no other code can reach.
    if not task._log_destroy_pending and task.get_coro().cr_frame is frame:
        task.drop_result = cancel
