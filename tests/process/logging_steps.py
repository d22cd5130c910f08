"""Step types that print and log in every supported way."""

from __future__ import annotations

import logging
import os
import sys
import time
from typing import Any

from thaiyyal import StepContext, step_type

logging.basicConfig(level=logging.ERROR)  # Typical of code that is unaware of the node.
log = logging.getLogger("shop")


@step_type("says", effect="pure")
def says(value: Any = None, *, text: str) -> Any:
    """Prints, and goes on."""
    print(text)
    return value


@step_type("talks", effect="read")
def talks(value: Any = None, *, ctx: StepContext) -> Any:
    """One line for each way."""
    print("printed")
    print("without an end", end="")
    print("to standard error", file=sys.stderr)
    log.info("order %s", 7, extra={"order_id": "o7"})
    log.debug("not wanted")
    ctx.log("through the context", count=2)
    os.write(1, b"from a library\n")
    time.sleep(0.1)  # The pipe and the socket reach the node independently.
    return value


@step_type("fails_loudly", effect="read")
def fails_loudly(value: Any = None) -> Any:
    """Logs what it caught."""
    try:
        raise ValueError("no stock")
    except ValueError:
        log.exception("could not reserve")
        raise
