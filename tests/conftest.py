"""What tests of several folders start from."""

from __future__ import annotations

import gc
from collections.abc import AsyncIterator, Generator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from tests.api_server import Served


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """What is collected stays to the end: the collector of cycles need not go through it again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.fixture
async def served(tmp_path: Path) -> AsyncIterator[Served]:
    """An API over the memory engine."""
    from tests.api_server import serve

    async with serve(tmp_path) as server:
        yield server
