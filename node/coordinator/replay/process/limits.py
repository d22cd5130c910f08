"""The bounds of computing moments."""

from __future__ import annotations

from typing import Final

computations_max: Final = 2
"""Processes, each with one job at a time."""
turn_s_max: Final = 2.0
"""A job waits so long for one, and is then refused: whoever holds an arrow key asks faster than is answered."""
waiting_max: Final = 64
job_s_max: Final = 10.0
"""Of one job, beside its timelines; then its process is killed. Nobody waits longer for timelines, either."""
timelines_s_max: Final = 120.0
"""Of the timelines of one job. They go on being computed when whoever asked has been told to come back."""
memory_bytes_max: Final = 2 * 1024**3
"""Address space of a process: the biggest recording, decoded, with its checkpoints."""
timelines_max: Final = 16
timeline_bytes_max: Final = 64 * 1024 * 1024
"""Of the sources of those that a process keeps. The one that was used last stays whatever its size."""
fetched_bytes_max: Final = 256 * 1024 * 1024
"""Of payloads, for one job."""
answer_bytes_max: Final = 32 * 1024 * 1024
IDLE_S: Final = 300.0
