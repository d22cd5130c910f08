"""Keeps the stored `tables` package of release 0.22.0 running.

Its wheel has a copy of that release's workflow language, the package `workflow`, which imports modules of `thaiyyal`
that have moved. No other stored package needs a name that is gone.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module
from types import ModuleType
from typing import Final

_MODULES: Final = {
    "thaiyyal.names": (
        "thaiyyal.api.workflows.names",
        {"LABEL_PATTERN": "LABEL_PATTERN", "Pin": "VersionPin", "split_name": "split_name"},
    ),
    "thaiyyal.meters": (
        "thaiyyal.contract.meters",
        {"NAME": "NAME", "amount_max": "amount_max", "meters_max": "meters_max"},
    ),
    "thaiyyal.contract.hints": ("thaiyyal.contract.type_hints", {"has_flag": "has_flag"}),
    "thaiyyal.contract.describing": ("thaiyyal.contract.introspection", {"describe_step": "describe_step"}),
}
"""The current module of each released one, and the current name of each name that the wheel imports from it."""


def provide_released_modules(folder: str) -> None:
    """Make the released modules importable if the site directory `folder` has the copy of the language."""
    if not os.path.isdir(os.path.join(folder, "workflow", "level2")):
        return
    for released, (current, names) in _MODULES.items():
        module = sys.modules[released] = ModuleType(released)
        vars(module).update({old: getattr(import_module(current), new) for old, new in names.items()})
