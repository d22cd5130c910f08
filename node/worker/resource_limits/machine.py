"""What this process may use: the machine's processors and memory, as far as its control groups let it. Only reads."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

SELF: Final = Path("/proc/self")
VERSION_2: Final = ""
"""In place of a controller's name: all are in one hierarchy there."""


class CgroupLocation(NamedTuple):
    """A control group: its folder, and the uppermost one that can be seen from here."""

    folder: Path
    top: Path

    def upwards(self) -> Iterator[Path]:
        """Itself, and those above it."""
        return (each for each in (self.folder, *self.folder.parents) if each.is_relative_to(self.top))


def find_cgroup(controller: str, process: Path = SELF) -> CgroupLocation | None:
    """The group of this process for a controller of version 1, or VERSION_2; None: there is none to be seen."""
    lines = [line.split(":", 2) for line in read_text_or_empty(process / "cgroup").splitlines()]
    own = next((PurePosixPath(line[2]) for line in lines if controller in line[1].split(",")), None)
    if own is None or ".." in own.parts:
        return None
    found = None
    for line in read_text_or_empty(process / "mountinfo").splitlines():
        mount, _, system = (part.split(" ") for part in line.partition(" - "))
        is_it = system[0] == "cgroup" and controller in system[-1].split(",")
        if is_it if controller else system[0] == "cgroup2":
            root, top = (_unescaped(word) for word in mount[3:5])
            if own.is_relative_to(root):  # a container may see its own group as the uppermost
                found = CgroupLocation(Path(top, own.relative_to(root)), Path(top))
    return found


def cpu_quota(process: Path = SELF) -> float:
    """How many processors' time the control groups allow, as containers and services have them; without a bound inf."""
    limits = [read_text_or_empty(each / "cpu.max").split() for each in _groups(VERSION_2, process)]
    for each in _groups("cpu", process):
        limits.append(
            [read_text_or_empty(each / "cpu.cfs_quota_us"), read_text_or_empty(each / "cpu.cfs_period_us")]
        )
    numbers = [[int(word) for word in limit if word.isdigit()] for limit in limits]
    return min((each[0] / each[1] for each in numbers if len(each) == 2 and all(each)), default=math.inf)


def available_millicpu(process: Path = SELF) -> int:
    """Thousandths of the processors that this process may use."""
    return round(min(len(os.sched_getaffinity(0)), cpu_quota(process)) * 1000)


def available_memory_bytes(process: Path = SELF) -> int:
    """Bytes that this process and its children may have, without swap."""
    limits = [
        read_text_or_empty(each / name)
        for each in _groups(VERSION_2, process)
        for name in ("memory.max", "memory.high")
    ]
    for each in _groups("memory", process):
        limits.append(read_text_or_empty(each / "memory.limit_in_bytes"))
        limits += re.findall(
            r"hierarchical_memory_limit (\d+)", read_text_or_empty(each / "memory.stat")
        )  # of unseen ones too
    machine = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return min([machine, *(int(limit) for limit in limits if limit.isdigit())])


def read_text_or_empty(file: Path) -> str:
    """Nothing if it cannot be read: the uppermost group lacks most files, and none of them must keep a node down."""
    try:
        return file.read_text(errors="surrogateescape").strip()
    except OSError:
        return ""


def _groups(controller: str, process: Path) -> list[Path]:
    location = find_cgroup(controller, process)
    return [] if location is None else list(location.upwards())


def _unescaped(word: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), word)
