"""Collects the wheels of a project's dependencies. uv exports or resolves them, and downloads or builds them."""

from __future__ import annotations

import json
import os
import re
import tomllib
import zipfile
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from cli.integrations.package_upload import using_index
from cli.integrations.uv_project import (
    HOST_NAMES,
    VERSION_RULES,
    Table,
    UvProject,
    local_path,
    read_project,
    table_at,
    without,
)
from node.features.integrations.packages.machines import MachineKind
from node.features.integrations.packages.wheel_files import read_wheel
from node.features.integrations.packages.wheel_selection import (
    NoCompatibleBuild,
    select_wheels,
)
from node.features.integrations.sources.errors import WheelResolutionError, WheelsUnavailable
from node.features.integrations.sources.package_index import PackageIndex
from node.features.integrations.sources.package_wheels import WheelCollector
from node.features.integrations.sources.repacking import repack
from node.features.integrations.sources.uv_command import without_credentials


def collector_for(source: str, index: PackageIndex, project: UvProject | Path | None) -> WheelCollector:
    """Return the collector for a project's own wheel, or for another package with the indexes of a project's folder."""
    if isinstance(project, UvProject):
        return ProjectCollector(source, index, project)
    return WheelCollector(source, with_indexes_of(project, index), folders=(), lock=None)


def with_indexes_of(folder: Path | None, index: PackageIndex) -> PackageIndex:
    """Add the indexes of the project in `folder`, for a package that is not its own. `--index-url` replaces them."""
    if folder is None or index.url or not (settings := read_project(folder).settings):
        return index
    sources = settings.get("sources", {})
    indexed = {name: listed for name, listed in sources.items() if all("index" in each for each in listed)}
    return replace(index, settings=settings | {"sources": indexed})


class IndexOptions(NamedTuple):
    """The options `--index-url`, `--no-index` and `--find-links`."""

    url: str | None = None
    is_off: bool = False
    folders: Sequence[Path] = ()


def wheels_of(
    requirements: Sequence[str],
    project: UvProject,
    options: IndexOptions,
    machine: MachineKind,
    scratch: Path,
) -> list[Path]:
    """Return a wheel for each requirement, such as `lib==1.0`, but none for its dependencies. Raises `Stop`.

    The project's indexes, sources and credentials apply. Its lock file, constraints and overrides do not.
    """
    project = replace(project, settings=without(project.settings, VERSION_RULES))
    with using_index(scratch, options.url, options.is_off) as index:
        index = replace(index, settings=project.settings)
        lock = index.compile(
            requirements, machine, "--no-deps", *_build_options(project), folders=options.folders
        )
        entries = [_entry(each, index, machine) for each in _packages_in(lock, machine)]
        return index.fetch_with_uv(entries, machine, partial(_stored_requirements, {}))


class ProjectCollector(WheelCollector):
    """Collects a project's own wheel, and the dependencies that its lock file or its settings select."""

    _advice = "Check the requirements and the indexes. Each library needs a wheel for this machine and for every node"

    def __init__(
        self,
        source: str,
        index: PackageIndex,
        project: UvProject,
        *,
        folders: Sequence[Path] = (),
        lock: Path | None = None,
    ) -> None:
        index = replace(index, settings=project.settings, is_locked=bool(project.lock))
        super().__init__(source, index, folders=folders, lock=lock)
        self._project = project
        self._rule = partial(_stored_requirements, project.settings)
        self._fetched: dict[str, Path] = {}
        self._own, self._own_path = next(each for each in self._local.items() if each[0].name == self.name)
        if any(self._rule(self.name, each) != [each] for each in self._own.requires):
            with zipfile.ZipFile(self._own_path) as archive:
                archive.extractall(unpacked := index.scratch / "own")
            self._own_path = repack(
                next(unpacked.glob("*.dist-info")), index.scratch, self._own.file, self._rule
            )

    def _wheels_for(self, machine: MachineKind, versions: dict[str, list[str]]) -> list[Path]:
        with suppress(NoCompatibleBuild):  # The wheels of `--find-links` may be sufficient.
            local = select_wheels(self.name, list(self._local), machine)
            return [self._own_path if each == self._own else self._local[each] for each in local]
        pins = versions.setdefault(
            self._own.version, [f"{each.name}=={each.version}" for each in self._locked]
        )
        packages = (
            self._locked_packages(machine) if self._project.lock else self._resolved_packages(machine, pins)
        )
        known = {each.partition("==")[0] for each in pins}
        pins += [
            f"{each['name']}=={each['version']}"
            for each in packages
            if "version" in each and each["name"] not in known
        ]
        entries = {}
        for package in packages:
            entry = _entry(package, self._index, machine)
            is_remote = any("url" in each for each in entry.get("wheels", [entry.get("sdist", {})]))
            if is_remote:
                self._check_origin(entry["name"])
            entries[json.dumps(entry)] = entry
        if missing := {key: each for key, each in entries.items() if key not in self._fetched}:
            self._fetched.update(
                zip(missing, self._index.fetch_with_uv([*missing.values()], machine, self._rule), strict=True)
            )
        paths = {
            read_wheel(each, sha256="", payload="").wheel: each
            for each in (self._own_path, *map(self._fetched.__getitem__, entries))
        }
        try:
            return [paths[each] for each in select_wheels(self.name, list(paths), machine)]
        except NoCompatibleBuild as error:
            raise WheelResolutionError(error.message) from None

    def _resolved_packages(self, machine: MachineKind, pins: Sequence[str]) -> list[Table]:
        """Resolve the requirements that apply to the machine."""
        self._index.note(f"resolving {self._requested} for {machine.name}")
        parsed = [
            each
            for each in map(Requirement, self._own.requires)
            if not each.marker or each.marker.evaluate({**machine.markers, "extra": ""})
        ]
        for each in parsed:
            each.marker = None
        requirements = [str(each) for each in parsed if canonicalize_name(each.name) not in HOST_NAMES]
        if not requirements:
            return []
        local = [each for each in self._local_constraints(machine) if each.split()[0] != self.name]
        options = _build_options(self._project)
        lock = self._index.compile(
            requirements, machine, *options, constraints=local, preferred=pins, folders=self._folders
        )
        return _packages_in(lock, machine)

    def _locked_packages(self, machine: MachineKind) -> list[Table]:
        python = self._exported.get("requires-python", "")
        if not SpecifierSet(python).contains(machine.python, prereleases=True):
            raise WheelResolutionError(
                f"{self._project.lock} is for Python {python}, not for {machine.name}. "
                "Widen requires-python, and run `uv lock`"
            )
        packages = [each for each in self._exported.get("packages", ()) if _applies(each, machine)]
        urls = {each.get("name"): each.get("url", "") for each in self._project.settings.get("index", ())}
        urls |= dict(re.findall(r"(?<!\S)([\w.-]+)=(\S+)", os.environ.get("UV_INDEX", "")))
        for package in (each for each in packages if "index" in each):
            sources = self._project.settings.get("sources", {}).get(package["name"], ())
            wanted = [
                _comparable(urls.get(each.get("index"), "")) for each in sources if _applies(each, machine)
            ]
            if wanted and _comparable(package["index"]) not in wanted:
                raise WheelsUnavailable(
                    f"{self._project.lock} takes {package['name']} from {_comparable(package['index'])}, although "
                    f"[tool.uv.sources] names another source. uv applies a source only to a direct dependency, so add "
                    f"{package['name']} and its source to {self._project.locked}, and run `uv lock`"
                )
        return packages

    @cached_property
    def _exported(self) -> Table:
        """The lock file as a pylock.toml. uv checks that it is up to date, and never changes it."""
        locked, output = self._project.locked, self._index.scratch / "pylock.toml"
        assert locked is not None
        try:
            self._index.uv(
                f"{self._project.lock} cannot be used",
                *(
                    "export",
                    "--locked",
                    "--quiet",
                    "--directory",
                    str(locked.parent),
                    "--output-file",
                    str(output),
                ),
                *("--format=pylock.toml", "--no-default-groups", *(f"--prune={each}" for each in HOST_NAMES)),
                *(["--script", str(locked)] if locked.suffix == ".py" else ["--no-emit-project"]),
            )
        except WheelResolutionError as error:  # This is no reason to skip one platform.
            advice = "\nWiden requires-python and run `uv lock`, or run this command and the nodes with that Python."
            raise WheelsUnavailable(error.message, advice * ("Python requirement" in error.message)) from None
        return tomllib.loads(output.read_text("utf-8"))


def _packages_in(lock: str, machine: MachineKind) -> list[Table]:
    return [each for each in tomllib.loads(lock).get("packages", ()) if _applies(each, machine)]


def _build_options(project: UvProject) -> list[str]:
    """Return the options that let uv build local and Git libraries, although it may take only wheels from an index."""
    return [f"--no-binary={each}" for each in project.built if not _is_wheel(project.settings, each)]


def _is_wheel(settings: Table, name: str) -> bool:
    sources = settings.get("sources", {}).get(name, ())
    return any(urlsplit(each.get("path") or each.get("url", "")).path.endswith(".whl") for each in sources)


def _applies(table: Table, machine: MachineKind) -> bool:
    return "marker" not in table or Marker(table["marker"]).evaluate(machine.markers)


def _comparable(url: str) -> str:
    return str(local_path(url) or without_credentials(url)).rstrip("/")


def _entry(package: Table, index: PackageIndex, machine: MachineKind) -> Table:
    """Reduce a package of a pylock.toml in `index.scratch` to the one file or folder that the machine needs."""

    def located(place: Table) -> Table:
        place = without(place, ["editable", "upload-time"])
        if path := local_path(place.get("url", "")) if "type" not in place else None:
            return without(place, ["url"]) | {"path": str(path)}
        if "url" in place:
            return place | {"url": _with_login(place["url"], index)}
        return place | {"path": os.path.abspath(index.scratch / place["path"])}

    entry: Table = {key: package[key] for key in ("name", "version", "index") if key in package}
    for kind in ("directory", "vcs", "archive"):
        if kind in package:
            return without(entry, ["version"] * (kind == "directory")) | {kind: located(package[kind])}
    wheels = [
        {"name": Path(each.get("path") or unquote(urlsplit(each["url"]).path)).name} | each
        for each in package.get("wheels", ())
    ]
    if not wheels and "sdist" in package:
        return entry | {"sdist": located(package["sdist"])}
    if not (fitting := [each for each in wheels if machine.supports(each["name"])]):
        raise WheelResolutionError(
            f"{package['name']} {package.get('version')} has no wheel for {machine.name}"
        )
    return entry | {"wheels": [located(min(fitting, key=lambda each: machine.rank_of(each["name"])))]}


def _with_login(url: str, index: PackageIndex) -> str:
    """Restore the credentials that a source's URL has in the settings. Lock files omit them."""
    sources = [each for listed in index.settings.get("sources", {}).values() for each in listed]
    given = [each.get("git", each.get("url", "")).removeprefix("git+").partition("#")[0] for each in sources]
    return next((each for each in given if without_credentials(each) == without_credentials(url)), url)


def _stored_requirements(settings: Table, package: str, text: str) -> list[str]:
    """Return what a node should check in place of one requirement of a package.

    Nodes know nothing of overrides and exclusions, so these are applied here. URLs are removed for their credentials.
    """
    requirement = Requirement(text)
    name = canonicalize_name(requirement.name)

    def rules(key: str) -> list[str]:
        listed = settings.get(key, ())
        scoped = [
            line
            for each in listed
            if isinstance(each, dict)
            and canonicalize_name(table_at(each, "package").get("name", "")) == canonicalize_name(package)
            for line in each.get("dependencies", ())
        ]
        groups = (scoped, [each for each in listed if isinstance(each, str)])
        found = [
            [line for line in group if canonicalize_name(Requirement(line).name) == name] for group in groups
        ]
        return found[0] or found[1]

    if rules("exclude-dependencies"):
        return []
    if not (overrides := rules("override-dependencies")) and not requirement.url:
        return [text]
    extras = re.findall(r'extra == "[^"]*"', str(requirement.marker)) if overrides else []
    stored = list(map(Requirement, overrides)) or [requirement]
    for each in stored:
        each.url = None
        if extras:  # An override of an optional dependency stays optional.
            each.marker = Marker(
                f"({' or '.join(extras)})" + (f" and ({each.marker})" if each.marker else "")
            )
    return list(map(str, stored))
