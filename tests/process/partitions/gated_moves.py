"""A module for `--load`, with a write step, and with gates that hold a move at a chosen point.

The node's driver waits at a gate while the file with its name exists in the folder `MOVE_GATES`. It first creates
NAME.reached.
"""

import asyncio
import os
import time
from pathlib import Path

from node.features.partitions.moves.driver import MoveAttempt
from thaiyyal import step_type


@step_type("append", effect="write")
def append(_=None, *, path: str, line: str, seconds: float = 0.0) -> int:
    with open(path, "a") as file:
        file.write(f"{line} {time.time()}\n")
    time.sleep(seconds)
    return 1


def _wait_after(method, gate):
    real = getattr(MoveAttempt, method)

    async def gated(*arguments):
        await real(*arguments)
        path = Path(os.environ["MOVE_GATES"], gate)
        while await asyncio.to_thread(path.exists):
            await asyncio.to_thread(path.with_suffix(".reached").touch)
            await asyncio.sleep(0.05)

    setattr(MoveAttempt, method, gated)


_wait_after("_copy", "copied")
_wait_after("_finish", "closed")
_wait_after("run", "opened")
