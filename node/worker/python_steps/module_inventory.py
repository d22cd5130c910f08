"""Lists the files that `--load` imported and their hashes at that time, for the bill of materials."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Sequence
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from thaiyyal.step_types import registered


class StepModule(NamedTuple):
    """A loaded module, with its file's hash at load time. `read` is its loader's, and can read archives."""

    name: str
    path: str
    sha256: str
    read: Callable[[str], bytes]

    def sha256_now(self) -> str:
        """Return the hash of the file that a new runner would import, or "" if the file is gone."""
        try:
            return sha256(self.read(self.path)).hexdigest()
        except OSError:
            return ""


def step_modules(named: Sequence[str], before: Collection[str]) -> tuple[StepModule, ...]:
    """Return the user modules. Call right after importing them. `before` lists the earlier modules.

    The result has the modules of all packages that are named or define step types, and any other imported modules that
    are not installed. Python and installed libraries are identified by their versions instead.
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
