"""Steps for `test_regions.py`. Loading this module also makes a node record the decrypted frames that it receives."""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path
from typing import Any

from thaiyyal import step_type

if (connections := sys.modules.get("node.peers.connection_table")) is not None:  # not in a runner
    deliver = connections.ConnectionTable._frames

    def record(self: Any, link: Any, frames: list[bytes]) -> None:
        with Path(os.environ["LAB_TASKS"]).with_suffix(".frames").open("ab") as file:
            file.writelines(frames)
        deliver(self, link, frames)

    connections.ConnectionTable._frames = record


@step_type("repeats", effect="read")
def repeats(_: Any = None, *, text: str, times: int = 1) -> str:
    print(text)
    return text * times


@step_type("pays", effect="write")
async def pays(_: Any = None, *, seconds: float, file: str) -> None:
    await asyncio.to_thread(Path(file).touch, exist_ok=False)
    await asyncio.sleep(seconds)
