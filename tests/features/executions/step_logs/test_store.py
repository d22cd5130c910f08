"""Tests deduplication, size limits and retention in logs.db."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.features.executions.step_logs.lines import REFUSALS_SUFFIX, StepLine, StepLogReadRequest
from node.features.executions.step_logs.store import LINE_BYTES, StepLogSettings, StepLogStore
from tests.transcripts import transcribed

pytestmark = pytest.mark.also_in("old-sqlite")


def line(number: int, text: str = "hello", *, execution: str = "e1", node: str = "a") -> StepLine:
    return StepLine(node, number, float(number), execution, "s", (), 1, "stdout", text)


def texts(store: StepLogStore, execution: str = "e1") -> list[str]:
    return [found.text for found in store.read(StepLogReadRequest(execution)).lines]


def test_a_duplicate_line_is_stored_once(tmp_path: Path) -> None:
    store = StepLogStore(tmp_path / "logs.db", StepLogSettings())
    store.add([line(1, "a"), line(2, "b")], 0.0)
    store.add([line(2, "b"), line(3, "c"), line(3, "other node", node="b")], 0.0)
    assert texts(store) == ["a", "b", "c", "other node"]
    found = store.read(StepLogReadRequest("e1", after=2))
    assert [each.text for each in found.lines] == ["c", "other node"]
    assert store.read(StepLogReadRequest("e1", after=found.row)).lines == []
    store.close()


def test_lines_outlive_a_restart_and_are_counted_again(tmp_path: Path) -> None:
    store = StepLogStore(tmp_path / "logs.db", StepLogSettings())
    store.add([line(1), line(2)], 0.0)
    taken = store.bytes
    store.close()
    store = StepLogStore(tmp_path / "logs.db", StepLogSettings())
    assert store.bytes == taken == 2 * (5 + LINE_BYTES)
    assert texts(store) == ["hello", "hello"]
    store.close()


def test_excess_output_of_an_execution_is_truncated_with_a_notice(tmp_path: Path) -> None:
    store = StepLogStore(tmp_path / "logs.db", StepLogSettings(execution_bytes_max=3 * (5 + LINE_BYTES)))
    store.add([line(number) for number in range(1, 10)], 0.0)
    store.add([line(10), line(1, execution="e2", node="b")], 0.0)
    assert texts(store) == ["hello", "hello", transcribed()]
    assert texts(store, "e2") == ["hello"]
    assert store.bytes == 4 * (5 + LINE_BYTES)
    store.close()


def test_the_least_recently_written_executions_are_evicted_first(tmp_path: Path) -> None:
    store = StepLogStore(tmp_path / "logs.db", StepLogSettings(bytes_max=3 * (5 + LINE_BYTES)))
    for number, execution in enumerate(("old", "busy", "new"), 1):
        store.add([line(number, execution=execution)], float(number))
    store.add([line(4, execution="busy")], 4.0)
    assert [len(texts(store, name)) for name in ("old", "busy", "new")] == [0, 2, 1]
    store.close()


def test_lines_are_forgotten_when_they_are_old(tmp_path: Path) -> None:
    store = StepLogStore(tmp_path / "logs.db", StepLogSettings(keep_s=100.0))
    store.add([line(1, execution="old")], 0.0)
    store.add([line(2, execution="new")], 99.0)
    assert len(texts(store, "old")) == 1
    store.add([line(3, execution="new")], 101.0)
    assert [len(texts(store, name)) for name in ("old", "new")] == [0, 2]
    store.close()


def test_denials_have_a_limit_separate_from_printed_output(tmp_path: Path) -> None:
    size = 5 + LINE_BYTES
    store = StepLogStore(
        tmp_path / "logs.db", StepLogSettings(execution_bytes_max=size, refusal_bytes_max=3 * size)
    )
    store.add(
        [line(number, execution="e1" if number < 5 else "e1" + REFUSALS_SUFFIX) for number in range(20)], 0.0
    )
    assert (len(texts(store)), len(texts(store, "e1" + REFUSALS_SUFFIX))) == (1, 3)
    store.close()


def test_lines_under_legal_hold_stay_until_released_and_use_no_capacity_of_others(tmp_path: Path) -> None:
    store = StepLogStore(tmp_path / "logs.db", StepLogSettings(keep_s=10.0, bytes_max=3 * LINE_BYTES))
    held = {f"h{number}" for number in range(120)}
    ids = [*sorted(held), "h0" + REFUSALS_SUFFIX, "old", "new"]

    def left_after_writes(spared: set[str]) -> set[str]:
        for _ in range(6):
            store.evict_except(store.add_without_evicting([line(999, execution="new")], 100.0), spared)
        return {id for id in ids if texts(store, id)}

    store.add_without_evicting([line(number, execution=id) for number, id in enumerate(ids[:-1])], 1.0)
    assert left_after_writes(held) == set(ids) - {"old"}
    assert left_after_writes({"h7"}) == {"h7", "new"}
    store.add([], 100.0)
    assert (texts(store, "h7"), store.bytes) == ([], 5 + LINE_BYTES)
    store.close()
