"""The description of a compared system: its address, its requests, and its processes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness.load_client import post


@dataclass(frozen=True, slots=True)
class Call:
    """A request, and the text that a correct response contains `times` times."""

    request: bytes
    holds: bytes
    times: int = 1


@dataclass(frozen=True, slots=True)
class RunningSystem:
    """A started system. `parts` holds the pids for each kind of process, and their descendants count with them."""

    host: str
    port: int
    parts: Mapping[str, Sequence[int]]


@dataclass(frozen=True, slots=True)
class System:
    """One configuration of an engine that runs the workloads.

    `calls` omits workloads that would show nothing new for it. `start` takes the peers' installation directory and a
    data directory for this run. `warm_up_s` is the unmeasured load before each workload.
    """

    name: str
    title: str
    version: str
    durability: str
    processes: str
    calls: Mapping[str, Call]
    start: Callable[[Path, Path], AbstractAsyncContextManager[RunningSystem]]
    nodes: int = 1
    warm_up_s: float = 1.0


def calls_by_path(paths: Mapping[str, str]) -> dict[str, Call]:
    """Build the calls for a peer that takes the number 1 and returns the bare result. `paths` is keyed by workload."""
    answers = {
        "w1": (b"2", 1),
        "w2": (b"11", 1),
        "w2p": (b"11", 1),
        "w3": (b"2", 100),
        "w4": (b'd":"', 1),  # an id
    }
    return {workload: Call(post(path, b"1"), *answers[workload]) for workload, path in paths.items()}
