"""Provides msgspec, which `thaiyyal` needs, to a process that cannot import the node's other libraries."""

from __future__ import annotations

import importlib.util
import re
import sys
from importlib import metadata
from typing import Final

_MSGSPEC_VERSION_MIN: Final = (0, 19)  # as in pyproject.toml


def provide_msgspec(node_init: str, folder: str, importer: str) -> None:
    """Import the node's msgspec and then the module `importer`, unless the package in `folder` has a recent msgspec.

    A recent one is shared with `thaiyyal`, which then recognizes the package's `Struct` classes. If it is older, the
    package imports its own, and `importer` keeps the node's. `node_init` is the node's `msgspec/__init__.py`. No code
    of the package runs here.
    """
    own = next(iter(metadata.distributions(name="msgspec", path=[folder] if folder else [])), None)
    if own is not None and tuple(map(int, re.findall(r"\d+", own.version)[:2])) >= _MSGSPEC_VERSION_MIN:
        return
    spec = importlib.util.spec_from_file_location("msgspec", node_init)
    assert spec is not None
    assert spec.loader is not None
    sys.modules["msgspec"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules["msgspec"])
    importlib.import_module(importer)
    if own is not None:
        for name in [name for name in sys.modules if name.partition(".")[0] == "msgspec"]:
            del sys.modules[name]
