"""A pytest plugin that writes outcomes and CPU times to `report.json`, and saves the logs of each failed test."""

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

from tests.runner import budget, cpu_time

LOG_BYTES_MAX: Final = 4 << 20
COLLECTION: Final = "(collection)"
OUT_OF_TIME: Final = "CI ran out of time before this test started."


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", type=Path, help="the folder for the report and the logs of failed tests")
    parser.addoption("--deadline", type=float, default=math.inf, help="the monotonic time at which to stop")
    parser.addoption("--part", default="1/1", help="run only part K of N of the tests, given as K/N")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    part, parts = map(int, config.getoption("--part").split("/"))
    chosen = set(sorted(item.nodeid for item in items)[part - 1 :: parts])
    items[:] = [item for item in items if item.nodeid in chosen]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if time.monotonic() > item.config.getoption("--deadline"):
        pytest.skip(OUT_OF_TIME)


def pytest_configure(config: pytest.Config) -> None:
    folder = config.getoption("--results")
    config.pluginmanager.register(Meter(folder))
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(ReportWriter(folder))


class Meter:
    """Runs in each worker, and attaches the CPU time of a file to the report of the file's last test."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._counted_s = 0.0
        self._unreported: dict[str, float] = {}
        self._file_started = time.time()
        self._ends_file = False

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Start the expensive files first, so that the workers end at about the same time."""
        before = budget.recorded().get(self._folder.name, {})
        items.sort(key=lambda item: -(before.get(_file_of(item.nodeid), 0) // 5))

    def pytest_collection_finish(self) -> None:
        self._charge(COLLECTION)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        self._ends_file = nextitem is None or nextitem.path != item.path

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.failed:
            self._save_logs(report, item.config._tmp_path_factory.getbasetemp())
        if report.when == "teardown" and self._ends_file:
            self._charge(_file_of(item.nodeid))
            report.cpu_s, self._unreported = self._unreported, {}
            report.slowdown = budget.slowdown()
            self._file_started = time.time()
        return report

    def _charge(self, file: str) -> None:
        total_s = cpu_time.total_s()
        self._unreported[file] = max(total_s - self._counted_s, 0)
        self._counted_s = total_s

    def _save_logs(self, report: pytest.TestReport, temporary: Path) -> None:
        """Save the traceback, the captured output, and the end of each log that this file's processes wrote."""
        name = re.sub(r"\W+", "-", report.nodeid.rpartition("::")[2])[:80]
        folder = self._folder / f"{name}-{zlib.crc32(report.nodeid.encode()):08x}"
        folder.mkdir(parents=True, exist_ok=True)
        parts = [report.nodeid, report.longreprtext, *(f"{title}\n{text}" for title, text in report.sections)]
        (folder / f"{report.when}.txt").write_text("\n\n".join(parts), errors="backslashreplace")
        logs = (Path(parent, file) for parent, _, files in os.walk(temporary) for file in files)
        for log in logs:
            with contextlib.suppress(OSError):  # A running node may have removed the file.
                if log.suffix == ".log" and log.is_file() and log.stat().st_mtime >= self._file_started - 1:
                    with log.open("rb") as source:
                        source.seek(max(log.stat().st_size - LOG_BYTES_MAX, 0))
                        (folder / "-".join(log.relative_to(temporary).parts)).write_bytes(source.read())


class ReportWriter:
    """Runs in the main pytest process, and merges the reports of all workers."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._passed: set[str] = set()
        self._failed: set[str] = set()
        self._falsified: set[str] = set()
        self._skipped: dict[str, str] = {}
        self._cpu_s: Counter[str] = Counter()
        self._wall_s: Counter[str] = Counter()
        self._slowdowns: list[float] = []

    def pytest_collectreport(self, report: pytest.CollectReport | pytest.TestReport) -> None:
        if report.failed:
            self._failed.add(report.nodeid)
            if "hypothesis" in getattr(report, "keywords", ()):
                self._falsified.add(report.nodeid)  # A rerun could pass by drawing other examples.
        elif report.skipped:
            reason = report.wasxfail if hasattr(report, "wasxfail") else report.longrepr[2]
            self._skipped[report.nodeid] = reason.removeprefix("Skipped: ")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.pytest_collectreport(report)
        self._wall_s[report.nodeid] += report.duration
        if report.passed and report.when == "call":
            self._passed.add(report.nodeid)
        if hasattr(report, "cpu_s"):
            self._cpu_s.update(report.cpu_s)
            self._slowdowns.append(report.slowdown)

    def pytest_sessionfinish(self) -> None:
        slowdown = sum(self._slowdowns) / len(self._slowdowns) if self._slowdowns else 1
        report = {
            "passed": sorted(self._passed - self._failed),
            "failed": sorted(self._failed),
            "falsified": sorted(self._falsified),
            "skipped": self._skipped,
            "slowdown": slowdown,
            "cpu_s": {file: round(seconds / slowdown, 2) for file, seconds in self._cpu_s.most_common()},
            "wall_s": {test: round(seconds, 2) for test, seconds in self._wall_s.most_common()},
        }
        self._folder.mkdir(parents=True, exist_ok=True)
        (self._folder / "report.json").write_text(json.dumps(report, indent=1))


def _file_of(test: str) -> str:
    return test.partition("::")[0]
