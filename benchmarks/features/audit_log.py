"""Measures a large audit log: write and pack speed, bytes per record, searches, a proof, and both verifiers.

    python -m benchmarks.features.audit_log [--records 100000000] [--logged 5000000] [--directory DIR]

A node with an archive runs in this process. The records imitate execution starts, but nothing is executed. The first
`--logged` records take the normal path through the Raft log and history.db. The rest go straight to the packer, which
saves two thirds of the time.

Searches use the CLI over HTTP. They start at the newest record and look for one of the oldest. The baseline is
`gzip -dc | grep -c` over the archive's files.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from time import perf_counter, process_time, thread_time
from typing import Any, Final

import uvloop

from benchmarks.harness.report import machine, print_table
from node.authorization.caller import Caller
from node.coordinator.coordinator import Coordinator
from node.coordinator.run import commands as c
from node.coordinator.settings import AUDIT_SEGMENT_RECORDS_MAX
from node.coordinator.state.audit.audit_records import ReportedCall
from node.features.audit.log.maintenance import get_audit_maintenance
from node.features.audit.log.state import AddFinalizedSegment
from node.features.audit.storage.index import BLOCK_RECORDS
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.segment_writer import write_segment
from node.process.peer import Peer
from node.process.settings import NodeSettings

BATCH: Final = 2_000
FLUSHED: Final = 40_000
FINALIZED_RECORDS: Final = 500_000
BACKLOG_MAX: Final = 2_200_000  # records that wait to be packed
ENCLOSED: Final = Path(__file__).parents[2] / "node/features/audit/log/enclosed/verify.py"
RARE: Final = "payroll-admin"
TARGET: Final = "0001a282b2adf30144366f47a0"
RECORD_TEMPLATES: Final = [
    f'{{"number":%d,"at":%d,"tenant":"t{who % 4}","who":"token:4f1c9a{who:02} (ci-{who})","action":"startExecution",'
    f'"target":"00%012x%012x","how":"token","role":"operator","from":"10.0.3.{who}","request":"5f0c77a1-%x",'
    f'"node":"n1","salt":"%016x"}}'.encode()
    for who in range(40)
]


def starts(rng: random.Random, first: int, count: int) -> list[ReportedCall]:
    """Generate start records from 40 callers in 4 tenants, each with a unique execution id and request id."""
    found = []
    for number in range(first, first + count):
        who = rng.randrange(40)
        login = (f"token:4f1c9a{who:02} (ci-{who})", f"t{who % 4}", "operator", "token", f"10.0.3.{who}")
        id = f"00{0x1A282B2ADF3 + number:012x}{rng.getrandbits(48):012x}"
        found.append(ReportedCall(Caller(*login, f"5f0c77a1-{number:x}"), "startExecution", id, "done"))
    return found


async def write(coordinator: Coordinator, records: int) -> None:
    """Write records through the Raft log."""
    rng, me, log = random.Random(1), Caller("node:bench", "", "", "node"), coordinator.singleton(AuditLog)
    rare = ReportedCall(Caller(f"token:77 ({RARE})", "t1", "admin", "token"), "putSecret", TARGET, "done")
    if coordinator.state.audit.number < BATCH:
        await coordinator.commands.propose(c.ReportCalls("n1", [rare]), caller=me)
    while (number := coordinator.state.audit.number) < records:
        calls = starts(rng, number, min(BATCH, records - number))
        await coordinator.commands.propose(c.ReportCalls("n1", calls), size=150 * len(calls), caller=me)
        if number // FLUSHED != (number + len(calls)) // FLUSHED:
            await log.head()  # imitates the backpressure of admission control
        while number - log.segments.newest.last > BACKLOG_MAX:
            await asyncio.sleep(0.2)
        if number // 1_000_000 != (number + len(calls)) // 1_000_000:
            print(f"{number + len(calls)} records", file=sys.stderr)
    await log.head()


async def pack(coordinator: Coordinator, records: int) -> None:
    """Pack segments like those of `write` directly. This moves the chain head, so it is safe only on a single node."""
    rng, log, custody = random.Random(2), coordinator.singleton(AuditLog), get_audit_maintenance(coordinator)

    async def blocks(first: int, count: int) -> AsyncIterator[list[bytes]]:
        for begin in range(first, first + count, BLOCK_RECORDS):
            at, bits = int(coordinator.cluster_clock.now() * 1000), rng.getrandbits
            numbers = range(begin, min(begin + BLOCK_RECORDS, first + count))
            yield [
                RECORD_TEMPLATES[bits(16) % 40] % (n, at, 0x1A282B2ADF3 + n, bits(48), n, bits(64))
                for n in numbers
            ]

    while (count := min(AUDIT_SEGMENT_RECORDS_MAX, records - coordinator.state.audit.number)) > 0:
        before = await custody.finalize_open_segment()
        async with write_segment(log.files, before, count, blocks(before.last + 1, count)) as segment:
            assert coordinator.state.audit.number == before.last, "a record came between"
        chore = custody.jobs["cutting"]
        chore.is_running = True
        coordinator.state.audit.number, coordinator.state.audit.hash = segment.last, segment.hash
        await coordinator.commands.propose(AddFinalizedSegment(segment))
        chore.is_running = False
        await log.head()
        print(f"{segment.last} records", file=sys.stderr)


async def finalization_cost(coordinator: Coordinator) -> list[tuple[str, Any]]:
    """Measure the cost of a record after it is written: reading, packing, archiving, and deleting its row."""
    log, custody = coordinator.singleton(AuditLog), get_audit_maintenance(coordinator)

    async def seal() -> int:
        segment = await custody.finalize_open_segment()
        while log.segments.unarchived or custody.disk.is_due() or custody.jobs["disk"].is_running:
            await asyncio.sleep(0.5)
        return segment.count

    await seal()
    await write(coordinator, coordinator.state.audit.number + FINALIZED_RECORDS)
    began = process_time(), thread_time(), sum(os.times()[2:4])
    count = await seal()
    node, loop, apart = process_time() - began[0], thread_time() - began[1], sum(os.times()[2:4]) - began[2]
    return [
        ("processor µs to seal and archive one", (node + apart) / count * 1e6),
        ("of that in the node's process", node / count * 1e6),
        ("of that on the loop", loop / count * 1e6),
    ]


async def timed(*command: str | Path) -> tuple[float, str]:
    """Run a command, and return its duration in seconds and its output."""
    began = perf_counter()
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=True)
    return perf_counter() - began, done.stdout


@asynccontextmanager
async def running(settings: NodeSettings) -> AsyncIterator[tuple[Coordinator, str]]:
    """Run a node that finalizes segments, and yield its coordinator and API address."""
    peer = Peer(settings)
    await peer.start()
    try:
        assert peer._running is not None
        assert peer._running.node.voter is not None
        yield peer._running.node.voter.coordinator, f"{peer.address[0]}:{peer.address[1]}"
    finally:
        await peer.stop()


async def measure(directory: Path, records: int, logged: int) -> list[tuple[str, Any]]:
    """Take all measurements on one node."""
    archive, data = directory / "archive", directory / "data"
    settings = NodeSettings.from_options(
        data_dir=data, api_port=0, cluster_port=0, slots=1, audit_archive=str(archive)
    )
    async with running(settings) as (coordinator, address):
        began, before = process_time(), coordinator.state.audit.number
        await write(coordinator, min(logged, records))
        rows: list[tuple[str, Any]] = []
        if (count := coordinator.state.audit.number - before) > BATCH:
            rows.append(("processor µs for a record through the log", (process_time() - began) / count * 1e6))
        rows += await finalization_cost(coordinator)
        await pack(coordinator, records)
        cli, node = (Path(sys.executable).with_name("thaiyyal-node"),), ("--node", address)
        while (
            coordinator.state.audit.number - coordinator.singleton(AuditLog).segments.newest.last > 1_000_000
        ):
            await asyncio.sleep(1)
        for option, value, count in (("--who", RARE, 1), ("--target", TARGET, 1), ("--target", "nothing", 0)):
            took, text = await timed(*cli, "audit", "list", "--json", option, value, *node)
            assert len(json.loads(text)["records"]) == count
            rows.append((f"audit list {option} {value}, s", took))
        rows.append(
            ("of that the command's start (status), s", (await timed(*cli, "audit", "status", *node))[0])
        )
        await timed(*cli, "audit", "finalize", *node)
        while coordinator.singleton(AuditLog).segments.unarchived:
            await asyncio.sleep(1)
        took, proof = await timed(*cli, "audit", "prove", str(records // 2), *node)
        rows += [("audit prove, s", took), ("bytes of the proof", len(proof))]
        texts = (await coordinator.singleton(AuditLog).read(records // 2, records)).texts
        finalized = coordinator.singleton(AuditLog).segments.newest.last
    rows.append(("bytes of a record's text", sum(map(len, texts)) / len(texts)))
    for end in (".jsonl.gz", ".index"):
        rows.append(
            (
                f"bytes of it in {end}",
                sum(each.stat().st_size for each in archive.rglob(f"*{end}")) / finalized,
            )
        )
    grep = f"gzip -dc '{archive}'/*/segments/*.gz | grep -c {RARE}"
    rows.append(("baseline: gzip -dc | grep, s", (await timed("sh", "-c", grep))[0]))
    ca = ("--ca", data / "security" / "ca.crt")
    for name, check in (
        ("audit verify", (*cli, "audit", "verify")),
        ("verify.py", (sys.executable, ENCLOSED)),
    ):
        took, text = await timed(*check, archive, *ca)
        rows += [(f"{name}, s", took), (f"{name} says", text.splitlines()[0])]
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--records", type=int, default=5_000_000)
    parser.add_argument("--logged", type=int, default=5_000_000)
    parser.add_argument("--directory", type=Path, help="kept, and gone on with: 100 bytes for each record")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        rows = uvloop.run(measure(given.directory or Path(temporary), given.records, given.logged))
    print_table(f"An audit log of {given.records} records", [*rows, *machine().items()])


if __name__ == "__main__":
    main()
