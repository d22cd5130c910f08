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

from node.coordinator.state.resources.packages import Wheel
from node.errors import ThaiyyalError
from node.features.integrations.packages.machines import MachineKind

PROVIDED_BY_HOST: Final = "thaiyyal-node"
"""Whoever requires it means the module `thaiyyal`, which a host has."""

_PARSE_LOCK: Final = threading.Lock()


class NoCompatibleBuild(ThaiyyalError):
    """The wheels do not do for a machine."""


def select_wheels(name: str, wheels: Sequence[Wheel], machine: MachineKind) -> list[Wheel]:
    """The package's own comes first. Raises NoBuild."""
    others = sorted({each for wheel in wheels for each in wheel.machines} - {machine.name})
    failures = []
    for preferred_machine in (machine.name, *others):
        try:
            return _follow_requirements(name, wheels, machine, preferred_machine)
        except NoCompatibleBuild as error:
            failures.append(error)
    raise failures[0]


def parse_requirement(text: str) -> Requirement:
    """One thread at a time: markers are read with `ast`, which in Python 3.11 raises SystemError if two are in it."""
    with _PARSE_LOCK:
        return Requirement(text)


def _follow_requirements(
    name: str, wheels: Sequence[Wheel], machine: MachineKind, preferred_machine: str
) -> list[Wheel]:
    chosen: dict[str, Wheel] = {}
    followed: set[tuple[str, str]] = set()
    waiting = deque([(Requirement(name), "the package")])
    while waiting:
        requirement, required_by = waiting.popleft()
        library = canonicalize_name(requirement.name)
        if library == PROVIDED_BY_HOST:
            continue
        candidates = (
            [chosen[library]] if library in chosen else [each for each in wheels if each.name == library]
        )
        allowed = [
            each for each in candidates if requirement.specifier.contains(each.version, prereleases=True)
        ]
        if not allowed:
            has = (
                f"and the wheels have {candidates[0].version}"
                if candidates
                else "which is not among the wheels"
            )
            raise NoCompatibleBuild(f"{required_by} needs {library}{requirement.specifier}, {has}")
        wheel = chosen[library] = _best(allowed, machine, preferred_machine)
        for extra in ("", *sorted(requirement.extras)):
            if (library, extra) not in followed:
                followed.add((library, extra))
                waiting += [(each, library) for each in _required(wheel, machine, extra)]
    return list(chosen.values())


def _best(wheels: list[Wheel], machine: MachineKind, preferred_machine: str) -> Wheel:
    running = [
        each
        for each in wheels
        if SpecifierSet(each.requires_python).contains(machine.python, prereleases=True)
    ]
    first = (running or wheels)[0]
    if not running:
        raise NoCompatibleBuild(
            f"{first.name} {first.version} needs Python {first.requires_python}, not {machine.python}"
        )
    fitting = [each for each in running if machine.supports(each.file)]
    if not fitting:
        raise NoCompatibleBuild(
            f"{first.name} {first.version} has no build for {machine.name} (there is {first.file})"
        )
    return max(
        fitting,
        key=lambda each: (
            preferred_machine in each.machines,
            Version(each.version),
            -machine.rank_of(each.file),
            each.file,
        ),
    )


def _required(wheel: Wheel, machine: MachineKind, extra: str) -> list[Requirement]:
    markers = {**machine.markers, "extra": extra}
    try:
        return [
            each
            for each in map(parse_requirement, wheel.requires)
            if not each.marker or each.marker.evaluate(markers)
        ]
    except (ValueError, KeyError) as error:
        raise NoCompatibleBuild(f"a requirement of {wheel.file} cannot be judged: {error}") from None
