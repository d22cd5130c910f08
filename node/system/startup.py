"""Reduces the CPU time that a process spends on its imports."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import LazyImportType
from typing import Final

_PACKAGES: Final = ("node", "thaiyyal")


@contextmanager
def permanent_objects() -> Iterator[None]:
    """Pause the garbage collector, and then exempt all existing objects from later collections.

    Modules live as long as the process, so scanning them during the imports and again at exit is wasted work. Do not
    run user code in this block, because its objects might never be finalized.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def finish_lazy_imports() -> None:
    """Run the lazy imports of the node's loaded modules now.

    They exist for short commands. A node must not import while it serves, and a confined process may be unable to.
    """
    finished: set[str] = set()
    while names := {name for name in list(sys.modules) if name.partition(".")[0] in _PACKAGES} - finished:
        finished |= names
        for module in map(sys.modules.__getitem__, sorted(names)):
            for name in [name for name, value in vars(module).items() if type(value) is LazyImportType]:
                getattr(module, name)
