"""The catalog of the integrations that are bundled with this program, read from their sources in packages/.

No integration is imported here, so none of their dependencies is needed. The steps, connection types and triggers come
from each package's description.json, which `packages/build.py --describe` generates.
"""

from __future__ import annotations

import difflib
import json
import re
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from node.language.packages.descriptions import PackageDescription

ROOT: Final = Path(__file__).parents[4]
# The sources are below cli/ in a wheel (see pyproject.toml), and at the top level in a checkout.
_SOURCE_FOLDERS: Final = (ROOT / "cli" / "templates" / "own_packages", ROOT / "packages")


@dataclass(frozen=True)
class BundledIntegration:
    """One bundled integration. `settings` is the content of the pyproject.toml in `folder`."""

    folder: Path
    settings: Mapping[str, Any]

    @property
    def name(self) -> str:
        """The short name, such as `postgres`."""
        return self.folder.name

    @property
    def package(self) -> str:
        """The name of the wheel, such as `thaiyyal-postgres`."""
        return str(self.settings["project"]["name"])

    @property
    def version(self) -> str:
        return str(self.settings["project"]["version"])

    @property
    def pin(self) -> str:
        return f"{self.package}=={self.version}"

    @property
    def summary(self) -> str:
        return str(self.settings["project"]["description"])

    @property
    def add_command(self) -> str:
        """The command that installs this integration on a cluster."""
        return f"thaiyyal-node integrations add {self.name}"

    @cached_property
    def contents(self) -> Mapping[str, Any]:
        """The `steps`, `connections` and `triggers` of the package, each as an object by name."""
        return dict(json.loads((self.folder / "description.json").read_bytes()))

    @cached_property
    def description(self) -> PackageDescription:
        """The description that a cluster would store for this package."""
        import msgspec

        from node.language.packages.descriptions import PackageDescription

        metadata = {"name": self.package, "version": self.version, "summary": self.summary}
        return msgspec.convert({**self.contents, **metadata}, PackageDescription)


@cache
def integrations() -> Mapping[str, BundledIntegration]:
    """Return all bundled integrations by their short names, in alphabetical order."""
    files = (file for folder in _SOURCE_FOLDERS for file in sorted(folder.glob("*/pyproject.toml")))
    return {
        file.parent.name: BundledIntegration(file.parent, tomllib.loads(file.read_text("utf-8")))
        for file in files
    }


def for_package(package: str) -> BundledIntegration | None:
    """Return the integration with this package name or pin, such as `thaiyyal-postgres==2.0.0`."""
    return next((each for each in integrations().values() if package in (each.package, each.pin)), None)


def for_step_type(step_type: str) -> BundledIntegration | None:
    """Return the integration that provides a step type."""
    return next((each for each in integrations().values() if step_type in each.contents["steps"]), None)


def for_connection_type(name: str) -> BundledIntegration | None:
    """Return the integration that provides a connection type."""
    return next((each for each in integrations().values() if name in each.contents["connections"]), None)


def for_trigger(trigger: str) -> BundledIntegration | None:
    """Return the integration that provides a trigger."""
    return next((each for each in integrations().values() if trigger in each.contents["triggers"]), None)


def closest(name: str) -> BundledIntegration | None:
    """Return the integration whose summary mentions `name`, as for `mariadb`, or else one with a similar name."""
    name, known = name.lower().removeprefix("thaiyyal-"), integrations()
    mentioning = [each for each in known.values() if name in re.findall(r"\w+", each.summary.lower())]
    if len(mentioning) == 1:
        return mentioning[0]
    return next((known[each] for each in difflib.get_close_matches(name, known, n=1)), None)
