"""Scenarios that check each template's effect on its servers. Start with `data.py`.

Any function in this package that is decorated with `@for_template("NAME")` is collected, and receives a
`DeployedTemplate`. The scenarios of one template run in order, and share its connections and databases.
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
