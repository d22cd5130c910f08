"""For `start --load`: the node's cluster time is ahead by the seconds in a file, which a test moves on."""

from __future__ import annotations

import mmap
import os
import struct

from node import clocks
from node.coordinator.clock import SystemClock

if "MOVED_CLOCK" in os.environ:  # runners load it too, and have an environment of their own
    with open(os.environ["MOVED_CLOCK"], "rb") as _file:
        _ahead = mmap.mmap(_file.fileno(), 8, access=mmap.ACCESS_READ)
    SystemClock.monotonic = staticmethod(lambda: clocks.elapsed() + struct.unpack("d", _ahead)[0])
