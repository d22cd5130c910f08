"""Tests the reference counting and cleanup of large result files in the outbox."""

from __future__ import annotations

import os
from pathlib import Path

from node.cluster.payloads.outbox import ResultOutbox


def leave(outbox: ResultOutbox, name: bytes, *, is_old: bool) -> Path:
    """Write a recent or old file to the outbox, as a runner would."""
    path = outbox.path(name)
    path.write_bytes(b"a value")
    if is_old:
        os.utime(path, (1.0, 1.0))
    return path


def test_a_sweep_removes_old_unreferenced_files(tmp_path: Path) -> None:
    outbox = ResultOutbox(tmp_path)
    held, young, lost = (leave(outbox, name, is_old=name != b"b") for name in (b"a", b"b", b"c"))
    with outbox.holding([b"a"]):
        outbox.sweep(60.0)
        assert (held.exists(), young.exists(), lost.exists()) == (True, True, False)
    assert not held.exists()


def test_a_file_that_two_results_hold_stays_until_the_second_is_stored(tmp_path: Path) -> None:
    outbox = ResultOutbox(tmp_path)
    path = leave(outbox, b"a", is_old=True)
    with outbox.holding([b"a"]):
        with outbox.holding([b"a"]):
            pass
        outbox.sweep(60.0)
        assert path.exists()
    assert not path.exists()


def test_a_folder_or_broken_symlink_does_not_stop_a_sweep(tmp_path: Path) -> None:
    outbox = ResultOutbox(tmp_path)
    (tmp_path / "a folder").mkdir()
    os.utime(tmp_path / "a folder", (1.0, 1.0))
    (tmp_path / "a link to nothing").symlink_to("nothing")
    path = leave(outbox, b"a", is_old=True)
    outbox.sweep(60.0)
    assert not path.exists()
