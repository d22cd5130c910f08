"""Tests for the metric definitions, and for converting statistics to Prometheus metric families."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from prometheus_client.exposition import generate_latest
from prometheus_client.parser import text_string_to_metric_families

from node.coordinator.leader.leader_metrics import queue_ages
from node.coordinator.leader.scheduling.queue_position import WaitingReason
from node.coordinator.leader.task_metrics import PAIRS_MAX, TaskMetrics
from node.coordinator.state.executions.execution import Attempt
from node.coordinator.state.executions.program import Program
from node.features import metrics
from node.language.messages import ControlPlan, SegmentPlan, StepError, StepPolicy
from node.telemetry.collector import build_registry
from node.telemetry.histograms import Histogram
from node.telemetry.measurements import LoopLag, measure_disk
from node.telemetry.metrics import SERIES_MAX
from tests.waiting import until

EVERY = [metric for group in metrics() for metric in group.metrics]


def scraped(figures: dict[str, Any]) -> dict[tuple[str, ...], float]:
    """Return the scraped samples as a map from (name, label values…) to value."""
    text = generate_latest(build_registry(metrics(), lambda: figures)).decode()
    return {
        (sample.name, *[value for _, value in sorted(sample.labels.items())]): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def program(queue: str, step_type: str) -> Program:
    policy = StepPolicy(queue=queue)
    segment = SegmentPlan(0, (0,), "read", (), (), (), False, policy=policy)
    return Program(ControlPlan(b"", 2, ("a",), (step_type,), (segment,), (), (), (0,), None))


def test_names_are_unique_and_follow_the_conventions() -> None:
    names = [metric.name for metric in EVERY]
    assert len(names) == len(set(names))
    for metric in EVERY:
        assert metric.name.startswith("thaiyyal_")
        assert not metric.name.endswith(("_total", "_info", "_ms"))
        assert len(metric.labels) <= 3
        assert not metric.values or len(metric.labels) == 1


def test_unavailable_metrics_are_omitted() -> None:
    found = scraped({"executions_live": 3, "raft": {"storage_full": True}})
    assert found["thaiyyal_executions_live",] == 3
    assert found["thaiyyal_raft_storage_full",] == 1
    assert ("thaiyyal_raft_term",) not in found


def test_a_value_lies_in_the_first_bucket_that_is_not_below_it() -> None:
    histogram = Histogram((0.1, 1.0))
    for value in (0.05, 0.1, 0.11, 1.0, 1.01):
        histogram.observe(value)
    assert histogram.buckets() == [("0.1", 2), ("1.0", 4), ("+Inf", 5)]
    found = scraped({"loop_lag": histogram})
    assert found["thaiyyal_loop_lag_seconds_count",] == 5
    assert found["thaiyyal_loop_lag_seconds_bucket", "1.0"] == 4


def test_the_smallest_queues_are_aggregated_beyond_the_series_limit() -> None:
    queued = {f"q{number:04}": number for number in range(1, SERIES_MAX + 51)}
    found = {
        names[1]: value
        for names, value in scraped({"tasks_queued_by_queue": queued}).items()
        if names[0] == "thaiyyal_tasks_queued"
    }
    assert len(found) == SERIES_MAX
    assert sum(found.values()) == sum(queued.values())
    assert found["other"] == sum(range(1, 52))


def test_tasks_are_counted_by_queue_and_type_and_aggregated_beyond_the_limit() -> None:
    figures = TaskMetrics()
    for number in range(PAIRS_MAX + 20):
        segment_of = program(f"q{number}", "charge")
        figures.record_dispatch(segment_of, Attempt(0, failures=number % 2), 0.01)
        figures.record_result(segment_of, 0, None, 0.1)
    reported = figures.snapshot()
    assert len(reported["waits"]) == PAIRS_MAX + 1
    assert (
        sum(reported["waits"]["other", "other"].counts)
        == sum(reported["runs"]["other", "other"].counts)
        == 20
    )
    assert reported["retries"] == {"charge": PAIRS_MAX // 2, "other": 10}


def test_attempts_are_counted_by_outcome() -> None:
    figures = TaskMetrics()
    mail = program("default", "mail")
    for code in ("timeout", "cancelled", "step_failed", "anything"):
        figures.record_result(mail, 0, StepError(code, "", "a"), None)
    figures.record_result(mail, 0, None, 1.0)
    figures.record_loss(mail, 0)
    assert figures.snapshot()["attempts"] == {
        ("mail", "timeout"): 1,
        ("mail", "cancelled"): 1,
        ("mail", "failed"): 2,
        ("mail", "completed"): 1,
        ("mail", "lost"): 1,
    }


def test_the_age_of_a_queue_is_that_of_its_oldest_lane() -> None:
    def lane(queue: str, since: float) -> WaitingReason:
        return WaitingReason(
            queue=queue, labels={}, waiting=1, workers_fitting=0, slots_free=0, waiting_since=since
        )

    assert queue_ages([lane("a", 90.0), lane("a", 40.0), lane("b", 101.0)], 100.0) == {"a": 60.0, "b": 0.0}


async def test_event_loop_lag_is_measured() -> None:
    lag = LoopLag()
    await until(lambda: sum(lag.histogram.counts))
    lag.close()
    assert lag.histogram.total >= 0.0


def test_disk_usage_is_reported_by_component(tmp_path: Path) -> None:
    (tmp_path / "raft" / "journal").mkdir(parents=True)
    (tmp_path / "raft" / "journal" / "1.seg").write_bytes(b"x" * 8192)
    (tmp_path / "live.db").write_bytes(b"x" * 4096)
    (tmp_path / "live.db-wal").write_bytes(b"x" * 4096)
    figures = measure_disk(tmp_path, 7)
    assert figures["parts"] == {"log": 8192, "snapshots": 0, "live": 8192, "history": 0, "payloads": 7}
    assert 0 < figures["free"] <= figures["size"]
