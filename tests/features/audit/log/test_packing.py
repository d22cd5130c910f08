"""Tests the subprocess that packs large segments.

It must produce the same files as the node, and a failure must lose no records and leave no files or processes.
"""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from node.coordinator.state.audit.audit_chain import START, extend_chain
from node.errors import Unavailable
from node.features.audit.storage import segment_writer, segmenter
from node.features.audit.storage.files import SegmentFiles
from node.features.audit.storage.index import BLOCK_RECORDS, SegmentDamaged
from node.features.audit.storage.merkle import leaves_of, root_of
from node.features.audit.storage.segments import BEFORE_ALL
from node.supervision.helper_process import HelperProcess
from tests.features.audit.log.voters_rig import HOUR_S, voters
from tests.transcripts import transcribed

pytestmark = pytest.mark.shard("audit")

COUNT = segment_writer.IN_THREAD_RECORDS_MAX + 5
TEXTS = [
    b'{"number":%d,"at":%d,"tenant":"t","who":"w%d","action":"a","target":"k%d"}' % (n, n, n % 7, n % 5000)
    for n in range(1, COUNT + 1)
]


def packers() -> list[int]:
    """Return the PIDs of the packers among this process's children."""
    found = []
    for thread in Path("/proc/self/task").iterdir():
        with contextlib.suppress(OSError):
            found += map(int, (thread / "children").read_text().split())
    return [pid for pid in found if b".segmenter\0" in Path(f"/proc/{pid}/cmdline").read_bytes()]


async def pack(folder: Path, texts=TEXTS, *, meanwhile=None):
    """Pack the records into a segment, and await `meanwhile` after the first block."""

    async def blocks():
        for at in range(0, len(texts), BLOCK_RECORDS):
            yield texts[at : at + BLOCK_RECORDS]
            if meanwhile is not None and not at:
                await meanwhile()

    folder.mkdir(exist_ok=True)
    async with segment_writer.write_segment(
        SegmentFiles(folder), BEFORE_ALL, len(texts), blocks()
    ) as segment:
        return segment


def files_in(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (folder / "audit").iterdir()}


async def test_a_low_priority_process_produces_the_same_files_as_a_thread(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "of the archive")
    seen = {}

    async def look():
        for pid in packers():
            assert (os.getpgid(pid), os.getsid(pid)) == (pid, os.getsid(0))
            environment = Path(f"/proc/{pid}/environ").read_bytes() if os.geteuid() == 0 else b""
            seen[pid] = os.getpriority(os.PRIO_PROCESS, pid), environment

    apart = await pack(tmp_path / "apart", meanwhile=look)
    monkeypatch.setattr(segment_writer, "IN_THREAD_RECORDS_MAX", COUNT)
    assert await pack(tmp_path / "here", meanwhile=look) == apart
    [(pid, (nice, environment))] = seen.items()
    assert nice == min(19, os.nice(0) + 5)
    assert b"of the archive" not in environment
    assert not Path(f"/proc/{pid}").exists()
    assert files_in(tmp_path / "here") == files_in(tmp_path / "apart")
    assert (apart.last, apart.hash, apart.root) == (
        COUNT,
        extend_chain(START, TEXTS),
        root_of(leaves_of(TEXTS)),
    )
    assert gzip.decompress(files_in(tmp_path / "apart")[apart.name + ".jsonl.gz"]).splitlines() == TEXTS


async def test_a_package_of_our_name_in_the_working_directory_is_not_run(tmp_path, monkeypatch):
    (tmp_path / "node").mkdir()
    (tmp_path / "node" / "__init__.py").write_text("raise SystemExit(9)")
    monkeypatch.setattr(sys, "path", [os.path.abspath(path) for path in sys.path])
    monkeypatch.chdir(tmp_path)
    assert (await pack(tmp_path)).last == COUNT


@pytest.mark.parametrize("text", [b"\xff{", TEXTS[0]], ids=["unreadable", "misnumbered"])
async def test_an_invalid_record_found_by_the_process_raises_a_damage_error(tmp_path, text):
    with pytest.raises(SegmentDamaged, check=transcribed(BLOCK_RECORDS + 1)):
        await pack(tmp_path, [*TEXTS[:5000], text, *TEXTS[5001:]])
    assert (files_in(tmp_path), packers()) == ({}, [])


@pytest.mark.parametrize(
    ("sent", "said"), [(signal.SIGKILL, transcribed("-9")), (signal.SIGSTOP, transcribed())]
)
async def test_a_process_that_dies_or_hangs_is_cleaned_up(tmp_path, monkeypatch, sent, said):
    pids = []

    async def hit():
        pids.extend(packers())
        os.kill(pids[0], sent)
        if sent == signal.SIGSTOP:
            monkeypatch.setattr(segment_writer, "RESPONSE_S_MAX", 0.2)

    with pytest.raises(Unavailable, check=said):
        await pack(tmp_path, meanwhile=hit)
    assert files_in(tmp_path) == {}
    assert not Path(f"/proc/{pids[0]}").exists()


async def test_a_node_that_stops_in_the_middle_of_a_block_leaves_nothing(tmp_path):
    pids = []

    async def stop():
        pids.extend(packers())
        os.kill(pids[0], signal.SIGSTOP)
        asyncio.get_running_loop().call_later(0.1, task.cancel)

    task = asyncio.create_task(pack(tmp_path, meanwhile=stop))
    with pytest.raises(asyncio.CancelledError):
        await task
    assert files_in(tmp_path) == {}
    assert not Path(f"/proc/{pids[0]}").exists()


def test_the_process_exits_when_its_node_does() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.sendall(b"\0\1\0\0half")
        ours.shutdown(socket.SHUT_WR)
        command = [sys.executable, "-m", segmenter.__name__, "0"]
        done = subprocess.run(command, stdin=theirs, capture_output=True, timeout=30, check=False)
    assert (done.returncode, done.stderr) == (0, b"")


@pytest.mark.parametrize("program", [None, "exit 3", "exec sleep 60"], ids=["gone", "fails", "hangs"])
async def test_if_no_process_can_start_the_node_packs_the_segment_and_logs_it(
    tmp_path, monkeypatch, caplog, program
):
    apart, python = await pack(tmp_path / "apart"), tmp_path / "python"
    if program is not None:
        python.write_text(f"#!/bin/sh\n{program}\n")
        python.chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(python))
    monkeypatch.setattr(segment_writer, "START_S_MAX", 0.5)
    assert not caplog.records
    assert await pack(tmp_path / "here") == apart
    assert [record.event for record in caplog.records] == ["audit.packed_here"]


async def test_python_startup_output_is_not_mistaken_for_a_response(tmp_path, monkeypatch, caplog):
    (tmp_path / "sitecustomize.py").write_text("print('welcome', flush=True)")
    monkeypatch.syspath_prepend(tmp_path)
    assert (await pack(tmp_path)).last == COUNT
    assert not caplog.records


async def test_a_follower_whose_process_has_died_packs_again_from_its_own_rows(
    tmp_path, identity, monkeypatch
):
    async with voters(tmp_path, identity, "ab") as rig:
        await rig.write(COUNT)
        await rig.work(HOUR_S, but=["disk"])
        with monkeypatch.context() as patched:
            patched.setattr(HelperProcess, "write", lambda process, _: os.kill(process.pid, signal.SIGKILL))
            await rig.all["b"]._run_job("disk", rig.all["b"].jobs["disk"])
        assert "status -9" in rig.all["b"].jobs["disk"].problem
        await rig.work()
        assert (rig.on_disk("a"), rig.on_disk("b"), rig.pieces) == ([1], [1], 0)
        assert not rig.all["b"].disk.unpackable
        assert await rig.numbers() == list(range(1, COUNT + 1))
