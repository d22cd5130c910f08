"""The self-test of `doctor --chaos`, with two of its faults."""

from __future__ import annotations

from pathlib import Path

import pytest

from cli.server.chaos.faults import run_faults

pytestmark = pytest.mark.timeout(240)


async def test_the_chaos_self_test_reports_that_nothing_was_lost(tmp_path: Path) -> None:
    directory = tmp_path / "chaos"
    directory.mkdir()
    report = await run_faults(directory, ["a worker is killed", "the leader is cut off"])
    assert report["well"], report
    assert [outage["fault"] for outage in report["outages"]] == [
        "a worker is killed",
        "the leader is cut off",
    ]
    assert report["executions"]["accepted"] > 20
    assert report["executions"]["completed"] > 20
    assert report["operations"]["answered"] > 20
    assert not directory.exists()
