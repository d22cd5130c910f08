"""Steps that allocate memory and start processes."""

from __future__ import annotations

import asyncio
import mmap
import os
import resource
import signal
import subprocess
import time
from pathlib import Path

from thaiyyal import step_type

MIB = 1024 * 1024


def filled(mib):
    """Allocate `mib` MiB of resident memory."""
    return mmap.mmap(-1, int(mib) * MIB, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE)


@step_type("occupy", effect="read")
def occupy(*, mib=1, says="", until=""):
    """Has the memory, makes the file `says`, and keeps it until there is the file `until`."""
    began = time.monotonic()
    with filled(mib):
        if says:
            Path(says).write_text(str(os.getpid()))
        while until and not os.path.exists(until):
            time.sleep(0.02)
    return {"pid": os.getpid(), "began": began, "ended": time.monotonic()}


@step_type("await_occupy", effect="read")
async def await_occupy(*, mib=1, sleep_s=0.0):
    with filled(mib):
        await asyncio.sleep(sleep_s)
    return {"pid": os.getpid()}


@step_type("flare", effect="read")
def flare(*, mib):
    """Has the memory only for a moment. The answer: the processor time of its runner so far."""
    filled(mib).close()
    return time.process_time()


@step_type("look_around", effect="read")
def look_around():
    # Unused address space, as CUDA reserves it.
    with mmap.mmap(-1, 8192 * MIB, flags=mmap.MAP_PRIVATE, prot=0):
        return {
            "address_space": resource.getrlimit(resource.RLIMIT_AS)[0],
            "processors": len(os.sched_getaffinity(0)),
            "is_walled": os.getpid() < 10,
        }


@step_type("leave_a_child", effect="write")
def leave_a_child(*, says, then="return"):
    """The child has another session, and no parent."""
    subprocess.run(
        ["sh", "-c", f"sleep 600 & echo $! > {says}.new; mv {says}.new {says}"],
        start_new_session=True,
        check=True,
    )
    if then == "crash":
        os.kill(os.getpid(), signal.SIGSEGV)
    if then == "stay":
        time.sleep(600)
