"""Deploys Python files as a project, with the `apply` command that users run."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from benchmarks.harness.node_source import ROOT, program_and_folder

APPLY_S_MAX: Final = 180.0


class ApplyFailed(Exception):
    """`apply` did not deploy the project. The message includes its output."""


def file_of(module: str) -> Path:
    """Return the source file of a module in this checkout."""
    return ROOT / f"{module.replace('.', '/')}.py"


def write_project(folder: Path, name: str, *, steps: Sequence[Path], workflows: Sequence[Path] = ()) -> None:
    """Create a project in an empty folder, with copies of these files in `steps/` and `workflows/`."""
    for subfolder, files in (("steps", steps), ("workflows", workflows)):
        (folder / subfolder).mkdir(parents=True)
        for file in files:
            shutil.copy(file, folder / subfolder)
    (folder / "thaiyyal.toml").write_text(f'name = "{name}"\n')


def apply_project(
    address: str,
    *,
    steps: Sequence[Path],
    workflows: Sequence[Path] = (),
    name: str = "bench",
    environment: Mapping[str, str] | None = None,
    tree: Path | None = None,
) -> None:
    """Apply a project that consists of these files. Raises `ApplyFailed`.

    `environment` can hold an API token or a tenant. `tree` is the checkout whose `apply` runs.
    """
    program, working_folder = program_and_folder(tree)
    with tempfile.TemporaryDirectory(prefix="thaiyyal-project-") as project:
        write_project(Path(project), name, steps=steps, workflows=workflows)
        done = subprocess.run(
            [*program, "apply", project, "--node", address],
            cwd=working_folder or ROOT,
            env={**os.environ, **(environment or {})},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=APPLY_S_MAX,
            check=False,
        )
    if done.returncode:
        raise ApplyFailed(f"`apply` exited with status {done.returncode}:\n{done.stdout[-4000:]}")
