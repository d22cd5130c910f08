"""Selects the wheels that make up a package's environment on one kind of machine. No I/O.

This follows and checks requirements, but it is not a resolver and never backtracks. If a library has several versions,
`Wheel.machines` says which wheels were resolved together.
"""

from __future__ import annotations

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
"""A requirement that is always met: it stands for the `thaiyyal` module, which every host process has."""


class NoCompatibleBuild(ThaiyyalError):
    """The wheels cannot satisfy the package's requirements on a machine.

    `requirement` is the first one without a fitting wheel, and `required_by` names the wheel that has it.
    """

    requirement: Requirement | None = None
    required_by = ""


def select_wheels(name: str, wheels: Sequence[Wheel], machine: MachineKind) -> list[Wheel]:
    """Return the wheels for the machine, the package's own wheel first. Raises `NoCompatibleBuild`."""
    others = sorted({each for wheel in wheels for each in wheel.machines} - {machine.name})
    failures = []
    for preferred_machine in (machine.name, *others):
        try:
            return _follow_requirements(name, wheels, machine, preferred_machine)
        except NoCompatibleBuild as error:
            failures.append(error)
    raise failures[0]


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
        try:
            allowed = _allowed(candidates, requirement, required_by)
            wheel = chosen[library] = _best(allowed, machine, preferred_machine)
        except NoCompatibleBuild as error:
            error.requirement, error.required_by = requirement, required_by
            raise
        for extra in ("", *sorted(requirement.extras)):
            if (library, extra) not in followed:
                followed.add((library, extra))
                waiting += [(each, library) for each in _required(wheel, machine, extra)]
    return list(chosen.values())


def _allowed(wheels: list[Wheel], requirement: Requirement, required_by: str) -> list[Wheel]:
    if allowed := [each for each in wheels if requirement.specifier.contains(each.version, prereleases=True)]:
        return allowed
    has = f"but the wheels have {wheels[0].version}" if wheels else "which is not among the wheels"
    library = canonicalize_name(requirement.name)
    raise NoCompatibleBuild(f"{required_by} needs {library}{requirement.specifier}, {has}")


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
            f"{first.name} {first.version} has no build for {machine.name} (found {first.file})"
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
            for each in map(Requirement, wheel.requires)
            if not each.marker or each.marker.evaluate(markers)
        ]
    except (ValueError, KeyError) as error:
        raise NoCompatibleBuild(f"a requirement of {wheel.file} cannot be evaluated: {error}") from None
