"""Tests that a node names the error with which the regions service has failed."""

from unittest.mock import AsyncMock

import pytest

from node.features.regions.drills.controller import DrillController
from node.process.failures import PeerFailed
from tests.features.test_background_services import peer


async def test_a_fault_in_the_drill_controller_stops_the_node_with_its_reason(tmp_path, monkeypatch):
    monkeypatch.setattr(DrillController, "run", AsyncMock(side_effect=ZeroDivisionError))
    node = peer(tmp_path)
    try:
        with pytest.raises(PeerFailed, match="ZeroDivisionError"):  # noqa: PT012 - either call may see it
            await node.start()
            await node.wait_failed()
    finally:
        await node.stop()
