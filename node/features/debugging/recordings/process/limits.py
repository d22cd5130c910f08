"""Limits for the processes that run recording jobs."""

from __future__ import annotations

from typing import Final

computations_max: Final = 2
"""The number of processes. Each runs one job at a time."""
turn_s_max: Final = 2.0
"""How long a job waits for a process before it is rejected. Holding an arrow key sends requests faster than
they run.
"""
waiting_max: Final = 64
job_s_max: Final = 10.0
"""The run time of a job, excluding timelines, after which its process is killed.

Callers also wait at most this long for timelines.
"""
timelines_s_max: Final = 120.0
"""The time limit for one job's timelines. Their computation continues after the caller is told to retry."""
memory_bytes_max: Final = 2 * 1024**3
"""The address space of a process. It fits the largest decoded recording with its checkpoints."""
timelines_max: Final = 16
"""Recomputed executions cached per process; the least recently used is evicted."""
timeline_bytes_max: Final = 64 * 1024 * 1024
"""The total source size of a process's cached timelines. The most recent one is retained at any size."""
fetched_bytes_max: Final = 256 * 1024 * 1024
"""The total size of the payloads that one job may fetch."""
answer_bytes_max: Final = 32 * 1024 * 1024
IDLE_S: Final = 300.0
