"""Reduces the CPU time that a process spends on its imports."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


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
