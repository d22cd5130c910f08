"""The files that `--load` has imported, with their hashes of that moment: for a node's bill of materials."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Sequence
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from thaiyyal.step_types import registered


class StepModule(NamedTuple):
    """`sha256`: of its file when it was loaded. `read`: its loader's, which may look into an archive."""

    name: str
    path: str
    sha256: str
    read: Callable[[str], bytes]

    def sha256_now(self) -> str:
        """Of what a runner that starts now would import; "": the file is gone."""
        try:
            return sha256(self.read(self.path)).hexdigest()
        except OSError:
            return ""


def step_modules(named: Sequence[str], before: Collection[str]) -> tuple[StepModule, ...]:
    """Right after they were imported. `before`: the modules that were there already.

    All of the packages that are named or have step types, and whatever else they brought that is not installed: Python
    itself and libraries are known by their versions.
    """
    if not named:
        return ()
    with_steps = (each.function.__module__ for each in registered().values())
    own = {name.partition(".")[0] for name in (*named, *with_steps)}
    known = {*sys.stdlib_module_names, *(name.partition(".")[0] for name in before)}
    found = []
    for name in sorted(sys.modules.keys() - set(before)):
        spec, package = getattr(sys.modules[name], "__spec__", None), name.partition(".")[0]
        read = getattr(spec.loader, "get_data", None) if spec is not None else None
        if spec is None or read is None or not spec.origin:
            continue
        is_installed = package in known or not {"site-packages", "dist-packages"}.isdisjoint(
            Path(spec.origin).parts
        )
        if package in own or not is_installed:
            module = StepModule(name, spec.origin, "", read)
            if digest := module.sha256_now():
                found.append(module._replace(sha256=digest))
    return tuple(found)
