"""A module for `--load`, with a write step, and with gates that hold a move at a chosen point.

The node's driver waits at a gate while the file with its name exists in the folder `MOVE_GATES`. It first creates
NAME.reached. Two more files cause faults: `full` leaves the partition `us` without disk space, and `no-quorum` drops
the Raft messages of the partition `default`.
"""

import asyncio
import os
import shutil
import time
from pathlib import Path

from node.features.partitions.moves.driver import MoveAttempt
from node.features.partitions.moves.environment import NodeEnvironment
from node.features.partitions.moves.state import RecordDelivery, RecordPurge, ReleaseTenant
from node.peers.mesh import Mesh
from node.peers.settings import TrafficClass
from thaiyyal import step_type

GATES = os.environ.get("MOVE_GATES", "")


@step_type("append", effect="write")
def append(_=None, *, path: str, line: str, seconds: float = 0.0) -> int:
    with open(path, "a") as file:
        file.write(f"{line} {time.time()}\n")
    time.sleep(seconds)
    return 1


def _wait_after(owner, method, gate, applies=lambda *_: True):
    real = getattr(owner, method)

    async def gated(*arguments):
        await real(*arguments)
        path = Path(GATES, gate)
        while applies(*arguments) and await asyncio.to_thread(path.exists):
            await asyncio.to_thread(path.with_suffix(".reached").touch)
            await asyncio.sleep(0.05)

    setattr(owner, method, gated)


_wait_after(MoveAttempt, "_begin", "begun")
_wait_after(MoveAttempt, "_copy", "copied")
_wait_after(MoveAttempt, "_finish", "closed")
_wait_after(MoveAttempt, "run", "opened")
_wait_after(NodeEnvironment, "propose", "released", lambda _, command: type(command) is ReleaseTenant)
_wait_after(NodeEnvironment, "propose", "delivered", lambda _, command: type(command) is RecordDelivery)
_wait_after(NodeEnvironment, "propose", "purged", lambda _, command: type(command) is RecordPurge)


def _disk_usage(path, real=shutil.disk_usage):
    usage = real(path)
    return (
        usage._replace(free=0) if "/partitions/us." in str(path) and Path(GATES, "full").exists() else usage
    )


def _send(mesh, peer, traffic, frame, real=Mesh.send):
    is_dropped = traffic is TrafficClass.RAFT and not mesh._prefix and Path(GATES, "no-quorum").exists()
    return is_dropped or real(mesh, peer, traffic, frame)


shutil.disk_usage, Mesh.send = _disk_usage, _send
