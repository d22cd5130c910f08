"""Checks that the lock files agree with each other and with pyproject.toml, so only tested versions ship."""

from __future__ import annotations

import re
import tomllib
from importlib.metadata import PackageNotFoundError, metadata, requires
from pathlib import Path

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
PINNED = re.compile(r"^([A-Za-z0-9._-]+)==([^\s;\\]+)", re.MULTILINE)
RENEW = "renew requirements-release.lock: its head says how"


def pins(name: str) -> dict[str, str]:
    text = (ROOT / name).read_text()
    return {canonicalize_name(found[1]): found[2] for found in PINNED.finditer(text)}


def needed() -> set[str]:
    """Return the transitive dependencies of pyproject.toml, according to the installed packages' metadata."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    todo = [Requirement(each) for each in project["dependencies"]]
    seen: set[str] = set()
    while todo:
        requirement = todo.pop()
        name = canonicalize_name(requirement.name)
        if name in seen or (
            requirement.marker is not None and not requirement.marker.evaluate({"extra": ""})
        ):
            continue
        seen.add(name)
        todo += [Requirement(each) for each in requires(name) or ()]
    return seen


def test_a_release_is_installed_with_the_versions_that_were_tested() -> None:
    tested, released = pins("requirements.lock"), pins("requirements-release.lock")
    assert needed() <= released.keys(), RENEW
    assert {name: version for name, version in released.items() if tested.get(name) != version} == {}, RENEW


def test_every_locked_package_of_a_release_has_its_hashes() -> None:
    text = (ROOT / "requirements-release.lock").read_text()
    entries = [entry for entry in re.split(r"\n(?=\S)", text) if PINNED.match(entry)]
    assert len(entries) == len(pins("requirements-release.lock")) > 20
    assert [entry.split()[0] for entry in entries if "--hash=sha256:" not in entry] == []


def test_every_locked_package_installs_on_the_oldest_python_that_the_project_allows() -> None:
    """Distributions stay on early patch releases."""
    checked, too_new = 0, []
    for name in pins("requirements.lock"):
        try:
            wanted = metadata(name).get("Requires-Python")
        except PackageNotFoundError:  # for another platform or version of Python
            continue
        checked += 1
        if wanted is not None and not SpecifierSet(wanted).contains("3.15.0"):
            too_new.append(f"{name} wants {wanted}")
    assert too_new == []
    assert checked > 50
