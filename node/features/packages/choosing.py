"""Which of some wheels make the environment of a package on a kind of machine. Pure.

This follows requirements and checks them; it is no resolver, and takes back no choice. Where there are several versions
of a library, `Wheel.machines` says which were resolved together.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Sequence
from typing import Final

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import Version

from node.coordinator.state.packages import Wheel
from node.errors import ThaiyyalError
from node.features.packages.machines import Machine

GIVEN: Final = "thaiyyal-node"
"""Whoever requires it means the module `thaiyyal`, which a host has."""

_PARSING: Final = threading.Lock()


class NoBuild(ThaiyyalError):
    """The wheels do not do for a machine."""


def choose(name: str, wheels: Sequence[Wheel], machine: Machine) -> list[Wheel]:
    """The package's own comes first. Raises NoBuild."""
    others = sorted({each for wheel in wheels for each in wheel.machines} - {machine.name})
    failures = []
    for like in (machine.name, *others):
        try:
            return _followed(name, wheels, machine, like)
        except NoBuild as error:
            failures.append(error)
    raise failures[0]


def requirement_of(text: str) -> Requirement:
    """One thread at a time: markers are read with `ast`, which in Python 3.11 raises SystemError if two are in it."""
    with _PARSING:
        return Requirement(text)


def _followed(name: str, wheels: Sequence[Wheel], machine: Machine, like: str) -> list[Wheel]:
    chosen: dict[str, Wheel] = {}
    followed: set[tuple[str, str]] = set()
    waiting = deque([(Requirement(name), "the package")])
    while waiting:
        wanted, by = waiting.popleft()
        library = canonicalize_name(wanted.name)
        if library == GIVEN:
            continue
        there = [chosen[library]] if library in chosen else [each for each in wheels if each.name == library]
        allowed = [each for each in there if wanted.specifier.contains(each.version, prereleases=True)]
        if not allowed:
            has = f"and the wheels have {there[0].version}" if there else "which is not among the wheels"
            raise NoBuild(f"{by} needs {library}{wanted.specifier}, {has}")
        wheel = chosen[library] = _best(allowed, machine, like)
        for extra in ("", *sorted(wanted.extras)):
            if (library, extra) not in followed:
                followed.add((library, extra))
                waiting += [(each, library) for each in _required(wheel, machine, extra)]
    return list(chosen.values())


def _best(wheels: list[Wheel], machine: Machine, like: str) -> Wheel:
    running = [
        each
        for each in wheels
        if SpecifierSet(each.requires_python).contains(machine.python, prereleases=True)
    ]
    first = (running or wheels)[0]
    if not running:
        raise NoBuild(
            f"{first.name} {first.version} needs Python {first.requires_python}, not {machine.python}"
        )
    fitting = [each for each in running if machine.takes(each.file)]
    if not fitting:
        raise NoBuild(f"{first.name} {first.version} has no build for {machine.name} (there is {first.file})")
    return max(
        fitting,
        key=lambda each: (
            like in each.machines,
            Version(each.version),
            -machine.rank_of(each.file),
            each.file,
        ),
    )


def _required(wheel: Wheel, machine: Machine, extra: str) -> list[Requirement]:
    markers = {**machine.markers, "extra": extra}
    try:
        return [
            each
            for each in map(requirement_of, wheel.requires)
            if not each.marker or each.marker.evaluate(markers)
        ]
    except (ValueError, KeyError) as error:
        raise NoBuild(f"a requirement of {wheel.file} cannot be judged: {error}") from None
