"""The reasons that a reader gets for missing step logs."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from node.api.shared.queries import GetHistory
from node.coordinator.engine import ExecutionEvent
from node.features.executions.step_logs import api
from node.features.executions.step_logs.gaps import has_lost_attempt, reasons_for
from node.features.executions.step_logs.lines import GatheredStepLogs, StepLogCoverage, StepLogReadRequest
from node.features.executions.step_logs.store import StepLogSettings, StepLogStore
from tests.features.executions.step_logs.test_store import line

RESTORED = StepLogCoverage(since=50.0, restored_without_logs=True)


@pytest.mark.parametrize(
    ("stores", "started_at", "expected"),
    [
        ([RESTORED, StepLogCoverage(since=90.0)], 40.0, ["not_in_backup"]),
        ([RESTORED, StepLogCoverage(since=90.0)], 60.0, []),
        ([StepLogCoverage(since=80.0), StepLogCoverage(since=90.0)], 60.0, ["voters_replaced"]),
        ([StepLogCoverage(deleted_until=70.0), StepLogCoverage(since=90.0)], 60.0, ["retention"]),
        ([StepLogCoverage(deleted_until=70.0), StepLogCoverage()], 60.0, []),
    ],
)
def test_logs_are_complete_if_one_store_covers_the_execution(stores, started_at, expected) -> None:
    assert reasons_for(GatheredStepLogs([], stores), started_at) == expected


def test_a_store_reports_what_retention_and_classification_deleted(tmp_path: Path) -> None:
    with closing(StepLogStore(tmp_path / "logs.db", StepLogSettings(keep_s=100.0))) as store:

        def reasons(execution: str, started_at: float) -> list[str]:
            found = store.read(StepLogReadRequest(execution))
            return list(
                reasons_for(
                    GatheredStepLogs(found.lines, [found.coverage], found.is_reclassified), started_at
                )
            )

        store.start_coverage(0.0)
        store.add([line(4, execution="long"), line(5, execution="old")], 5.0)
        store.add([line(90, execution="long"), line(91, execution="classified")], 90.0)
        store.add([], 150.0)
        store.drop_unencrypted({"classified": 150.0})
        assert reasons("old", 3.0) == ["retention"]
        assert reasons("long", 3.0) == reasons("silent", 6.0) == []
        assert reasons("classified", 80.0) == ["reclassified"]


def test_only_a_lost_attempt_of_the_requested_step_counts() -> None:
    events = [
        ExecutionEvent(seq=1, time=0.0, type="attempt_failed", step="a", detail={"code": "worker_lost"}),
        ExecutionEvent(seq=2, time=0.0, type="step_failed", step="b", detail={"code": "http_status"}),
    ]
    assert [has_lost_attempt(events, step) for step in (None, "a", "b")] == [True, True, False]


@pytest.mark.parametrize(("count", "lost"), [(1000, 1000), (2500, 1001), (2500, 2500), (2000, 0)])
async def test_the_whole_history_is_searched_for_a_lost_attempt(count: int, lost: int) -> None:
    events = [
        ExecutionEvent(seq=seq, time=0.0, type="attempt_failed", step="a", detail={"code": code})
        for seq in range(1, count + 1)
        for code in ["worker_lost" if seq == lost else "http_status"]
    ]

    async def call_leader(query: GetHistory) -> list[ExecutionEvent]:
        return events[query.after : query.after + query.limit]

    call: Any = SimpleNamespace(call_leader=call_leader)
    assert await api._has_lost_attempt(call, "e", None) == bool(lost)
