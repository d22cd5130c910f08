"""Provides the packages that need no cluster: the bundled integrations, and the Python steps of the current project."""

from __future__ import annotations

import hashlib
import json
import os
import sys
import tempfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from difflib import get_close_matches
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final

from cli.common import exits
from cli.project.layout import Project
from cli.ui.output import note, strip_control_chars
from node.features.integrations.sources import bundled
from node.language.packages.pins import NO_PACKAGES, Packages, custom_step_types_in, declared_pins_in

if TYPE_CHECKING:
    from cli.project.steps_package import ProjectSteps

_PROJECT_VERSION: Final = "0"


class LocalPackages:
    """Describes and installs packages for `validate` and `run --local`. Methods end the command on failure."""

    def __init__(self, project: Project | None) -> None:
        self._project = project

    def descriptions_for(self, workflow: str, loaded: Collection[str]) -> Packages:
        """Return the packages to load a workflow with. `loaded` names the step types from `--load`.

        The project's steps are imported only if the workflow has a step type that nothing else provides.
        """
        try:
            needed = custom_step_types_in(json.loads(workflow)) - set(loaded)
        except (ValueError, RecursionError):  # The loader reports this.
            return NO_PACKAGES
        if not needed:
            return NO_PACKAGES
        # Unrelated integrations are left out. Otherwise, `redis.query` would be suggested for `acme.query`.
        prefixes = {each.partition(".")[0] for each in needed}
        related = {
            each.pin: each.description
            for name, each in bundled.integrations().items()
            if each.package in workflow or get_close_matches(name, prefixes, cutoff=0.8)
        }
        if all(map(bundled.for_step_type, needed)) or self._steps is None:
            return related
        from cli.project.steps_package import describe

        with _reporting_invalid_steps():
            own = describe(self._steps, _PROJECT_VERSION)
        return {own.pin: own, **related}

    @contextmanager
    def installed(self, pins: Collection[str]) -> Iterator[dict[str, Path]]:
        """Yield a folder for each pin, with the package and its dependencies."""
        if not pins:
            yield {}
            return
        with tempfile.TemporaryDirectory(prefix="thaiyyal-local-") as scratch:
            yield {pin: self._install(pin, Path(scratch)) for pin in pins}

    def _install(self, pin: str, scratch: Path) -> Path:
        integration = bundled.for_package(pin)
        try:
            if integration is not None:
                return _cached_environment(integration, scratch)
            import zipfile

            from cli.project.steps_package import build_wheel

            assert self._steps is not None
            with zipfile.ZipFile(build_wheel(self._steps, _PROJECT_VERSION, scratch)) as wheel:
                wheel.extractall(scratch / "project")
            return scratch / "project"
        except (OSError, ValueError) as error:
            text = f"cannot install {pin}: {error}. To use another cache folder, set THAIYYAL_CACHE"
            raise exits.Stop(strip_control_chars(text), exits.NOT_OK) from None

    @cached_property
    def _steps(self) -> ProjectSteps | None:
        if self._project is None:
            return None
        from cli.project.config import read_config
        from cli.project.steps_package import read_steps

        with _reporting_invalid_steps():
            return read_steps(self._project, read_config(self._project).name)


def unavailable_pin_message(workflow: str, path: str) -> str:
    """Explain a problem at `packages.NAME` if the workflow pins a version that is not bundled. Otherwise return ""."""
    for pin in declared_pins_in(workflow.encode()) if path.startswith("packages.") else ():
        name = pin.partition("==")[0]
        if path.lower().replace("_", "-") == f"packages.{name}" and not bundled.for_package(pin):
            other = bundled.for_package(name)
            return f"{pin} is not bundled with this program" + (
                f", which has {other.version}" if other else ""
            )
    return ""


@contextmanager
def _reporting_invalid_steps() -> Iterator[None]:
    from cli.project.steps_package import StepsInvalid

    try:
        yield
    except StepsInvalid as error:
        raise exits.Stop(strip_control_chars("\n".join(error.args)), exits.NOT_OK) from None


def _cached_environment(integration: bundled.BundledIntegration, scratch: Path) -> Path:
    """Return the integration's folder in the cache, which is filled on first use. Raises `OSError` or `ValueError`."""
    from node.features.integrations.packages.machines import own_machine
    from node.features.integrations.sources.bundled_wheels import build_bundled_wheel

    wheel, machine = build_bundled_wheel(integration.pin, scratch), own_machine()
    assert wheel is not None
    digest = hashlib.sha256(
        f"{sys.implementation.cache_tag} {machine.platform}".encode() + wheel.read_bytes()
    )
    folder = _cache_folder() / f"{integration.name}-{integration.version}-{digest.hexdigest()[:16]}"
    if folder.is_dir():
        return folder
    from cli.integrations.package_upload import using_index
    from node.features.integrations.packages.unpack import unpack
    from node.features.integrations.sources.package_wheels import WheelCollector

    note(f"installing the {integration.name} integration into {folder.parent}")
    for each in reversed(
        folder.parents
    ):  # The single-file executable rejects a cache that others can modify.
        each.mkdir(0o755, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".", dir=folder.parent) as work:
        with using_index(Path(work)) as index:
            collector = WheelCollector(str(wheel), index, folders=(), lock=None)
            wheels = collector.wheels([machine], stored_pins={}, partial=False)
        unpack(Path(work, "site"), 0, list(wheels))
        try:
            Path(work, "site").rename(folder)
        except OSError:
            if not folder.is_dir():  # Otherwise, a concurrent run has installed it.
                raise
    return folder


def _cache_folder() -> Path:
    """Return the folder for installed integrations, following the variables of the single-file executable."""
    user_cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    return Path(os.environ.get("THAIYYAL_CACHE") or f"{user_cache}/thaiyyal-node", "integrations").absolute()
