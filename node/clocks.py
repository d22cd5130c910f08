"""The machine's clocks, one for each kind of use. Nobody else in a node decides which one that is.

| clock | goes on while the machine sleeps | for |
| --- | --- | --- |
| `awake`, the event loop's | no | how long work may take, whether somebody answers: what did not run is not late |
| `elapsed` | yes | leases, cluster time with its timers and deadlines, how long something is believed |
| `wall` | yes, and it is set | calendars, people, certificates |

A timer of the event loop stands on the first. So whoever waits for the second looks again after `LOOK_S` at the latest.
Both of the first two mean something in one machine only, where all its processes have them alike.
"""

from __future__ import annotations

import time
from functools import partial
from typing import Final

RECHECK_S: Final = 1.0
"""A deadline that came while the machine slept is noticed so long after it woke."""

awake: Final = time.monotonic
wall: Final = time.time
elapsed: Final = partial(time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
"""Seconds since the machine was started. Only Linux has the first name, and commands import this elsewhere too."""
