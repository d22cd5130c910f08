"""Adds the wheels that stored package versions lack after a node got another Python version or CPU.

Nothing is resolved again, and the source of a version is not needed. Each library retains its stored version.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec
from msgspec.structs import replace
from packaging.utils import canonicalize_name, parse_wheel_filename
from packaging.version import Version

from cli.common import exits
from cli.integrations.project_wheels import IndexOptions, wheels_of
from cli.integrations.uv_project import UvProject, read_project
from node.coordinator.state.resources.packages import Wheel
from node.errors import RequestInvalid
from node.features.integrations.packages.machines import MachineKind
from node.features.integrations.packages.wheel_files import read_wheel
from node.features.integrations.packages.wheel_selection import NoCompatibleBuild, select_wheels
from node.features.integrations.sources.errors import SourceUnusable
from node.system.disk import sha256_of
from thaiyyal.api.integrations.packages import Package
from thaiyyal.client import ApiError, Client


@dataclass(frozen=True, slots=True)
class IncompleteVersion:
    """A stored version whose wheels do not fit one kind of machine."""

    package: Package
    wheels: Sequence[Wheel]
    machine: MachineKind


async def find_incomplete(client: Client, stored: Sequence[Package]) -> list[IncompleteVersion]:
    """Return the versions that lack wheels for a live node. Listing the kinds of machine needs `code:deploy`."""
    if not (unready := [each for each in stored if each.lacking]):
        return []
    machines = msgspec.convert((await client.packages.machines())["machines"], list[MachineKind])
    found = []
    for each in unready:
        package = await client.packages.get(each.pin)
        wheels = [
            Wheel(
                *(one["file"], one["sha256"], one["bytes"], "", one["name"], one["version"]),
                requires=tuple(one.get("requires", ())),
                requires_python=one.get("requires_python", ""),
                machines=tuple(one["machines"]),
            )
            for one in package.wheels or ()
        ]
        for machine in machines:
            if await asyncio.to_thread(_first_gap, package.name, wheels, machine):
                found.append(IncompleteVersion(package, wheels, machine))
    return found


async def add_missing_wheels(
    client: Client,
    versions: Sequence[IncompleteVersion],
    project: UvProject,
    declared: Collection[str] | None,
    options: IndexOptions,
) -> list[str]:
    """Complete each version from the indexes of `project`. Return, for each, why that failed, or "".

    `declared` names the libraries that the code depends on today. It is None for a bundled integration.
    """
    failures = []
    with tempfile.TemporaryDirectory(prefix="thaiyyal-packages-") as scratch:
        finder = _WheelFinder(project, declared, options, Path(scratch))
        for version in versions:
            try:
                paths = await asyncio.to_thread(finder.missing_from, version)
                await client.packages.add(paths, name=version.package.pin)
                failures.append("")
            except (exits.Stop, RequestInvalid) as error:
                failures.append(error.message)
            except ApiError as refusal:
                if refusal.status not in (400, 404, 409, 413, 422):
                    raise
                failures.append(refusal.detail)
    return failures


async def complete_bundled(client: Client, stored: Sequence[Package], options: IndexOptions) -> list[str]:
    """Complete the versions of a bundled integration that earlier releases added. Return a message for each."""
    if not (versions := await find_incomplete(client, stored)):
        return []
    try:
        project = UvProject() if options.url else read_project(Path())
    except (SourceUnusable, OSError) as error:
        raise exits.Stop(str(error), exits.NOT_OK) from None
    failures = await add_missing_wheels(client, versions, project, None, options)
    return list(map(describe_result, versions, failures, strict=True))


def describe_result(version: IncompleteVersion, failure: str) -> str:
    """Return the message for a result of `add_missing_wheels`, where a failure is only a warning."""
    pin = version.package.pin
    if not failure:
        return f"{pin}: added the wheels for {version.machine.name}"
    advice = (
        f"migrate or cancel its executions, and run: thaiyyal-node integrations delete {pin} --drop-versions"
    )
    return f"warning: {describe_failure(version, failure, advice)}"


def describe_failure(version: IncompleteVersion, reason: str, advice: str) -> str:
    """Explain why a version cannot run on a kind of machine, and what to do."""
    return (
        f"{version.package.pin} cannot run on {version.machine.name}: {reason.rstrip('.')}. Its executions wait for a "
        f"node that can run it. Retain such a node, add the wheel to your index, or {advice}"
    )


class _WheelFinder:
    """Downloads single wheels, each only once. Methods raise `exits.Stop`."""

    def __init__(
        self, project: UvProject, declared: Collection[str] | None, options: IndexOptions, scratch: Path
    ) -> None:
        self._options = options
        self._project = project
        self._declared = declared
        self._scratch = scratch
        self._fetched: dict[tuple[str, str, tuple[str, ...]], Path | str] = {}  # a wheel, or uv's error

    def missing_from(self, version: IncompleteVersion) -> dict[Path, list[str]]:
        """Return the wheels to upload, each with the names of the machines that it is for."""
        name, machine, wheels = version.package.name, version.machine, list(version.wheels)
        found: dict[Path, list[str]] = {}
        tried: set[str] = set()
        while gap := _first_gap(name, wheels, machine):
            if gap.requirement is None or (library := canonicalize_name(gap.requirement.name)) in (
                name,
                *tried,
            ):
                raise exits.Stop(gap.message, exits.NOT_OK)
            tried.add(library)
            stored = {each.version for each in version.wheels if each.name == library}
            pinned = max(gap.requirement.specifier.filter(stored, prereleases=True), key=Version, default="")
            requirement = f"{library}=={pinned}" if pinned else f"{library}{gap.requirement.specifier}"
            path = self._fetch(requirement, machine, f"{requirement} has no wheel for it")
            found[path] = [machine.name]
            found |= self._proof_of_origin(version, library, gap.required_by)
            wheels.append(replace(read_wheel(path, sha256="", payload="").wheel, machines=(machine.name,)))
        return found

    def _proof_of_origin(
        self, version: IncompleteVersion, library: str, required_by: str
    ) -> dict[Path, list[str]]:
        """Check that today's indexes are those of the stored version, and not a public one with the same names.

        They must offer the stored wheel of the library, or of the library that needs it. A wheel can be zipped in
        several ways, so one with another hash is returned for the node to compare its content.
        """
        if self._declared is None or library in self._project.settings.get("sources", ()):
            return {}
        known = [each for name in (library, required_by) for each in version.wheels if each.name == name]
        if not known:  # The library that needs it is new too, and was checked.
            return {}
        if (stored := known[0]).name == version.package.name:
            if library in self._declared:
                return {}
            text = f"it needs {library}, whose index is unknown because the code no longer declares it"
            raise exits.Stop(f"{text}; name its source in [tool.uv.sources]", exits.NOT_OK)
        problem = (
            f"the index of {stored.name} cannot be confirmed, because it does not have the stored {stored.file}; name "
            f"the source of {library} in [tool.uv.sources]"
        )
        path = self._fetch(f"{stored.name}=={stored.version}", _machine_of(stored, version.machine), problem)
        if path.name != stored.file:
            raise exits.Stop(problem, exits.NOT_OK)
        return {} if sha256_of(path) == stored.sha256 else {path: []}

    def _fetch(self, requirement: str, machine: MachineKind, problem: str) -> Path:
        if (key := (requirement, machine.name, machine.tags)) not in self._fetched:
            try:
                folder = Path(tempfile.mkdtemp(dir=self._scratch))
                [self._fetched[key]] = wheels_of([requirement], self._project, self._options, machine, folder)
            except exits.Stop as error:
                self._fetched[key] = " ".join(error.message.split())
        if isinstance(found := self._fetched[key], str):
            raise exits.Stop(problem if "no usable wheels" in found else f"{problem} ({found})", exits.NOT_OK)
        return found


def _first_gap(name: str, wheels: Sequence[Wheel], machine: MachineKind) -> NoCompatibleBuild | None:
    try:
        select_wheels(name, wheels, machine)
    except NoCompatibleBuild as error:
        return error
    return None


def _machine_of(wheel: Wheel, other: MachineKind) -> MachineKind:
    """Return a machine for which the wheel was stored, and that accepts only the tags of that wheel."""
    _, python, platform = next(iter(wheel.machines), other.name).split("-", 2)
    markers = other.markers | {"python_full_version": python, "python_version": python.rpartition(".")[0]}
    return MachineKind(platform, markers, tuple(sorted(map(str, parse_wheel_filename(wheel.file)[3]))))
