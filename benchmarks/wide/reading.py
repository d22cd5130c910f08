"""Times the reading of long histories and large values, and the stalls of the node's event loop meanwhile."""

from __future__ import annotations

import asyncio
import json
import subprocess
from collections.abc import AsyncIterator
from functools import partial
from itertools import count
from time import sleep
from typing import Final

from benchmarks.harness.node_source import ROOT, program_and_folder
from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.project import apply_project, file_of
from benchmarks.harness.reading_app import orders
from benchmarks.wide.blocking_api import BlockingApi
from benchmarks.wide.row import Row, shortest_s

CALLS: Final = 10_000
UPLOADED_ROWS: Final = 8_500  # 0.8 MB
RESULT_ROWS: Final = 42_000  # 4 MB
BATCH_STARTS: Final = 1000
_FLUSH_S: Final = 3.0  # A waiting execution goes to sleep at the node's next flush.


async def rows() -> AsyncIterator[Row]:
    async with running_nodes(nodes=1, data_parent=None, steps=()) as node:
        api, files = BlockingApi(node), [file_of("benchmarks.harness.reading_app")]
        await asyncio.to_thread(apply_project, api.address, steps=(), workflows=files)
        for measure in (_upload_rows, _result_rows, _history_rows, _batch_rows):
            for row in await asyncio.to_thread(measure, api):
                yield row


def _upload_rows(api: BlockingApi) -> list[Row]:
    document, tenth = (json.dumps(orders(size)).encode() for size in (UPLOADED_ROWS, UPLOADED_ROWS // 10))
    numbers = count()

    def upload(items: bytes = document) -> None:
        api.send("PUT", "/v1/payloads", b"[%d,%b" % (next(numbers), items[1:]))  # A copy would not be stored.

    case, plain_s = "JSON upload of 0.8 MB", shortest_s(partial(json.loads, document), 9)
    return [
        Row(
            case,
            "HTTP",
            shortest_s(upload, 9),
            "`json.loads`",
            plain_s,
            3,
            shortest_s(partial(upload, tenth), 9),
        ),
        api.stall_row(case, upload),
    ]


def _result_rows(api: BlockingApi) -> list[Row]:
    read, read_tenth = (
        partial(api.send, "GET", f"/v1/executions/{api.start('large-result', {'count': size}, wait_s=60)}")
        for size in (RESULT_ROWS, RESULT_ROWS // 10)
    )
    start = {"workflow_id": "large-result", "inputs": {"count": RESULT_ROWS}}
    batch = json.dumps({"executions": [start], "wait_s": 60}).encode()
    case, plain_s = "Result of 4 MB", shortest_s(partial(json.dumps, json.loads(read())), 5)
    return [
        Row(
            case,
            "HTTP",
            shortest_s(read, 5),
            "`json.dumps` of the response",
            plain_s,
            3,
            shortest_s(read_tenth, 5),
        ),
        api.stall_row(case, read),
        api.stall_row(f"{case} in a batch", partial(api.send, "POST", "/v1/executions:batch", batch)),
    ]


def _batch_rows(api: BlockingApi) -> list[Row]:
    starts = [{"workflow_id": "waiting", "tags": {"number": str(number)}} for number in range(BATCH_STARTS)]
    start = partial(api.send, "POST", "/v1/executions:batch", json.dumps({"executions": starts}).encode())
    return [api.stall_row("Batch of 1,000 starts", start, partial(sleep, _FLUSH_S))]


def _history_rows(api: BlockingApi) -> list[Row]:
    sizes = (10, CALLS // 10, CALLS)
    ids = {calls: api.start("many-calls", {"calls": calls}, tags={"calls": str(calls)}) for calls in sizes}

    def wait_for_call(id: str, number: int) -> None:
        while json.loads(api.send("GET", f"/v1/executions/{id}"))["calls_total"] <= number:
            sleep(0.2)

    for calls, id in ids.items():
        wait_for_call(id, calls)
    sleep(_FLUSH_S)
    program, folder = program_and_folder(None)

    def show(calls: int) -> None:
        command = [*program, "executions", "show", ids[calls], "--node", api.address]
        subprocess.run(command, cwd=folder or ROOT, capture_output=True, check=True)

    def list_row(calls: int) -> None:
        api.send("GET", f"/v1/executions?tag=calls:{calls}")

    def signal(calls: int) -> None:
        sent = json.loads(api.send("POST", f"/v1/executions/{ids[calls]}/signals/next", b"{}"))
        wait_for_call(ids[calls], sent["calls_total"])
        sleep(_FLUSH_S)

    def forget_function() -> None:
        """Make the next signal replay the function, as it does after a minute without events."""
        api.restart_node()
        signal(10)

    found = []
    for case, interface, work, repeats in (
        ("List row of a sleeping execution with 10,000 calls", "HTTP", list_row, 20),
        ("`executions show` with 10,000 calls", "CLI", show, 3),
    ):
        few_s, tenth_s, full_s = (shortest_s(partial(work, calls), repeats) for calls in sizes)
        found.append(Row(case, interface, full_s, "10 calls", few_s, 2, tenth_s))
        found.append(api.stall_row(case, partial(work, CALLS)))
    case = "Signal to a sleeping execution with 10,000 calls"
    return [*found, api.stall_row(case, partial(signal, CALLS), forget_function)]
