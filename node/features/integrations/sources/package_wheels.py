"""Finds the wheels that a package needs for every platform in the cluster.

Local wheels take precedence over those of the same name in an index. If they are sufficient, no index is contacted.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from packaging.requirements import InvalidRequirement, Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import Version

from node.coordinator.state.resources.packages import Wheel
from node.features.integrations.packages.machines import MachineKind
from node.features.integrations.packages.wheel_files import InspectedWheel, find_package_wheel, read_wheel
from node.features.integrations.packages.wheel_selection import NoCompatibleBuild, select_wheels
from node.features.integrations.sources.bundled_wheels import build_bundled_wheel
from node.features.integrations.sources.errors import SourceUnusable, WheelResolutionError, WheelsUnavailable
from node.features.integrations.sources.package_index import LockedWheel, PackageIndex, read_lock
from node.language.loading.source import SourceInvalid, decode_text
from node.system.disk import sha256_of

_FIRST_PARTY_PREFIX: Final = "thaiyyal-"
"""The project's packages are not on any public index, so a public package with this prefix is untrusted."""


class VersionNotBundled(WheelsUnavailable):
    """The user asked for one of the project's packages in a version that this release does not bundle."""

    def __init__(self, requirement: Requirement, bundled: str) -> None:
        self.name, self.specifier = canonicalize_name(requirement.name), requirement.specifier
        text = (
            f"this release bundles {self.name} {bundled}, which does not match {self.specifier}. Leave out the version"
            f" to add {bundled}. To add an older version, run this command with the release that bundled it"
        )
        super().__init__(text)


class WheelCollector:
    """Collects the wheels of one package. Methods raise `RequestInvalid`, such as `WheelsUnavailable`, or `OSError`."""

    _advice = "Check the name and index. Nodes build nothing, so pass missing wheels with --find-links"

    def __init__(
        self,
        source: str,
        index: PackageIndex,
        *,
        folders: Sequence[Path],
        lock: Path | None,
        is_bundled: bool = False,
    ) -> None:
        """Find the package's own wheel. With `is_bundled`, an explicit index supplies only the dependencies."""
        self._index = index
        self._folders = list(folders)
        self._lock = lock
        self._locked = _read_lock_file(lock) if lock else []
        self._local: dict[Wheel, Path] = {}
        self._requested = self._requirement(source)
        self.name: str = canonicalize_name(self._requested.name)
        for folder in folders:
            self._add_local(_wheels_in(folder))
        if lock:
            versions = {(each.name, each.version) for each in self._locked}
            self._local = {
                each: path
                for each, path in self._local.items()
                if (each.name, each.version) in versions or (each.name == self.name and _is_path(source))
            }
        is_local = any(each.name == self.name for each in self._local)
        may_be_bundled = not is_local and (is_bundled or not index.url)
        if may_be_bundled and (wheel := build_bundled_wheel(self.name, index.scratch)):
            self._add_local([wheel])
        own = [each.version for each in self._local if each.name == self.name]
        if fitting := list(self._requested.specifier.filter(own)):
            self._pin_version(max(fitting, key=Version))
        elif own and not is_local:
            raise VersionNotBundled(self._requested, own[0])
        elif own:
            raise WheelsUnavailable(
                f"no local wheel matches {source}; the available versions are {', '.join(sorted(set(own)))}"
            )
        else:
            self._check_origin(self.name)

    def wheels(
        self, machines: Sequence[MachineKind], *, stored_pins: Mapping[str, Sequence[str]], partial: bool
    ) -> dict[Path, list[str]]:
        """Return each wheel with the names of the machines that need it.

        `stored_pins` has the pinned dependencies of each version of the package that the cluster already has.
        """
        found: dict[Path, list[str]] = {}
        versions = {version: list(pins) for version, pins in stored_pins.items()}
        for number, machine in enumerate(machines, 1):
            try:
                paths = self._wheels_for(machine, versions)
            except WheelResolutionError as error:
                if not partial or (number == len(machines) and not found):
                    more = ", or skip these nodes with --partial" if len(machines) > 1 and not partial else ""
                    raise WheelsUnavailable(error.message, f"\n{self._advice}{more}.") from None
                self._index.note(f"skipped: {error.message}")
                continue
            for path in paths:
                found.setdefault(path, []).append(machine.name)
        for path in found if self._lock else ():
            self._check_lock(path)
        return found

    def _requirement(self, source: str) -> Requirement:
        path = Path(source)
        if not _is_path(source):
            try:
                requirement = Requirement(source)
            except InvalidRequirement:
                raise SourceUnusable(
                    f"{source!r} is not a valid source: use NAME, NAME==VERSION or a path"
                ) from None
            if requirement.extras or requirement.marker or requirement.url:
                raise SourceUnusable("extras, markers and URLs are not supported: use NAME or NAME==VERSION")
            return requirement
        if "://" in source:
            raise SourceUnusable(
                "URLs are not supported: download the wheel and pass its path, or use NAME with --index-url"
            )
        if not path.exists():
            raise SourceUnusable(f"no such file or folder: {source}")
        if (path / "pyproject.toml").exists():
            self._index.note(f"building {source}")
            path = self._index.build(path)
        paths = _wheels_in(path) if path.is_dir() else [path]
        if not paths:
            raise SourceUnusable(f"{source} contains no wheels and no pyproject.toml")
        self._folders += [path] if path.is_dir() else []
        own = find_package_wheel(self._add_local(paths), None)
        return Requirement(f"{own.name}=={own.version}")

    def _add_local(self, paths: Sequence[Path]) -> list[InspectedWheel]:
        """Register local wheels, skipping file names that are already registered."""
        files = {each.file for each in self._local}
        read = {
            path.resolve(): read_wheel(path, sha256="", payload="")
            for path in paths
            if path.name not in files
        }
        self._local |= {each.wheel: path for path, each in read.items()}
        return list(read.values())

    def _pin_version(self, version: str) -> None:
        """Use this version of the package for all machines."""
        self._requested = Requirement(f"{self.name}=={version}")
        self._local = {
            each: path
            for each, path in self._local.items()
            if each.name != self.name or each.version == version
        }

    def _wheels_for(self, machine: MachineKind, versions: dict[str, list[str]]) -> list[Path]:
        """Return the wheels for one machine, using the same dependency versions as other machines where possible."""
        try:
            return [self._local[each] for each in select_wheels(self.name, list(self._local), machine)]
        except NoCompatibleBuild as error:
            own = [each for each in self._local if each.name == self.name]
            if own and not any(machine.supports(each.file) for each in own):
                raise WheelResolutionError(error.message) from None
            if own and not any(
                SpecifierSet(each.requires_python).contains(machine.python, True) for each in own
            ):
                raise WheelResolutionError(f"{error.message}. Upgrade Python on those nodes first.") from None
        self._index.note(f"resolving {self._requested} for {machine.name}")
        locked = self._resolve(machine, [f"{each.name}=={each.version}" for each in self._locked])
        version = next(each.version for each in locked if each.name == self.name)
        self._pin_version(version)
        pins = [f"{each.name}=={each.version}" for each in locked]
        if not self._lock and not set(pins) <= set(versions.setdefault(version, pins)):
            locked = self._resolve(machine, versions[version])
        for each in locked:
            if not each.url.startswith("file:"):
                self._check_origin(each.name)
        local = {each.file: path for each, path in self._local.items()}
        return [local.get(each.file) or self._index.fetch(each, machine) for each in locked]

    def _resolve(self, machine: MachineKind, preferred: Sequence[str]) -> list[LockedWheel]:
        constraints = self._local_constraints(machine)
        return self._index.resolve(
            str(self._requested), machine, constraints=constraints, preferred=preferred, folders=self._folders
        )

    def _local_constraints(self, machine: MachineKind) -> list[str]:
        """Return the constraints that make uv use the local wheels."""
        local: dict[str, list[Wheel]] = {}
        for each in sorted(self._local, key=lambda each: machine.rank_of(each.file)):
            if machine.supports(each.file):
                local.setdefault(each.name, []).append(each)
        return [
            f"{name} @ {self._local[builds[0]].as_uri()}"
            for name, builds in local.items()
            if len({each.version for each in builds}) == 1
        ]

    def _check_origin(self, name: str) -> None:
        is_named = self._index.url or name in self._index.settings.get("sources", ())
        if name.startswith(_FIRST_PARTY_PREFIX) and not is_named:
            raise WheelsUnavailable(
                f"{name} is never downloaded from a public index, where anyone could have published it. Give its "
                "location with --find-links DIR or --index-url URL. A bundled integration can also be added by name"
            )

    def _check_lock(self, path: Path) -> None:
        hashes = [each.sha256 for each in self._locked if each.file == path.name]
        if not hashes:
            raise WheelsUnavailable(
                f"{path.name} is required, but {self._lock} does not list it: update the lock file, or omit --lock"
            )
        if (found := sha256_of(path)) not in hashes and self._index.original_hashes.get(path) not in hashes:
            text = f"{path.name} has the SHA-256 hash {found}, but {self._lock} lists {hashes[0]}"
            raise WheelsUnavailable(f"{text}. Nothing was added. Use the wheel that the lock file lists")


def _wheels_in(folder: Path) -> list[Path]:
    """List a folder's wheels, ignoring the `._NAME` metadata files that macOS adds to archives and USB drives."""
    return sorted(folder.glob("[!.]*.whl"))


def _is_path(source: str) -> bool:
    return "/" in source or source.endswith(".whl") or Path(source).is_dir()


def _read_lock_file(lock: Path) -> list[LockedWheel]:
    try:
        return read_lock(decode_text(lock.read_bytes()), lock.parent)
    except (ValueError, SourceInvalid) as error:
        raise SourceUnusable(f"{lock} is not a valid pylock.toml: {error}") from None
