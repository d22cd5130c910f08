"""Event logs and rows for the export, import and sync tests, and access to third-party tools that read exports."""

import contextlib
import json
import subprocess
import tempfile
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from node.features.analytics.exchange.xes_import import convert_xes
from node.features.analytics.process.engine import connect
from node.features.analytics.process.tables import AnalyticsViews
from node.features.analytics.schema import ExecutionRow, RowBatch, StepRow, WaitRow
from node.features.analytics.store.number_set import ExecutionNumberSet
from node.features.analytics.store.part_writer import StagedPart, move_into_place

REPAIRS = Path(__file__).with_name("repairs.xes")
EXTERNAL_PYTHON = Path(__file__).resolve().parents[3] / "build/tools/pm4py/bin/python"
needs_external_tools = pytest.mark.skipif(
    not (EXTERNAL_PYTHON.parents[1] / "ready").exists(),
    reason="no PM4Py and polars: `make soak` makes build/tools/pm4py",
)
NASTY = '=cmd|<a b="c">&amp;\'\r\n\t\x00\x1b\x85\uffff ü😀,;'
DAY_US = 86_400 * 10**6
START_US = 20_000 * DAY_US


def run_external_tools(*tasks):
    """Run tasks in PM4Py or polars and return their results. `others.py` defines the tasks."""
    done = subprocess.run(
        [EXTERNAL_PYTHON, "-I", Path(__file__).with_name("others.py")],
        input=json.dumps(tasks, default=str),
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


@contextlib.contextmanager
def imported(tmp_path, content):
    """Import an XES log, and yield the conversion result and the tables that contain it."""
    with contextlib.chdir(tempfile.mkdtemp(dir=tmp_path)):
        work, file = Path("work"), Path("upload")
        work.mkdir()
        file.write_bytes(content.encode() if isinstance(content, str) else content)
        with contextlib.closing(connect()) as connection:
            converted = convert_xes(
                AnalyticsViews(connection, work, [], now=0), file, tenant="t", workflow="log/x", id="1"
            )
        move_into_place(StagedPart(converted.part, ExecutionNumberSet(), [], work))
        with contextlib.closing(connect()) as connection:
            yield converted, AnalyticsViews(connection, work, [converted.part], now=0)


def shop():
    """Return rows for one test run and three orders on three days.

    Each order has one child that it waits for and one that it does not wait for.
    """
    rows = RowBatch()

    def add(id, workflow, day, steps, kind="run", **more):
        began = START_US + day * DAY_US
        ended = began + len(steps) * 10**6
        about = ("t", workflow, 1, kind)
        number = len(rows.executions) + 2**60
        status = more.pop("status", "completed")
        rows.executions.append(ExecutionRow(id, number, *about, status, began, ended, len(steps), **more))
        for seq, (step, status) in enumerate(steps, 1):
            times = (began + (seq - 1) * 10**6, began + seq * 10**6)
            rows.steps.append(
                StepRow(id, *about, ended, seq, step, "http", [], 1, status, *times, 0.25, node="n1")
            )
            if step == "ship":
                rows.waits.append(
                    WaitRow(id, *about, ended, seq, step, "child", f"s{day}", *times, 1.0, True)
                )

    usual = [("pay", "retried"), ("pay", "completed"), ("ship", "completed")]
    add(
        "o0",
        "order",
        0,
        usual,
        tags={"shop": "berlin", "lane": "a"},
        facts={"sum": "9"},
        figures={"sum": 9.0},
    )
    add("o1", "order", 1, usual[1:], tags={"shop": "berlin"}, parent="batch")
    add("o2", "order", 2, [(NASTY, "failed"), usual[2]], tags={"shop": NASTY}, status="failed", label="-1+1")
    for day in range(3):
        add(f"s{day}", "ship", day, [("pack", "completed")], parent=f"o{day}")
        add(f"m{day}", "mail", day, [("send", "completed")], parent=f"o{day}")
    add("try", "order", 0, usual[:1], kind="trial")
    return rows


def send(node, method, path, body=None, token=None):
    """Send a request to an analytics route and return (status, headers, content)."""
    headers = {} if token is None else {"Authorization": f"Bearer {token}"}
    try:
        answer = urlopen(
            Request(f"{node.address}/v1/analytics/{path}", body, headers, method=method), timeout=600
        )
    except HTTPError as error:
        answer = error
    with answer:
        return answer.status, answer.headers, answer.read()
