"""A build hook that generates the client's modules, and records the commit and the console's packages.

`thaiyyal-node self version` and `sbom` read the records. A wheel that is built from an sdist reuses the files of the
sdist. The hook also adds the manual and the example workflows to the wheel, because `force-include` in pyproject.toml
cannot omit images, or the keys that `thaiyyal-node dev` leaves in an example project.
"""

from __future__ import annotations

import json
import runpy
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class BuildFile(BuildHookInterface):  # type: ignore[misc]  # hatchling is a build dependency.
    """Adds the generated files to an archive. Hatchling calls it before and after it collects the files."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Generate the files. An editable install needs only the client, because it queries git at run time."""
        if sys.version_info < (3, 15):  # noqa: UP036 - pip checks `requires-python` only after the build
            sys.exit(f"Thaiyyal Node needs Python 3.15 or newer, but this is {sys.version.split()[0]}.")
        if Path(self.root, "tools", "client").exists():  # An sdist has the generated modules instead.
            subprocess.run([sys.executable, "-m", "tools.client"], cwd=self.root, check=True)
        if version == "editable":
            return
        build_data["artifacts"] += ["/thaiyyal/_blocking/*.py", "/thaiyyal/_generated/*.py"]
        self._directory = tempfile.TemporaryDirectory()
        build = runpy.run_path(str(Path(self.root, "node", "system", "build.py")))
        made = {f"node/system/{build['BUILD_FILE']}": build["ask_git"](Path(self.root))}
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
        if self.target_name == "wheel":
            for page in sorted(Path(self.root).glob("docs/**/*.md")):
                build_data["force_include"][str(page)] = (
                    f"node/features/console/{page.relative_to(self.root).as_posix()}"
                )
            for pattern in ("examples/*.*", "examples/inputs/*", "examples/expected/*", "examples/graphql/*"):
                for file in sorted(Path(self.root).glob(pattern)):
                    if file.is_file() and not file.name.startswith("."):
                        build_data["force_include"][str(file)] = (
                            f"cli/{file.relative_to(self.root).as_posix()}"
                        )

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Delete the temporary files, which are now in the archive."""
        if hasattr(self, "_directory"):
            self._directory.cleanup()
