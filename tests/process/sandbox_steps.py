"""Steps that inspect their sandbox."""

from __future__ import annotations

import asyncio
import errno
import os
import time
from pathlib import Path

from thaiyyal import StepFailed, step_type


@step_type("evaluate", effect="write")
def evaluate(*, code):
    """What the last line gives; of an OSError its name."""
    *lines, last = code.strip().splitlines()
    names = {"os": os, "Path": Path}
    try:
        exec("\n".join(lines), names)
        return eval(last, names)
    except OSError as error:
        return errno.errorcode.get(error.errno, str(error))


@step_type("whoami", effect="write")
def whoami(*, sleep_s=0.0):
    """Tells processes apart: behind walls all have the same pid."""
    time.sleep(sleep_s)
    return {"process": _PROCESS, "is_walled": os.getpid() < 10}


@step_type("await_whoami", effect="read")
async def await_whoami(*, sleep_s=0.0):
    await asyncio.sleep(sleep_s)
    return whoami()


@step_type("make_big", effect="write")
def make_big(*, size):
    return "ab" * (size // 2)


@step_type("measure_big", effect="read")
async def measure_big(value):
    return {"size": len(value), "kinds": sorted(set(value))}


@step_type("secret_or_none", effect="pure")
def secret_or_none(*, ctx):
    try:
        return ctx.secret("rate")
    except StepFailed:
        return None


@step_type("declined", effect="write")
async def declined(before=None):
    print("paying")
    raise StepFailed("the bank has declined")


_PROCESS = os.urandom(8).hex()
