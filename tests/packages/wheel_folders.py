"""Builds a folder for `integrations add` with the wheels of a package and its dependencies, without using an index."""

from __future__ import annotations

import base64
import csv
import hashlib
import io
import os
import tomllib
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import Distribution, distribution
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from packages.build import build
from tests.packages import PACKAGES

_INSTALLER_FILES = {"INSTALLER", "RECORD", "REQUESTED", "direct_url.json"}


def wheels_of(name: str, parent: Path) -> Path:
    """Create and return the folder `parent/name`. Dependencies are repacked from the test environment."""
    folder = parent / name
    folder.mkdir(parents=True)
    build(name, folder)
    for library in libraries_of(name):
        pack_installed(distribution(library), folder)
    return folder


@contextmanager
def offline_index(*folders: Path) -> Iterator[None]:
    """Make the nodes that start in this block take dependencies only from these folders."""
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith(("UV_", "PIP_"))]:
            patch.delenv(name)
        patch.setenv("UV_NO_CONFIG", "1")
        patch.setenv("PIP_NO_INDEX", "1")
        patch.setenv("PIP_FIND_LINKS", " ".join(map(str, folders)))
        yield


def libraries_of(package: str) -> set[str]:
    """Return the names of the package's direct and transitive dependencies."""
    project = tomllib.loads((PACKAGES / package / "pyproject.toml").read_text())["project"]
    seen: set[tuple[str, str]] = set()
    waiting = [(text, "") for text in project.get("dependencies", [])]
    while waiting:
        text, extra = waiting.pop()
        wanted = Requirement(text)
        if wanted.marker is None or wanted.marker.evaluate({"extra": extra}):
            for name, each in {
                (canonicalize_name(wanted.name), each) for each in ("", *wanted.extras)
            } - seen:
                seen.add((name, each))
                waiting += [(text, each) for text in distribution(name).requires or ()]
    return {name for name, _ in seen}


def pack_installed(library: Distribution, folder: Path) -> None:
    tags = [
        line[5:].split("-") for line in library.read_text("WHEEL").splitlines() if line.startswith("Tag: ")
    ]
    tag = "-".join(".".join(sorted(set(parts))) for parts in zip(*tags, strict=True))
    about = next(file.parts[0] for file in library.files if file.parts[0].endswith(".dist-info"))
    record = io.StringIO()
    path = folder / f"{about.removesuffix('.dist-info')}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for file in library.files:
            is_added = file.suffix == ".pyc" or (file.parts[0] == about and file.name in _INSTALLER_FILES)
            if file.parts[0] != ".." and not is_added:
                content = file.read_binary()
                wheel.writestr(zipfile.ZipInfo(str(file)), content, zipfile.ZIP_DEFLATED, 1)
                digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
                csv.writer(record).writerow([file, f"sha256={digest}", len(content)])
        wheel.writestr(zipfile.ZipInfo(f"{about}/RECORD"), f"{record.getvalue()}{about}/RECORD,,\r\n")
