"""Tests the on-disk object store of one node."""

from __future__ import annotations

import errno
import hashlib
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from node.cluster.payloads.store import ObjectDamaged, ObjectStore
from node.errors import StorageFull
from node.values.references import object_path
from tests.transcripts import transcribed

DATA = b"some bytes" * 1000
DIGEST = hashlib.sha256(DATA).digest()


def opened(path: Path, **options: int) -> ObjectStore:
    return ObjectStore(path, **{"reserve_bytes": 0, **options})  # type: ignore[arg-type]


def test_objects_survive_a_restart(tmp_path: Path) -> None:
    store = opened(tmp_path)
    assert store.put(DATA) == DIGEST
    again = opened(tmp_path)
    assert again.has(DIGEST)
    assert again.get(DIGEST) == DATA
    assert (len(again), again.bytes_stored, again.objects()) == (1, len(DATA), [DIGEST])


def test_putting_twice_keeps_one(tmp_path: Path) -> None:
    store = opened(tmp_path)
    store.put(DATA)
    store.put(DATA)
    assert (len(store), store.bytes_stored) == (1, len(DATA))


def test_delete_removes_an_object_and_is_idempotent(tmp_path: Path) -> None:
    store = opened(tmp_path)
    store.put(DATA)
    store.delete(DIGEST)
    store.delete(DIGEST)
    assert store.get(DIGEST) is None
    assert (len(store), store.bytes_stored) == (0, 0)
    assert not opened(tmp_path).has(DIGEST)


@pytest.mark.parametrize("damage", ["torn", "changed", "empty"])
def test_a_damaged_object_is_noticed_removed_and_can_be_put_again(tmp_path: Path, damage: str) -> None:
    store = opened(tmp_path)
    store.put(DATA)
    path = object_path(tmp_path / "objects", DIGEST)
    path.write_bytes({"torn": DATA[:-1], "changed": b"X" + DATA[1:], "empty": b""}[damage])
    with pytest.raises(ObjectDamaged):
        store.get(DIGEST)
    assert store.get(DIGEST) is None
    store.put(DATA)
    assert store.get(DIGEST) == DATA


def test_an_object_that_somebody_removed_is_put_again(tmp_path: Path) -> None:
    store = opened(tmp_path)
    store.put(DATA)
    object_path(tmp_path / "objects", DIGEST).unlink()
    store.put(DATA)
    assert store.get(DIGEST) == DATA


def test_half_written_objects_are_removed_at_the_start(tmp_path: Path) -> None:
    opened(tmp_path)
    (tmp_path / "partial" / "left").write_bytes(DATA)
    assert len(opened(tmp_path)) == 0
    assert list((tmp_path / "partial").iterdir()) == []


def test_the_size_limit_and_the_disk_reserve_are_enforced(tmp_path: Path) -> None:
    with pytest.raises(StorageFull, check=transcribed("100")):
        opened(tmp_path, bytes_max=100).put(DATA)
    with pytest.raises(StorageFull, match=str(1 << 60)):
        opened(tmp_path, reserve_bytes=1 << 60).put(DATA)


def test_a_full_disk_refuses_and_leaves_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = opened(tmp_path)

    def full(descriptor: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fdatasync", full)
    with pytest.raises(StorageFull):
        store.put(DATA)
    assert not store.has(DIGEST)
    assert list((tmp_path / "partial").iterdir()) == []


def test_put_syncs_the_file_renames_it_and_syncs_the_directories(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[str] = []

    def watch(name: str) -> None:
        real = getattr(os, name)

        def watched(*args: object) -> object:
            calls.append(name)
            return real(*args)

        monkeypatch.setattr(os, name, watched)

    for name in ("fdatasync", "replace", "fsync"):
        watch(name)
    opened(tmp_path).put(DATA)
    assert calls == ["fdatasync", "replace", "fsync", "fsync"]


def test_threads_that_put_the_same_objects_keep_each_once(tmp_path: Path) -> None:
    store = opened(tmp_path)
    pieces = [bytes([number]) * 1000 for number in range(20)]

    def put_all() -> None:
        for piece in pieces:
            store.put(piece)

    threads = [threading.Thread(target=put_all) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert (len(store), store.bytes_stored) == (20, 20_000)
    assert all(store.get(hashlib.sha256(piece).digest()) == piece for piece in pieces)


def test_access_times_are_tracked_for_cache_eviction(tmp_path: Path) -> None:
    store = opened(tmp_path)
    first, second = store.put(b"first"), store.put(b"second")
    for digest in (first, second):
        os.utime(object_path(tmp_path / "objects", digest), (1.0, 1.0))
    assert store.older_than(60.0) == {first, second}
    store.get(first, touch=True)
    assert [entry.hash for entry in store.oldest()] == [second, first]
    assert store.older_than(60.0) == {second}


WRITER = """
import sys
from pathlib import Path
from node.cluster.payloads.store import ObjectStore
store = ObjectStore(Path(sys.argv[1]), reserve_bytes=0)
for number in range(1 << 30):
    print(store.put(number.to_bytes(8, "big") * 40_000).hex(), flush=True)
"""


def test_acknowledged_objects_survive_kill_9_and_none_is_partial(tmp_path: Path) -> None:
    """The writer is killed at three points. Power loss is covered by the test of the sync order above."""
    for round_number in range(3):
        directory = tmp_path / str(round_number)
        process = subprocess.Popen(
            [sys.executable, "-c", WRITER, str(directory)], stdout=subprocess.PIPE, text=True
        )
        assert process.stdout is not None
        acknowledged = [process.stdout.readline().strip() for _ in range(10 + 17 * round_number)]
        process.send_signal(signal.SIGKILL)
        acknowledged += process.stdout.read().split("\n")[:-1]
        process.stdout.close()
        process.wait()
        store = opened(directory)
        for line in acknowledged:
            assert store.get(bytes.fromhex(line)) is not None
        for digest in store.objects():
            store.get(digest)  # raises for a torn one
