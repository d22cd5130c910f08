"""Tests that the prediction benchmark reads the published formats, uses held-out data, and can fail."""

import gzip
import hashlib
import json
import sys
from datetime import UTC, datetime

import pytest

from benchmarks.optimizer import public_data, remaining_time, task_times
from benchmarks.optimizer.__main__ import main
from node.coordinator.prediction.step_stats import AttemptSample
from tests.transcripts import transcribed


def wfformat(tasks):
    """Build a WfFormat 1.5 document from (name, bytes read, seconds) tuples."""
    planned = [{"id": name, "name": name, "inputFiles": [f"{name}.in"]} for name, _, _ in tasks]
    files = [{"id": f"{name}.in", "sizeInBytes": size} for name, size, _ in tasks]
    ran = [{"id": name, "runtimeInSeconds": took_s} for name, _, took_s in tasks]
    return {"workflow": {"specification": {"tasks": planned, "files": files}, "execution": {"tasks": ran}}}


def write_workflows(folder, took_s):
    for run in range(5):
        tasks = [(f"map_ID{n:07}", size, took_s(run, size)) for n, size in enumerate([10, 1000] * 15)]
        (folder / f"blast-small-{run}.json").write_text(json.dumps(wfformat(tasks)))


def write_log(folder):
    def event(name, at):
        time = datetime.fromtimestamp(at, UTC).isoformat()
        return f'<event><string key="concept:name" value="{name}"/><date key="time:timestamp" value="{time}"/></event>'

    ways = [("quick", 60), ("slow", 3600)] * 45
    traces = [
        f"<trace>{event(way, n * 7200)}{event('end', n * 7200 + took_s)}</trace>"
        for n, (way, took_s) in enumerate(ways)
    ]
    (folder / "cases.xes.gz").write_bytes(gzip.compress(f"<log>{''.join(traces)}</log>".encode()))


def test_it_passes_on_published_formats_when_size_and_step_are_predictive(tmp_path, capsys):
    write_workflows(tmp_path, lambda run, size: size / 10)
    write_log(tmp_path)
    assert main(["--workflows", str(tmp_path), "--log", str(tmp_path), "--each"]) == 0
    printed = capsys.readouterr().out
    assert "| blast | 5 | 150 | 0.00 | 0.98 | 0.98 | 0.98 | 100.0 % |" in printed
    assert "| cases.xes.gz, 90 cases, after each event | 60 | 100 % | 0.00 days | 0.02 days |" in printed


def test_it_fails_where_a_baseline_is_better(tmp_path, capsys):
    write_workflows(tmp_path, lambda run, size: 100.0 if (size == 10) == (run % 2 == 0) else 1.0)
    write_log(tmp_path)
    assert main(["--workflows", str(tmp_path), "--log", str(tmp_path)]) == 1
    assert "task times: mean by step is better" in capsys.readouterr().out


def test_an_execution_is_not_predicted_from_itself():
    executions = [[AttemptSample("map", "task", 10**run, 10.0**run)] * 30 for run in range(5)]
    assert task_times.errors_by_workflow({"each": executions})["each"].ours > 0.9


def test_a_case_is_not_predicted_from_cases_that_end_after_it_starts():
    together = [[(float(n), "begin"), (1000.0 + n, "end")] for n in range(90)]
    assert remaining_time.errors_of(together, daily=False) is None


def test_the_older_wfformat_is_read_too(tmp_path):
    files = [{"link": "input", "size": 7}, {"link": "output", "size": 9}]
    task = {"name": "mAdd_ID01", "runtime": 2.5, "files": files, "command": {"program": "echo a; echo b"}}
    (tmp_path / "montage-1.json").write_text(json.dumps({"workflow": {"jobs": [task]}}))
    assert public_data.wfformat_workflows(tmp_path) == {"montage": [[AttemptSample("mAdd", "task", 7, 2.5)]]}


@pytest.mark.parametrize(
    ("name", "content"), [("a.json", '{"workflow": 3}'), ("a.json", "{"), ("a.xes", "<lo")]
)
def test_a_file_that_cannot_be_read_is_named(tmp_path, capsys, name, content):
    write_workflows(tmp_path, lambda run, size: 1.0)
    (tmp_path / name).write_text(content)
    assert main(["--workflows", str(tmp_path), "--log", str(tmp_path)]) == 2
    assert name in capsys.readouterr().err


def test_downloaded_data_is_used_only_if_its_hash_matches(tmp_path):
    command = (
        sys.executable,
        "-c",
        "import zipfile; zipfile.ZipFile('a.whl', 'w').writestr('a/b.csv', 'rows')",
    )
    with pytest.raises(public_data.DataUnavailable, check=transcribed()):
        public_data.fetch_file(public_data.PackagedFile(command, "a/b.csv", "0" * 64), tmp_path)
    shipped = public_data.PackagedFile(command, "a/b.csv", hashlib.sha256(b"rows").hexdigest())
    assert public_data.fetch_file(shipped, tmp_path).read_text() == "rows"
