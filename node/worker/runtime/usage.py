"""Measures the memory use and data sizes of an attempt, inside a runner."""

from __future__ import annotations

import os
import resource
from typing import Final

from node.language.messages import Task
from node.values.references import full_size

_PEAK: Final = b"VmHWM:"
_STATUS_BYTES_MAX: Final = 4096
_FEW_DESCRIPTORS: Final = 16  # Up to this number, the limit is not worth a system call.


def peak_memory_bytes() -> int:
    """Return the peak resident memory of this process since the last call, across all of its steps."""
    try:
        status = _read("/proc/self/status")
        with open("/proc/self/clear_refs", "wb", buffering=0) as reset:
            reset.write(b"5")  # Reset the peak (proc(5)).
        at = status.index(_PEAK) + len(_PEAK)
        return int(status[at : status.index(b"kB", at)]) * 1024
    except OSError, ValueError:  # Without /proc, use the peak since the process started.
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def is_memory_used_up() -> bool:
    """Return whether this process still holds three quarters of its memory limit, which suggests a leak."""
    pages = _read("/proc/self/statm").split()
    return any(
        resource.getrlimit(kind)[0] * 0.75 < int(pages[field]) * resource.getpagesize()
        for kind, field in ((resource.RLIMIT_AS, 0), (resource.RLIMIT_DATA, 5))
    )


def are_descriptors_used_up() -> bool:
    """Return whether this process holds three quarters of the file descriptors that it may open."""
    try:
        os.close(lowest_free := os.dup(2))
    except OSError:
        return True
    return (
        lowest_free > _FEW_DESCRIPTORS and lowest_free > resource.getrlimit(resource.RLIMIT_NOFILE)[0] * 0.75
    )


def _read(path: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, _STATUS_BYTES_MAX)
    finally:
        os.close(descriptor)


def task_input_size(task: Task) -> int:
    """Return the size of a task's values: upstream results, execution inputs, loop item and resume data."""
    return full_size((*task.inputs.values(), task.context, task.item, task.resume))
