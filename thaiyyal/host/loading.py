"""Imports a package into a runner."""

from __future__ import annotations

import os
import traceback
from importlib import metadata
from typing import Final

from thaiyyal.host.missing_files import remember_deployed_files
from thaiyyal.host.release_0_22 import provide_released_modules
from thaiyyal.step_types import StepFailed

ENTRY_POINTS: Final = "thaiyyal.steps"
HOST_OPTIONS_GROUP: Final = "thaiyyal.host"
"""The entry point group whose names declare what a package needs from its process. It is never loaded."""


def reserves_addresses(name: str, folder: str) -> bool:
    """Return whether the package reserves much more address space than it uses."""
    found = metadata.distributions(name=name, path=[folder])
    return any(
        each.entry_points.select(group=HOST_OPTIONS_GROUP, name="reserves_addresses") for each in found
    )


def path_for_other_user(folder: str) -> str:
    """Return a path to the folder that still works after a switch to a user who cannot enter its parents."""
    return f"/proc/self/fd/{os.open(folder, os.O_PATH | os.O_DIRECTORY)}"


def load_package(name: str, folder: str) -> dict[str, str]:
    """Import the package in the site directory `folder`, and return its metadata. Raises `StepFailed`."""
    found = next(iter(metadata.distributions(name=name, path=[folder])), None)
    if found is None:
        raise StepFailed(f"the files of {name} are missing")
    entries = found.entry_points.select(group=ENTRY_POINTS)
    if not entries:
        raise StepFailed(
            f'it is not a step package: its pyproject.toml needs [project.entry-points."{ENTRY_POINTS}"]'
        )
    if name.startswith(("project-", "code-")):
        remember_deployed_files(folder, map(str, found.files or ()))
    provide_released_modules(folder)
    for entry in entries:
        try:
            entry.load()
        except (Exception, SystemExit) as error:
            frames = [
                each for each in traceback.extract_tb(error.__traceback__) if each.filename.startswith(folder)
            ]
            location = f" ({frames[-1].filename[len(folder) + 1 :]}:{frames[-1].lineno})" if frames else ""
            advice = (
                "; add its library to the package's dependencies"
                if frames and isinstance(error, ModuleNotFoundError)
                else ""
            )
            raise StepFailed(
                f"module {entry.module} failed to load: {type(error).__name__}: {error}{location}{advice}"
            ) from None
    return {"summary": str(found.metadata.json.get("summary", ""))}
