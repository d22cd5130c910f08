"""Turns a project's steps/ folder into a package, so that a cluster gets the code without a restart.

The package is `project-NAME`, and its version is `NUMBER+hHASH`. The number orders the versions, and the hash
identifies the content. Building the wheel needs no build tool or network.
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
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import msgspec

import thaiyyal
from cli.common import exits
from cli.common.files import read_bytes, value_bytes_max
from cli.project.layout import Project, source_files
from node.features.integrations.sources.bundled_wheels import write_steps_wheel
from node.language.packages.descriptions import PackageDescription
from thaiyyal.api.integrations.packages import Package
from thaiyyal.client import ApiError, Client

versions_max: Final = 10
"""The number of versions that are retained for rollbacks: overall, and for each tenant that uses the package."""
import_s_max: Final = 60.0
_DESCRIBE_PROGRAM: Final = str(Path(__file__).with_name("describe_steps.py"))
_SECRET_FILE: Final = re.compile(
    r".*\.(env|env\.\w+|key|pem|p12|pfx|jks|keystore)|id_(rsa|dsa|ecdsa|ed25519)"
    r"|(credentials|secrets?)(\.(json|ya?ml|toml|ini|txt))?",
    re.IGNORECASE,
)


class StepsInvalid(Exception):
    """The steps cannot be read or imported. Each of the `args` is one problem, with its file and line."""


@dataclass(frozen=True, slots=True)
class ProjectSteps:
    """A snapshot of steps/. `files` has the content by path, such as `steps/orders.py`."""

    root: Path
    package: str
    digest: str
    modules: tuple[str, ...] = field(compare=False)
    files: Mapping[str, bytes] = field(compare=False, repr=False)

    def is_content_of(self, stored: Package) -> bool:
        return stored.version.endswith(f"+h{self.digest}")

    def next_version(self, stored: Sequence[Package]) -> str:
        """Return a version that is newer than all those on the cluster."""
        numbers = [int(found[0]) for each in stored if (found := re.match(r"\d+", each.version))]
        return f"{max(numbers, default=0) + 1}+h{self.digest}"


def package_name(project_name: str) -> str:
    """Return the name of the package that holds a project's steps."""
    return "-".join(["project", *re.findall("[a-z0-9]+", project_name.lower())])


def read_steps(project: Project, project_name: str) -> ProjectSteps | None:
    """Read steps/, or return None if it has no step modules. Raises `StepsInvalid`."""
    problems: list[str] = []
    paths = source_files(project.steps, problems.append)
    if problems:
        raise StepsInvalid(*problems)
    modules = project.step_modules()
    if not modules:
        return None
    if misnamed := [path for path in modules if not path.stem.isidentifier()]:
        advice = "rename the file, because a Python module name has only letters, digits and underscores"
        raise StepsInvalid(*(f"{path}:1: {advice}" for path in misnamed))
    for path in paths:
        name = os.fsencode(path.relative_to(project.steps))
        if (readable := name.decode(errors="replace")).encode() != name:
            raise StepsInvalid(
                f"{project.steps / readable}: rename the file, because its name is not valid UTF-8"
            )
    if secret := [path for path in paths if _SECRET_FILE.fullmatch(path.name)]:
        advice = (
            "files with this name usually hold secrets, and steps/ is uploaded unencrypted. Move the file out of "
            'steps/, store each value with `thaiyyal-node secrets set NAME`, and read it with ctx.secret("NAME")'
        )
        raise StepsInvalid(*(f"{path}: {advice}" for path in secret))
    files, size = {"steps/__init__.py": b""}, 0
    for path in paths:
        try:
            content = read_bytes(str(path), value_bytes_max)
        except exits.Stop as error:
            raise StepsInvalid(error.message) from None
        if (size := size + len(content)) > value_bytes_max:
            raise StepsInvalid(
                f"{project.steps}: larger than {value_bytes_max} bytes; move data files out of it"
            )
        # Python ignores the style of line endings, so a checkout on Windows must not count as a change.
        files[path.relative_to(project.root).as_posix()] = (
            content.replace(b"\r\n", b"\n") if path.suffix == ".py" else content
        )
    hashes = [(name, hashlib.sha256(content).hexdigest()) for name, content in sorted(files.items())]
    digest = hashlib.sha256(json.dumps(hashes).encode()).hexdigest()[:12]
    names = tuple(f"steps.{path.stem}" for path in modules)
    return ProjectSteps(project.root, package_name(project_name), digest, names, files)


def describe(steps: ProjectSteps, version: str) -> PackageDescription:
    """Import the steps in a subprocess, and describe them as a node would. Raises `StepsInvalid`."""
    found = _import_in_subprocess(steps)
    if "problems" in found:
        raise StepsInvalid(*found["problems"])
    return msgspec.convert({**found, "name": steps.package, "version": version}, PackageDescription)


@lru_cache(maxsize=1)  # `dev` retries for as long as a file is broken.
def _import_in_subprocess(steps: ProjectSteps) -> dict[str, Any]:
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
            str(folder),
            str(output),
        ]
        try:
            subprocess.run(  # noqa: S603 - this interpreter, with a program of ours
                [*command, *steps.modules],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd=scratch,
                timeout=import_s_max,
                check=True,
            )
            found: dict[str, Any] = json.loads(output.read_bytes())
        except subprocess.TimeoutExpired:
            text = (
                f"importing the steps took more than {import_s_max:g} seconds; move slow code into a function"
            )
            found = {"errors": [(folder / "steps", 0, text)]}
        except (subprocess.CalledProcessError, OSError, ValueError):
            found = {"errors": [(folder / "steps", 0, "Python exited while it was importing the steps")]}
    problems = [
        f"{steps.root / os.path.relpath(file, folder)}{f':{line}' if line else ''}: {text}"
        for file, line, text in found.get("errors", ())
    ]
    return {"problems": list(dict.fromkeys(problems))} if problems else found


def build_wheel(steps: ProjectSteps, version: str, folder: Path) -> Path:
    """Write the wheel into `folder`. The same steps and version always give the same bytes."""
    summary = "The Python steps of a project, added by `thaiyyal-node apply`"
    return write_steps_wheel(
        folder, steps.package, version, summary=summary, files=steps.files, modules=steps.modules
    )


async def upload(client: Client, steps: ProjectSteps, version: str) -> Package:
    """Add the steps to the cluster, and wait until its live nodes have them."""
    with tempfile.TemporaryDirectory(prefix="thaiyyal-steps-") as scratch:
        return await client.packages.add([build_wheel(steps, version, Path(scratch))], name=steps.package)


async def surplus_versions(client: Client, stored: Sequence[Package], tenant: str) -> list[str]:
    """Return the pins that exceed `versions_max` once `tenant` adds a version. `stored` has the newest first.

    Tenants share packages, so frequent deployments to one must not delete the rollback history of another.
    """
    if len(stored) < versions_max:
        return []
    surplus, used = [], Counter([tenant])
    for rank, each in enumerate(stored, 2):
        tenants = {user["tenant"] for user in (await client.packages.get(each.pin)).needed_by or ()}
        used.update(tenants)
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
