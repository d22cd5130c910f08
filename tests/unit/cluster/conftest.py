"""Fixtures for a cluster whose nodes run in one process. See tests/support/rigs/cluster_rig.py."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.rigs.cluster_rig import Rig


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    made = Rig(tmp_path)
    yield made
    await made.close()


@pytest.fixture
async def three(rig: Rig) -> Rig:
    """Three voters; n1 leads."""
    await rig.found("n1")
    await rig.join("n2")
    await rig.join("n3")
    await rig.until_voters("n1", "n2", "n3")
    return rig
