"""A pytest plugin that writes the outcomes to `report.json`, and saves the logs of each failed test."""

from __future__ import annotations

import contextlib
import json
import math
import os
import re
import time
import zlib
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from typing import Final

import pytest

LOG_BYTES_MAX: Final = 4 << 20
OUT_OF_TIME: Final = "CI ran out of time before this test started."
_STARTED: Final = pytest.StashKey[float]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", type=Path, help="the folder for the report and the logs of failed tests")
    parser.addoption("--deadline", type=float, default=math.inf, help="the monotonic time at which to stop")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Never rerun a property test, because it could pass by drawing other examples."""
    for item in items:
        if item.get_closest_marker("hypothesis"):
            item.add_marker(pytest.mark.flaky(reruns=0))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    item.getparent(pytest.File).stash.setdefault(_STARTED, time.time())
    is_rerun = getattr(item, "execution_count", 1) > 1
    if time.monotonic() > item.config.getoption("--deadline") and not is_rerun:
        pytest.skip(OUT_OF_TIME)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        _save_logs(item, report)
    return report


def _save_logs(item: pytest.Item, report: pytest.TestReport) -> None:
    """Save the traceback, the captured output, and the end of each log that this file's processes wrote."""
    name = re.sub(r"\W+", "-", item.name)[:80]
    attempt = getattr(item, "execution_count", 1)
    folder = item.config.getoption("--results") / f"{name}-{zlib.crc32(item.nodeid.encode()):08x}-{attempt}"
    folder.mkdir(parents=True, exist_ok=True)
    parts = [report.nodeid, report.longreprtext, *(f"{title}\n{text}" for title, text in report.sections)]
    (folder / f"{report.when}.txt").write_text("\n\n".join(parts), errors="backslashreplace")
    temporary = item.config._tmp_path_factory.getbasetemp()
    started = item.getparent(pytest.File).stash.get(_STARTED, 0)
    for log in (Path(parent, file) for parent, _, files in os.walk(temporary) for file in files):
        with contextlib.suppress(OSError):  # A running node may have removed the file.
            if log.suffix == ".log" and log.is_file() and log.stat().st_mtime >= started - 1:
                with log.open("rb") as source:
                    source.seek(max(log.stat().st_size - LOG_BYTES_MAX, 0))
                    (folder / "-".join(log.relative_to(temporary).parts)).write_bytes(source.read())


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Write the report. A test that failed and was then skipped counts as failed."""
    if hasattr(config, "workerinput"):
        return

    def reports(*outcomes: str) -> list[pytest.TestReport]:
        return [report for outcome in outcomes for report in terminalreporter.stats.get(outcome, ())]

    def tests(*outcomes: str) -> set[str]:
        return {report.nodeid for report in reports(*outcomes)}

    failed = tests("failed", "error") | (tests("rerun") - tests("passed"))
    seconds_by_file: Counter[str] = Counter()
    for each in reports("", "passed", "failed", "rerun"):  # The outcome of a successful setup is "".
        seconds_by_file[each.fspath] += getattr(each, "duration", 0)
    report = {
        "passed": len(tests("passed") - failed),
        "failed": sorted(failed),
        "flaky": sorted(tests("rerun") - failed),
        "skipped": [
            each.longrepr[2].removeprefix("Skipped: ")
            for each in reports("skipped")
            if each.nodeid not in failed
        ]
        + [each.wasxfail for each in reports("xfailed")],
        "seconds": {file: round(seconds, 1) for file, seconds in seconds_by_file.most_common()},
    }
    folder = config.getoption("--results")
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "report.json").write_text(json.dumps(report, indent=1))
