"""A module for `start --load` that advances the node's cluster time by the seconds that a test writes to a file."""

from __future__ import annotations

import mmap
import os
import struct

from node.coordinator.clock import SystemClock
from node.system import clocks

if "MOVED_CLOCK" in os.environ:  # Runners also load this module, but with their own environment.
    with open(os.environ["MOVED_CLOCK"], "rb") as _file:
        _ahead = mmap.mmap(_file.fileno(), 8, access=mmap.ACCESS_READ)
    SystemClock.monotonic = staticmethod(lambda: clocks.elapsed() + struct.unpack("d", _ahead)[0])
