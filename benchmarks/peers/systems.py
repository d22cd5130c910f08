"""Who takes part, and what each of them gives a run: an address for the client, requests, processes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness.load_client import post


@dataclass(frozen=True, slots=True)
class Call:
    """A request, and the text that a right answer holds so many times."""

    request: bytes
    holds: bytes
    times: int = 1


@dataclass(frozen=True, slots=True)
class RunningSystem:
    """`parts`: pids by kind of process; all that descends from them belongs to the kind."""

    host: str
    port: int
    parts: Mapping[str, Sequence[int]]


@dataclass(frozen=True, slots=True)
class System:
    """One way to run the workloads. `calls` lacks those that would show nothing new of it. `start` gets the directory
    where the peers are installed, and one for this run's data."""

    name: str
    title: str
    version: str
    durability: str
    processes: str
    calls: Mapping[str, Call]
    start: Callable[[Path, Path], AbstractAsyncContextManager[RunningSystem]]
    nodes: int = 1


def calls_by_path(paths: Mapping[str, str]) -> dict[str, Call]:
    """For a peer that takes the number 1 and answers with the bare result. `paths` is by workload."""
    answers = {
        "w1": (b"2", 1),
        "w2": (b"11", 1),
        "w2p": (b"11", 1),
        "w3": (b"2", 100),
        "w4": (b'd":"', 1),  # an id
    }
    return {workload: Call(post(path, b"1"), *answers[workload]) for workload, path in paths.items()}
