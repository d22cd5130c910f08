"""Imports the modules that `--load` names, without letting the working directory shadow the product's packages."""

from __future__ import annotations

import importlib
import os
import sys
from importlib.machinery import ModuleSpec
from importlib.util import find_spec, module_from_spec, spec_from_file_location
from typing import Final

_PRODUCT_PACKAGES: Final = frozenset({"cli", "gossip", "node", "raft", "thaiyyal"})
_ALIAS_PREFIX: Final = "_user_"


def import_user_module(name: str) -> None:
    """Import a module, preferably from the working directory. Raises ModuleNotFoundError, and what the module raises.

    The working directory comes first on the import path only during this import. Afterwards it comes last, where steps
    still find their modules, and where it shadows nothing in this process or in its children.
    A module whose name is already taken, such as `workflow.py`, is imported under another name.
    """
    directory, package = os.getcwd(), name.partition(".")[0]
    if directory not in sys.path:
        sys.path.append(directory)
    path = os.path.join(directory, *name.split("."))
    needs_alias = _source_of(path) is not None and _is_taken(package, directory)
    if name in _PRODUCT_PACKAGES and not needs_alias:
        raise ModuleNotFoundError(name, name=name)
    if package in _PRODUCT_PACKAGES and not needs_alias:
        importlib.import_module(package)  # first, so that a file such as `cli.py` cannot replace it
    sys.path.insert(0, directory)
    try:
        if needs_alias:
            _import_as(_ALIAS_PREFIX + package, os.path.join(directory, package))
        importlib.import_module(_ALIAS_PREFIX + name if needs_alias else name)
    finally:
        sys.path.remove(directory)


def _source_of(path: str) -> str | None:
    return next(filter(os.path.isfile, (os.path.join(path, "__init__.py"), f"{path}.py")), None)


def _is_taken(package: str, directory: str) -> bool:
    """Return whether this name belongs to a module outside the directory that the process may need."""
    if not (package in sys.modules or package in _PRODUCT_PACKAGES or package in sys.stdlib_module_names):
        return False
    spec = getattr(sys.modules[package], "__spec__", None) if package in sys.modules else find_spec(package)
    locations = (spec.submodule_search_locations or [spec.origin or ""]) if spec is not None else []
    return not any(
        os.path.isabs(location) and os.path.realpath(os.path.dirname(location)) == os.path.realpath(directory)
        for location in locations
    )


def _import_as(alias: str, path: str) -> None:
    if alias in sys.modules:
        return
    source = _source_of(path)
    spec = spec_from_file_location(alias, source) if source is not None else None
    if spec is None:  # The folder has no __init__.py.
        spec = ModuleSpec(alias, None, is_package=True)
        spec.submodule_search_locations = [path]
    module = sys.modules[alias] = module_from_spec(spec)
    try:
        if spec.loader is not None:
            spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[alias]
        raise
