"""Puts the commit and the console's packages into wheel and sdist, for `thaiyyal-node version` and `sbom`. A wheel that
is made from an sdist keeps its."""

from __future__ import annotations

import json
import runpy
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class BuildFile(BuildHookInterface):  # type: ignore[misc]  # hatchling is there at a build only
    """hatchling calls it before and after it collects the files."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """An editable install is a checkout, and asks git when it runs."""
        if version == "editable":
            return
        self._directory = tempfile.TemporaryDirectory()
        build = runpy.run_path(str(Path(self.root, "node", "build.py")))
        made = {f"node/{build['BUILD_FILE']}": build["ask_git"](Path(self.root))}
        if Path(self.root, "web").exists():
            console = runpy.run_path(
                str(Path(self.root, "node", "features", "cluster", "status", "console_packages.py"))
            )
            made[f"node/features/cluster/status/{console['PACKAGES_FILE']}"] = console["console_packages"]()
        for place, content in made.items():
            if content:
                file = Path(self._directory.name, Path(place).name)
                file.write_text(json.dumps(content) + "\n")
                build_data["force_include"][str(file)] = place

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """The files are in the archive."""
        if hasattr(self, "_directory"):
            self._directory.cleanup()
