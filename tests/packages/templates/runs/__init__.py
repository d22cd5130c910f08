"""What each template does at its servers. A function that is marked `@of("NAME")`, in any file here, is found.

It gets the template as `Used`. Those of one template run in their order, and share its connections and databases.
"""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Callable

import pytest

from tests.packages.templates.rig import DeployedTemplate

Run = Callable[[DeployedTemplate], None]
_RUNS: dict[str, list[Run]] = {}


def for_template(template: str) -> Callable[[Run], Run]:
    def note(run: Run) -> Run:
        _RUNS.setdefault(template, []).append(run)
        return run

    return note


def all_runs() -> dict[str, list[Run]]:
    for module in pkgutil.iter_modules(__path__, f"{__name__}."):
        pytest.register_assert_rewrite(module.name)
        importlib.import_module(module.name)
    return _RUNS
