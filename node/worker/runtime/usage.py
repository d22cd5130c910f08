"""Inside a runner: what an attempt used, where it has to be looked for."""

from __future__ import annotations

import os
import resource
from typing import Final

from node.language.messages import Task
from node.values.references import REFERENCE_MARKER, find_references

_PEAK: Final = b"VmHWM:"
_STATUS_BYTES_MAX: Final = 4096


def peak_memory_bytes() -> int:
    """The most that this process had in memory since the last call, all of its steps together."""
    try:
        status = _read("/proc/self/status")
        with open("/proc/self/clear_refs", "wb", buffering=0) as reset:
            reset.write(b"5")  # the peak begins anew (proc(5))
        at = status.index(_PEAK) + len(_PEAK)
        return int(status[at : status.index(b"kB", at)]) * 1024
    except (OSError, ValueError):  # no such files here: the peak since the process began
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def _read(path: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, _STATUS_BYTES_MAX)
    finally:
        os.close(descriptor)


def full_size(value: bytes) -> int:
    """Bytes of an encoded value, with those of the payloads that stand outside of it."""
    if REFERENCE_MARKER not in value:
        return len(value)
    return len(value) + sum(reference.size for reference in find_references(value))


def task_input_size(task: Task) -> int:
    """Bytes of the values that a task came with: results before it, the execution's inputs, a loop's item."""
    values = (*task.inputs.values(), task.context, task.item, task.resume)
    return sum([full_size(value) for value in values if value])
