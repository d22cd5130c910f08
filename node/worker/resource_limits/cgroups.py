"""Control groups (version 2) below the one that a node was given.

    the given one
    ├── thaiyyal-nodes      what was in the given one: the kernel shares out only groups without processes
    ├── thaiyyal-slots      shared runners, from the first step with `resources` on
    └── thaiyyal-steps
        └── PID-START-N     one runner of the node with that process id and time of start

Several nodes may be in one group. Nothing is written to a group that is only writable, as all are for root: see
`_is_given`.
"""

from __future__ import annotations

import contextlib
import errno
import os
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from node.language.messages import ResourceSize
from node.worker.resource_limits.limit_supervisor import descendants, kill
from node.worker.resource_limits.machine import (
    SELF,
    VERSION_2,
    CgroupLocation,
    find_cgroup,
    read_text_or_empty,
)

NODES: Final = "thaiyyal-nodes"
SLOTS: Final = "thaiyyal-slots"
STEPS: Final = "thaiyyal-steps"
_WEIGHTS: Final = {NODES: 10_000, STEPS: 5_000, SLOTS: 100}
"""Who goes first when processors are short. A node that is late loses its lease, and all steps with it."""
_CONTROLLERS: Final = ("cpu", "memory", "pids")
_PERIOD_US: Final = 100_000
_MOVES_MAX: Final = 20  # rounds of moving processes that start others meanwhile
_SWEEP_S_MAX: Final = 2.0  # what has not died by then is removed at the next start
_SYSTEMD: Final = Path("/run/systemd/system")
_SETUP_ADVICE: Final = (
    "a service needs Delegate=yes (deploy/systemd), a terminal `systemd-run --user --scope -p Delegate=yes`, "
    "a container a control group of its own that it may write (docs/cost.md)"
)


class CgroupsUnavailable(Exception):
    """The kernel cannot hold limits for this node; the text says why, and what would change it."""


class CgroupUsage(NamedTuple):
    """What the kernel has counted in a group."""

    cpu_us: int
    peak_bytes: int  # 0: a kernel before 5.19 does not tell
    is_exceeded: bool  # its processes were killed at its own limit
    is_victim: bool  # they were killed within their limit, as memory was short above


class RunnerCgroup:
    """Of one runner and what it starts."""

    def __init__(self, folder: Path) -> None:
        self.folder: Final = folder

    def set_cpu_limit(self, millicpu: int) -> None:
        """So much processor time. Raises OSError."""
        _write(self.folder / "cpu.max", f"{millicpu * _PERIOD_US // 1000} {_PERIOD_US}")

    def usage(self) -> CgroupUsage:
        """So far."""
        events, peak = self._numbers("memory.events"), read_text_or_empty(self.folder / "memory.peak")
        is_killed, is_full = bool(events.get("oom_kill")), bool(events.get("oom"))
        cpu_us = self._numbers("cpu.stat").get("usage_usec", 0)
        return CgroupUsage(cpu_us, int(peak or 0), is_killed and is_full, is_killed and not is_full)

    def remove(self) -> bool:
        """False: it still has processes. They are killed, and it can be tried again."""
        if self._numbers("cgroup.events").get("populated"):
            try:
                _write(self.folder / "cgroup.kill", "1")
            except OSError:  # before Linux 5.14
                kill(_members(self.folder))
            return False
        for folder, _, _ in os.walk(self.folder, topdown=False):  # a step may have made some
            with contextlib.suppress(OSError):
                os.rmdir(folder)
        return True

    def _numbers(self, name: str) -> dict[str, int]:
        return {
            key: int(value)
            for key, value in map(str.split, read_text_or_empty(self.folder / name).splitlines())
        }


class CgroupManager:
    """Of one node."""

    def __init__(self, process: Path = SELF) -> None:
        """Moves this process into NODES, and removes what dead nodes have left. Raises NoGroups."""
        self._root = _delegated_group(process)
        self._name = _name_of(os.getpid())
        self._made = 0
        self._in_slots: set[int] = set()
        try:
            self._create_subgroups()
        except OSError as error:
            raise CgroupsUnavailable(
                f"the control group {self._root} cannot be divided ({error.strerror}): {_SETUP_ADVICE}"
            ) from None
        self._sweep()

    def make(self, size: ResourceSize, processes_max: int) -> RunnerCgroup:
        """An empty one with these limits. Raises OSError."""
        while (folder := self._root / STEPS / f"{self._name}-{self._made}").exists():
            self._made += 1
        self._made += 1
        folder.mkdir()
        group = RunnerCgroup(folder)
        try:
            _write(folder / "memory.max", size.memory)
            _write(folder / "memory.oom.group", 1)
            if (folder / "memory.swap.max").exists():
                _write(folder / "memory.swap.max", 0)
            _write(folder / "pids.max", processes_max)
            _write(folder / "cpu.weight", min(max(size.millicpu // 100, 1), 10_000))
            group.set_cpu_limit(
                max(size.millicpu, 1000)
            )  # a tenth of a processor would take seconds to start
        except OSError:
            group.remove()
            raise
        return group

    def deprioritize(self, pids: Iterable[int]) -> None:
        """These are all shared runners: reserved processors go before them, and before what they have started. Behind a
        wall that is the runner itself."""
        present = set(pids)
        for pid in present - self._in_slots:
            self._move_to_slots(pid)  # first, so that what it starts from here on is there
            for child in descendants(pid):
                self._move_to_slots(child)
        self._in_slots = present

    def _move_to_slots(self, pid: int) -> None:
        with contextlib.suppress(OSError):  # it has ended
            _write(self._root / SLOTS / "cgroup.procs", pid)

    def _sweep(self) -> None:
        """End and remove the groups of nodes that are gone: their memory is about to be offered again."""
        deadline = time.monotonic() + _SWEEP_S_MAX
        for folder in (self._root / STEPS).glob("*-*-*"):
            pid = folder.name.partition("-")[0]
            if pid.isdigit() and not folder.name.startswith(f"{_name_of(int(pid))}-"):
                while not RunnerCgroup(folder).remove() and time.monotonic() < deadline:
                    time.sleep(0.01)

    def _create_subgroups(self) -> None:
        root, controllers = self._root, " ".join(f"+{name}" for name in _CONTROLLERS)
        for name in _WEIGHTS:
            (root / name).mkdir(exist_ok=True)
        for left in reversed(range(_MOVES_MAX)):
            for pid in _members(root):
                with contextlib.suppress(ProcessLookupError):
                    _write(root / NODES / "cgroup.procs", pid)
            try:
                _write(root / "cgroup.subtree_control", controllers)
                break
            except OSError as error:
                if error.errno != errno.EBUSY or not left:
                    raise
        _write(root / STEPS / "cgroup.subtree_control", controllers)
        for name, weight in _WEIGHTS.items():
            _write(root / name / "cpu.weight", weight)


def _delegated_group(process: Path) -> Path:
    location = find_cgroup(VERSION_2, process)
    if find_cgroup("memory", process) is not None:
        raise CgroupsUnavailable(
            "this machine has control groups of version 1: boot it with systemd.unified_cgroup_hierarchy=1"
        )
    if location is None:
        raise CgroupsUnavailable(
            "no control groups of version 2 are mounted here: mount them at /sys/fs/cgroup"
        )
    is_divided = location.folder.name == NODES and location.folder != location.top
    folder = location.folder.parent if is_divided else location.folder
    if not all(os.access(folder / name, os.W_OK) for name in ("", "cgroup.procs", "cgroup.subtree_control")):
        raise CgroupsUnavailable(f"the node may not write its control group: {_SETUP_ADVICE}")
    if not is_divided and not _is_delegated(location, process):
        raise CgroupsUnavailable(f"the node's control group is not its own: {_SETUP_ADVICE}")
    has = read_text_or_empty(folder / "cgroup.controllers").split()
    if lacking := [name for name in _CONTROLLERS if name not in has]:
        raise CgroupsUnavailable(
            f"the node's control group lacks the controllers {', '.join(lacking)}: "
            "enable them in the groups above it, as Delegate=yes of systemd does"
        )
    return folder


def _is_delegated(location: CgroupLocation, process: Path) -> bool:
    """systemd says so; or it is that of a container which has started the node; or the node is alone in it, and nobody
    else looks after it. Before 251 systemd says so only by giving the folder another owner than the one above has."""
    folder = location.folder
    if not (folder / "cgroup.type").exists():  # that of the whole machine
        return False
    for attribute in ("user.delegate", "trusted.delegate"):
        with contextlib.suppress(OSError):
            if os.getxattr(folder, attribute) == b"1":
                return True
    if folder == location.top:
        return _is_below_process_1(process)
    return set(_members(folder)) <= {os.getpid(), *descendants()} and (
        not _SYSTEMD.exists() or folder.stat().st_uid != folder.parent.stat().st_uid
    )


def _is_below_process_1(process: Path) -> bool:
    """What `docker exec` starts is not: it is a guest there."""
    while process.resolve().name != "1":
        fields = read_text_or_empty(process / "stat").rpartition(")")[2].split()
        if not fields:
            return False
        process = process.parent / fields[1]
    return True


def _name_of(pid: int) -> str:
    """Never that of a later process with the same id."""
    fields = read_text_or_empty(Path(f"/proc/{pid}/stat")).rpartition(")")[2].split()
    return f"{pid}-{fields[19]}" if fields else "gone"


def _members(folder: Path) -> list[int]:
    """Those of another process namespace are listed as 0."""
    return [pid for pid in map(int, read_text_or_empty(folder / "cgroup.procs").split()) if pid]


def _write(file: Path, value: object) -> None:
    descriptor = os.open(file, os.O_WRONLY)
    try:
        os.write(descriptor, str(value).encode())
    finally:
        os.close(descriptor)
