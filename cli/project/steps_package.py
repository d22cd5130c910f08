"""Turns Python code into a package, so that a cluster gets it without a restart.

The package is `project-NAME` for a project, and `code-MODULE` for a file that is deployed on its own. Its version is
`NUMBER+hHASH`. The number orders the versions, and the hash identifies the content. Building the wheel needs no build
tool or network.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import msgspec

import thaiyyal
from cli.common import exits
from cli.integrations.local_environments import library_folder
from cli.integrations.package_upload import resolve_and_add
from cli.project.dependencies import Dependencies, read_dependencies, without_index_credentials
from cli.project.layout import Project, source_files
from cli.project.project_sources import project_sources, workflow_modules
from cli.project.python_files import SourceFiles, StepsInvalid, missing_local_module, module_name
from node.features.integrations.sources.bundled_wheels import write_steps_wheel
from node.language.packages.descriptions import PackageDescription
from node.supervision.helper_process import INHERITED_VARIABLES
from thaiyyal.api.integrations.packages import Package
from thaiyyal.client import ApiError, Client

versions_max: Final = 10
"""The number of versions that are retained for rollbacks: overall, and for each tenant that uses the package."""
history_versions_max: Final = 200
"""The number of newest versions that are retained while an ended execution needs them for a retry or a fork."""
import_s_max: Final = 60.0
_OMISSIONS_MAX: Final = 10
_DESCRIBE_PROGRAM: Final = str(Path(__file__).with_name("describe_steps.py"))


@dataclass(frozen=True, slots=True)
class CodePackage:
    """A snapshot of the code of a package. `files` has the content by path below `root`, such as `steps/orders.py`.

    `location` is the file or folder that messages name. Importing `modules` declares the steps and workflows.
    `left_out` and `watched` are those of `SourceFiles`.
    """

    root: Path
    location: Path
    package: str
    digest: str
    dependencies: Dependencies
    modules: tuple[str, ...] = field(compare=False)
    files: Mapping[str, bytes] = field(compare=False, repr=False)
    left_out: Mapping[str, str] = field(compare=False, repr=False)
    watched: Collection[Path] = field(compare=False, repr=False)

    @classmethod
    def of(
        cls,
        package: str,
        location: Path,
        sources: SourceFiles,
        modules: Sequence[str],
        folders: Sequence[Path],
    ) -> CodePackage:
        """Take a snapshot of `sources`, with the dependencies that `folders` declare. Raises `StepsInvalid`."""
        files, dependencies = without_index_credentials(sources.contents), read_dependencies(sources, folders)
        hashes = [(name, hashlib.sha256(content).hexdigest()) for name, content in sorted(files.items())]
        digest = hashlib.sha256(json.dumps([*hashes, *dependencies.identity]).encode()).hexdigest()[:12]
        return cls(
            sources.root,
            location,
            package,
            digest,
            dependencies,
            (*modules, *sorted(sources.lazy_modules.difference(modules))),
            files,
            sources.left_out,
            sources.watched,
        )

    @property
    def data_files(self) -> list[str]:
        return sorted(name for name in self.files if not name.endswith(".py"))

    @property
    def omissions(self) -> list[str]:
        """A line for each of the first files that the code uses, but that are not deployed."""
        lines = [f"{self.root / name} is not deployed, because {why}" for name, why in self.left_out.items()]
        more = len(lines) - _OMISSIONS_MAX
        return lines[:_OMISSIONS_MAX] + [f"{more} more files are not deployed"] * (more > 0)

    def is_content_of(self, stored: Package) -> bool:
        return stored.version.endswith(f"+h{self.digest}")

    def next_version(self, stored: Sequence[Package]) -> str:
        """Return a version that is newer than all those on the cluster."""
        numbers = [int(found[0]) for each in stored if (found := re.match(r"\d+", each.version))]
        return f"{max(numbers, default=0) + 1}+h{self.digest}"


def package_name(project_name: str) -> str:
    """Return the name of the package that holds a project's code."""
    return "-".join(["project", *re.findall("[a-z0-9]+", project_name.lower())])


def read_steps(project: Project, project_name: str) -> CodePackage | None:
    """Read steps/ and the code workflows, or return None if the project has neither. Raises `StepsInvalid`."""
    problems: list[str] = []
    source_files(project.steps, problems.append)
    if problems:
        raise StepsInvalid(*problems)
    steps, workflows = project.step_modules(), workflow_modules(project)
    if not steps and not workflows:
        return None
    modules = [module_name(project.root, path) for path in (*steps, *workflows)]
    sources = project_sources(project, workflows)
    for folder in ("steps", *["workflows"] * bool(workflows)):
        sources.contents.setdefault(f"{folder}/__init__.py", b"")
    location = project.steps if steps else project.workflows
    return CodePackage.of(package_name(project_name), location, sources, modules, [project.root])


def describe(steps: CodePackage, version: str) -> PackageDescription:
    """Import the code in a subprocess, and describe it as a node would. Raises `StepsInvalid`."""
    found = _import_in_subprocess(steps, local_libraries(steps))
    if "problems" in found:
        is_file_missing = any("FileNotFoundError" in each for each in found["problems"])
        problems = [_with_missing_file(steps, each) for each in found["problems"]]
        raise StepsInvalid(*problems, *steps.omissions * is_file_missing)
    return msgspec.convert({**found, "name": steps.package, "version": version}, PackageDescription)


def _with_missing_file(steps: CodePackage, problem: str) -> str:
    """Name the missing file of a local import. Python reports its whole folder as missing, since none is packaged."""
    found = re.search(rf"No module named '(\w+)'; {re.escape(steps.dependencies.advice)}", problem)
    if not found or not (path := missing_local_module(steps.root, steps.files, found[1])):
        return problem
    return problem.replace(
        found[0], f"No module named {module_name(steps.root, path)!r}; {path} does not exist"
    )


def local_libraries(steps: CodePackage) -> str:
    """Return a folder on this machine with the code's dependencies, or "" if it has none. Raises `StepsInvalid`."""
    requirements, file, project = steps.dependencies
    try:
        return str(library_folder(requirements, project)) if requirements else ""
    except (exits.Stop, OSError, ValueError) as error:
        raise StepsInvalid(f"{file}: cannot install the dependencies: {error}") from None


@lru_cache(maxsize=8)  # `dev` retries for as long as a file is broken.
def _import_in_subprocess(steps: CodePackage, libraries: str) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="thaiyyal-steps-") as scratch:
        folder, output = Path(scratch, "package"), Path(scratch, "description.json")
        for name, content in steps.files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content)
        command = [
            sys.executable,
            "-I",
            "-S",
            "-B",
            _DESCRIBE_PROGRAM,
            thaiyyal.__file__,
            msgspec.__file__,
            str(folder),
            libraries,
            steps.dependencies.advice,
            str(output),
        ]
        whole = folder / steps.location.relative_to(steps.root)
        try:
            subprocess.run(  # noqa: S603 - this interpreter, with a program of ours
                [*command, *steps.modules],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd=scratch,
                # A host has no other variables either, and their values must not end up in a definition.
                env={name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ},
                timeout=import_s_max,
                check=True,
            )
            found: dict[str, Any] = json.loads(output.read_bytes())
        except subprocess.TimeoutExpired:
            text = (
                f"importing the code took more than {import_s_max:g} seconds; move slow code into a function"
            )
            found = {"errors": [(whole, 0, text)]}
        except subprocess.CalledProcessError, OSError, ValueError:
            found = {"errors": [(whole, 0, "Python exited while it was importing the code")]}
    problems = [
        f"{steps.root / os.path.relpath(file or whole, folder)}{f':{line}' if line else ''}: {text}"
        for file, line, text in found.get("errors", ())
    ]
    return {"problems": list(dict.fromkeys(problems))} if problems else found


def build_wheel(steps: CodePackage, version: str, folder: Path) -> Path:
    """Write the wheel into `folder`. The same code and version always give the same bytes."""
    summary = (
        "The Python steps of a project, added by `thaiyyal-node apply`"
        if steps.package.startswith("project")
        else "Code workflows, added by `thaiyyal-node deploy`"
    )
    return write_steps_wheel(
        folder,
        steps.package,
        version,
        summary=summary,
        files=steps.files,
        modules=steps.modules,
        requirements=steps.dependencies.requirements,
    )


async def upload(client: Client, steps: CodePackage, version: str, previous: Package | None) -> Package:
    """Add the code to the cluster, and wait until its live nodes have it.

    The libraries retain the versions that they have in `previous`, as far as the requirements allow.
    """
    try:
        with tempfile.TemporaryDirectory(prefix="thaiyyal-steps-") as scratch:
            wheel = build_wheel(steps, version, Path(scratch))
            if not steps.dependencies.requirements:
                return await client.packages.add([wheel], name=steps.package)
            wheels = (await client.packages.get(previous.pin)).wheels if previous else None
            pins = {each["name"]: each["version"] for each in wheels or ()} | {steps.package: version}
            preferred = {version: list(map("==".join, pins.items()))} if wheels else {}
            return await resolve_and_add(
                client, str(wheel), steps.package, preferred, steps.dependencies.project
            )
    except ApiError as refusal:
        if refusal.status == 403 and refusal.code != "role_forbidden":
            refusal.what_to_do = (
                "New or changed Python code needs the permission code:deploy, for code of your own tenant. A cluster "
                "admin can create a token with it: thaiyyal-node access tokens create NAME --role author --deploy"
            )
        raise


async def surplus_versions(client: Client, stored: Sequence[Package]) -> list[str]:
    """Return the pins that exceed `versions_max` once the caller adds a version. `stored` has the newest first.

    Tenants share packages, so frequent deployments to one must not delete the rollback history of another.
    """
    if len(stored) < versions_max:
        return []
    surplus, used = [], Counter([(await client.access.whoami())["tenant"]])
    for rank, each in enumerate(stored, 2):
        package = await client.packages.get(each.pin)
        tenants = {user["tenant"] for user in package.needed_by or ()}
        used.update(tenants)
        if package.in_history and rank <= history_versions_max:
            continue
        if rank > versions_max and all(used[name] > versions_max for name in tenants):
            surplus.append(each.pin)
    return surplus


async def delete_unused(client: Client, pins: Sequence[str]) -> list[str]:
    """Delete package versions with the old workflow versions that pin them, and return those that were not in use."""
    deleted = []
    for pin in pins:
        try:
            await client.packages.remove(pin, drop_versions=True)
            deleted.append(pin)
        except ApiError as refusal:
            if refusal.status not in (404, 409):
                raise
    return deleted
