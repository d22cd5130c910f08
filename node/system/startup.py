"""Reduces the CPU time that a process spends on its imports."""

from __future__ import annotations

import gc
import os
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module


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


def import_aiohttp_without_ca_bundle() -> None:
    """Import aiohttp without parsing the system's CA bundle, which it would do twice.

    Afterwards aiohttp's default TLS context may reject valid certificates. Call this only in a process that makes all
    its requests with `thaiyyal.client`, which brings its own context, and before any thread starts.
    """
    configured = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    try:
        import_module("aiohttp")
    finally:
        if configured is None:
            del os.environ["SSL_CERT_FILE"]
        else:
            os.environ["SSL_CERT_FILE"] = configured
