"""Tests how the journal behaves and recovers when its disk is full, failing or slow."""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from raft.errors import StorageFailed, StorageFull
from raft.files import LocalFiles
from raft.journal import FileJournal, JournalSettings
from raft.storage_api import Entry
from tests.property.raft.simulated_disk import SimulatedDisk
from tests.support.system.small_disk import mounted
from tests.transcripts import transcribed

SETTINGS = JournalSettings(segment_bytes=16384, reserve_bytes=4096, cache_bytes_max=1000)


def entry(index: int, size: int = 500) -> Entry:
    return Entry(index, 1, 0, bytes([index % 250 + 1]) * size)


class Clock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


def opened(disk: SimulatedDisk, clock: Clock | None = None) -> FileJournal:
    return FileJournal.open("/j", files=disk, settings=SETTINGS, monotonic=clock or Clock())


def fill(journal: FileJournal) -> int:
    """Append entries until the disk is full, and return the last index."""
    index = journal.last_index
    while journal.has_space(500):
        index += 1
        journal.append([entry(index)])
        journal.sync()
    return index


def test_a_full_disk_refuses_entries_before_anything_is_torn_and_keeps_a_reserve_for_votes() -> None:
    disk = SimulatedDisk(capacity=3 * 16384)
    journal = opened(disk)
    last = fill(journal)
    assert last > 40
    assert journal.stats().space_short
    assert journal.has_space(0, use_reserve=True)
    for term in range(1, 40):
        journal.set_term_vote(term, "n1")
        journal.sync()
    journal.append([entry(last + 1, size=10)])  # a new leader's no-op: appending may use the reserve
    journal.sync()
    assert [held.index for held in journal.entries(1, last + 1, 1 << 30)] == list(range(1, last + 2))
    disk.kill()
    journal = opened(disk)
    assert (journal.term, journal.voted_for, journal.last_index) == (39, "n1", last + 1)
    assert not journal.has_space(500)


def test_when_even_the_reserve_is_used_up_an_append_is_refused_as_a_whole() -> None:
    disk = SimulatedDisk(capacity=2 * 16384)
    journal = opened(disk)
    last = fill(journal)
    with pytest.raises(StorageFull, check=transcribed()):
        journal.append([entry(last + 1 + number) for number in range(40)])
    assert journal.last_index == last
    journal.sync()
    disk.kill()
    assert opened(disk).last_index == last


def test_freed_space_is_detected_with_rate_limited_checks() -> None:
    disk, clock = SimulatedDisk(capacity=3 * 16384), Clock()
    journal = opened(disk, clock)
    fill(journal)
    disk.capacity = 1 << 30
    assert not journal.has_space(500)
    clock.now += 0.49
    assert not journal.has_space(500)
    clock.now += 0.02
    assert journal.has_space(500)
    assert not journal.stats().space_short


def test_compaction_frees_space_on_a_full_disk() -> None:
    disk = SimulatedDisk(capacity=4 * 16384)
    journal = opened(disk)
    last = fill(journal)
    journal.compact(last)
    assert journal.has_space(500)
    assert fill(journal) > last + 20


def test_a_new_journal_on_a_full_disk_is_refused() -> None:
    with pytest.raises(StorageFull, check=transcribed()):
        opened(SimulatedDisk(capacity=1000))


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_an_allocation_that_fails_in_the_middle_leaves_no_file(number: int) -> None:
    disk = SimulatedDisk()
    journal = opened(disk)
    before = disk.names()
    disk.fault = lambda operation, _path: number if operation == "allocate" else None
    fill(journal)
    assert len([name for name in disk.names() if "spare" in name]) <= 1
    assert len(disk.names()) <= len(before)
    disk.fault = lambda _operation, _path: None


@pytest.mark.parametrize("operation", ["write_at", "sync_data"])
@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC])
def test_a_failed_write_or_sync_is_final_even_if_the_next_one_would_work(operation: str, number: int) -> None:
    disk = SimulatedDisk()
    journal = opened(disk)
    journal.append([entry(1)])
    journal.sync()
    journal.append([entry(2)])
    disk.fault = lambda called, _path: number if called == operation else None
    with pytest.raises(StorageFailed, check=transcribed()) as caught:
        journal.sync()
    assert isinstance(caught.value.__cause__, OSError)
    disk.fault = lambda _operation, _path: None
    calls = len(disk.log)
    for act in (
        journal.sync,
        lambda: journal.append([entry(3)]),
        lambda: journal.set_term_vote(5, "n1"),
        lambda: journal.reset(9, 9),
        lambda: journal.compact(1),
        lambda: journal.entries(1, 1, 100),
    ):
        with pytest.raises(StorageFailed):
            act()
    assert not journal.has_space(1, use_reserve=True)
    assert len(disk.log) == calls, "the disk was asked again"
    journal.close()
    assert disk.open_descriptors() == 0


@pytest.mark.parametrize("operation", ["rename", "sync_directory", "unlink"])
def test_a_failure_of_the_directory_is_final_too(operation: str) -> None:
    disk = SimulatedDisk()
    journal = opened(disk)
    for index in range(1, 100):
        journal.append([entry(index)])
    disk.fault = lambda called, _path: errno.EIO if called == operation else None
    with pytest.raises(StorageFailed):
        journal.compact(90)
    disk.fault = lambda _operation, _path: None
    with pytest.raises(StorageFailed):
        journal.sync()


def test_a_read_error_is_final_and_says_so() -> None:
    disk = SimulatedDisk()
    journal = opened(disk)
    for index in range(1, 10):
        journal.append([entry(index)])
    journal.sync()
    disk.fault = lambda called, _path: errno.EIO if called == "read_at" else None
    with pytest.raises(StorageFailed, match=r"EIO|Input/output"):
        journal.entries(1, 1, 100)
    with pytest.raises(StorageFailed):
        journal.append([entry(10)])


def test_a_journal_that_cannot_be_read_at_start_does_not_open_and_leaks_nothing() -> None:
    disk = SimulatedDisk()
    opened(disk).close()
    disk.fault = lambda called, _path: errno.EIO if called == "read_at" else None
    with pytest.raises(StorageFailed, check=transcribed()):
        opened(disk)
    assert disk.open_descriptors() == 0


def test_recovery_syncs_before_it_reads() -> None:
    """Data that a killed process left in the page cache is not durable until it is synced."""
    disk = SimulatedDisk()
    journal = opened(disk)
    journal.append([entry(1)])
    journal.sync()
    disk.kill()
    disk.log.clear()
    opened(disk)
    operations = [operation for operation, path in disk.log if path.endswith(".seg")]
    assert operations.index("sync_data") < operations.index("read_at")


class SlowFiles(LocalFiles):
    """A file system whose syncs block until the test releases them."""

    def __init__(self) -> None:
        self.entered = threading.Semaphore(0)
        self.let_go = threading.Semaphore(0)
        self.slow = False

    def sync_data(self, descriptor: int) -> None:
        if self.slow:
            self.entered.release()
            assert self.let_go.acquire(timeout=10)
        super().sync_data(descriptor)


def test_a_slow_sync_does_not_hold_up_appends_and_covers_only_what_came_before(tmp_path: Path) -> None:
    files = SlowFiles()
    journal = FileJournal.open(tmp_path / "j", files=files, settings=SETTINGS)
    journal.append([entry(1)])
    files.slow = True
    sync = threading.Thread(target=journal.sync)
    sync.start()
    assert files.entered.acquire(timeout=10)
    for index in range(2, 60):  # over more than one segment
        journal.append([entry(index)])
        journal.set_term_vote(index, "")
        assert journal.entries(index, index, 0) == [entry(index)]
    assert journal.has_space(100)
    files.slow = False
    files.let_go.release()
    sync.join(timeout=10)
    assert not sync.is_alive()
    journal.close()  # like a crash: appends made during the sync were never written
    journal = FileJournal.open(tmp_path / "j", settings=SETTINGS)
    assert (journal.last_index, journal.term) == (1, 0)
    journal.close()


def test_a_short_write_is_finished_byte_exact(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real = os.pwritev
    monkeypatch.setattr(os, "pwritev", lambda fd, parts, offset: real(fd, [b"".join(parts)[:7]], offset))
    journal = FileJournal.open(tmp_path / "j", settings=SETTINGS)
    journal.append([entry(index) for index in range(1, 20)])
    journal.sync()
    journal.close()
    journal = FileJournal.open(tmp_path / "j", settings=SETTINGS)
    assert journal.entries(1, 19, 1 << 20) == [entry(index) for index in range(1, 20)]
    journal.close()


@pytest.fixture
def small_file_system() -> Iterator[Path]:
    """A real file system of 256 KiB."""
    with mounted("256k") as disk:
        yield disk


def test_the_journal_recovers_from_a_real_full_disk(small_file_system: Path) -> None:
    settings = JournalSettings(segment_bytes=65536, reserve_bytes=8192, retry_space_after_s=0.0)
    journal = FileJournal.open(small_file_system / "j", settings=settings)
    ballast = small_file_system / "ballast"
    ballast.write_bytes(bytes(60_000))
    last = fill(journal)
    assert last > 100
    journal.set_term_vote(3, "n2")
    journal.sync()
    assert len(journal.entries(1, last, 1 << 30)) == last
    journal.close()
    journal = FileJournal.open(small_file_system / "j", settings=settings)
    assert (journal.last_index, journal.term, journal.voted_for) == (last, 3, "n2")
    assert not journal.has_space(500)
    ballast.unlink()
    assert journal.has_space(500)
    assert fill(journal) > last
    journal.close()
