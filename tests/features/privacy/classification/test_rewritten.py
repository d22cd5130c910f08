"""Tests that history.db retains the newer of two records of an execution, in any order of arrival."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest

from node.coordinator.state.effects import FinishedExecution
from node.coordinator.state.store.copies import StoreCopy
from node.coordinator.state.store.flush import FinishedRow, FlushJob
from node.coordinator.state.store.history import NUMBER_MAX, HistoryReader, HistoryStore
from node.features import schema


@pytest.fixture
def store(tmp_path: Path) -> Iterator[HistoryStore]:
    with closing(HistoryStore(tmp_path / "a.db", keep_s=1e6, keep_count_max=100)) as opened:
        flush(opened, b"plain")
        yield opened


def flush(
    store: HistoryStore, record: bytes, at: float = 0.0, number: int = 1, amended_at: float = 0.0
) -> None:
    ended = FinishedExecution(
        cast(Any, SimpleNamespace(finished_at=2.0, number=number, recording=0)),
        cast(Any, None),
        at,
        0,
        amended_at,
    )
    job = FlushJob(schema().state(), index=1, term=1, ended=[ended], accepted_before=0)
    job.finished = [FinishedRow(number, "x", "failed", "w", 1.0, 1.0, 2.0, {}, None, 1, 1, b"plan", record)]
    store.write(job)


def records(store: HistoryStore) -> list[bytes]:
    with closing(HistoryReader(store.path)) as reader:
        return [record for _, record in reader.records_after(0, rows_max=10, bytes_max=100)]


def test_log_replay_does_not_restore_an_older_record(store: HistoryStore) -> None:
    flush(store, b"sealed twice", 20.0)
    flush(store, b"plain")
    flush(store, b"sealed", 10.0)
    assert records(store) == [b"sealed twice"]
    flush(store, b"retried", number=2)
    flush(store, b"sealed twice", 20.0)
    assert records(store) == [b"retried"]


def test_a_returning_replica_receives_rewrites_of_executions_that_ended_before_it_left(
    store: HistoryStore, tmp_path: Path
) -> None:
    flush(store, b"sealed", 10.0)
    with closing(HistoryReader(store.path)) as reader:
        page = reader.page(below=NUMBER_MAX, since=5.0, plans_known=set(), scan_max=10, bytes_max=1000)
    with closing(HistoryStore(tmp_path / "b.db", keep_s=1e6, keep_count_max=100)) as away:
        flush(away, b"plain")
        away.mark_gap(9, since=5.0)
        assert away.gap is not None
        away.copy_in(page, away.gap, now=11.0)
        assert records(away) == [b"sealed"]


def test_a_running_backup_includes_no_record_whose_keys_it_lacks(store: HistoryStore) -> None:
    def begin(now: float) -> StoreCopy:
        meta = bytes(4) + msgspec.msgpack.encode(("meta", [[1, 1, 1, now, 1]]))
        copy = StoreCopy(1, 1, now, iter([meta]), store, frozenset())
        list(copy.live_frames())
        return copy

    with closing(begin(5.0)) as earlier:
        flush(store, b"sealed", 10.0)
        with closing(begin(15.0)) as later:
            found = [
                [row[-1] for row in dict(each.history_frames())["executions"]] for each in (earlier, later)
            ]
    assert found == [[b"plain"], [b"sealed"]]


def test_a_late_result_reaches_a_returning_replica_and_is_no_reencryption(store, tmp_path):
    flush(store, b"amended", amended_at=10.0)
    flush(store, b"plain")
    with closing(HistoryReader(store.path)) as reader:
        page = reader.page(below=NUMBER_MAX, since=5.0, plans_known=set(), scan_max=10, bytes_max=1000)
        assert reader.rewritten_after(0, 10) == []
    with closing(HistoryStore(tmp_path / "b.db", keep_s=1e6, keep_count_max=100)) as away:
        flush(away, b"plain")
        away.mark_gap(9, since=5.0)
        away.copy_in(page, away.gap, now=11.0)
        assert records(away) == [b"amended"]


def test_the_later_of_an_amendment_and_a_reencryption_wins(store):
    flush(store, b"sealed", 10.0)
    flush(store, b"amended", amended_at=20.0)
    flush(store, b"sealed", 10.0)
    assert records(store) == [b"amended"]
    flush(store, b"encrypted again", 30.0)
    flush(store, b"amended", amended_at=20.0)
    assert records(store) == [b"encrypted again"]
