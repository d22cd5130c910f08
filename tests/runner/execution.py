"""Runs one suite: installs its programs, and runs its tests and commands."""

from __future__ import annotations

import json
import math
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from tests import seeds
from tests.runner.plugin import OUT_OF_TIME
from tests.runner.suites import ROOT, Suite

RESULTS: Final = "build/test-results"
RERUNS_MAX: Final = 10
"""A suite with more failures than this is broken, so further reruns would only waste time."""
_ENVIRONMENTS: Final = {
    "shard": {"THAIYYAL_SOAK": "1", "PYTEST_TIMEOUT": "1800"},
    "endurance": {"THAIYYAL_SOAK": "1", "THAIYYAL_ENDURANCE": "1", "PYTEST_TIMEOUT": "1800"},
}


@dataclass
class Result:
    """The outcome of one suite. `failures` holds test ids, and messages about anything else that failed."""

    suite: Suite
    passed: int = 0
    failures: list[str] = field(default_factory=list)
    flaky: list[str] = field(default_factory=list)
    skipped: Counter[str] = field(default_factory=Counter)
    cpu_s: float = 0
    wall_s: float = 0

    @property
    def is_cut_short(self) -> bool:
        return OUT_OF_TIME in self.skipped


class Runner:
    """Runs suites in a checkout. All tests and their reruns get the same fresh seed."""

    def __init__(self, root: Path = ROOT) -> None:
        self._root = root
        self._seed = seeds.fresh_seed()

    def run(self, suite: Suite, *, deadline: float = math.inf) -> Result:
        """Run the suite. Its report and the logs of its failures go to a folder of its name in `RESULTS`.

        Tests that have not started by the deadline, which is a monotonic time, are skipped, and so are the commands.
        """
        print(f"\n=== {suite.name}: {suite.about}", flush=True)
        started = time.monotonic()
        result = Result(suite)
        if suite.needs:
            installer = Path(__file__).with_name("install.sh")
            if subprocess.call([installer, *suite.needs], env={**os.environ, "PYTHON": sys.executable}):
                result.failures.append(f"{suite.name}: A program that the tests need could not be installed.")
        if suite.files:
            self._run_tests(suite, result, deadline)
        elif not suite.commands:
            result.failures.append(f"{suite.name}: No test belongs to this suite.")
        for command in () if result.is_cut_short else suite.commands:
            program, *arguments = command.split()
            print(f"{suite.name} | $ {command}", flush=True)
            if status := self._call(result, [Path(sys.executable).with_name(program), *arguments]):
                result.failures.append(f"{suite.name}: `{command}` ended with status {status}.")
        result.wall_s = time.monotonic() - started
        return result

    def last_report(self, suite: Suite) -> dict[str, Any]:
        """Return the report of the suite's last run, which is empty if there is none."""
        path = self._root / RESULTS / suite.name / "report.json"
        return json.loads(path.read_text()) if path.exists() else {}

    def _run_tests(self, suite: Suite, result: Result, deadline: float) -> None:
        folder = self._root / RESULTS / suite.name
        if self.last_report(suite).get("flaky"):  # This run must not erase the only evidence of a flaky test.
            folder.rename(folder.with_name(f"{suite.name}-failed-{folder.stat().st_mtime_ns}"))
        shutil.rmtree(folder, ignore_errors=True)
        command = [sys.executable, "-m", "pytest", "-p", "tests.runner.plugin", f"--results={folder}"]
        status = self._call(result, [*command, f"--deadline={deadline}", *pytest_arguments(suite)])
        if report := self.last_report(suite):
            result.passed, result.flaky = report["passed"], report["flaky"]
            result.failures += report["failed"]
            result.skipped.update(report["skipped"])
        if not report or (status and not (status == 1 and report["failed"])):
            free_gib = shutil.disk_usage(tempfile.gettempdir()).free / 2**30
            result.failures.append(
                f"{suite.name}: pytest ended with status {status} ({free_gib:.1f} GiB of disk are free)."
            )
        elif not (result.passed or result.failures or result.is_cut_short):
            result.failures.append(f"{suite.name}: Every test was skipped.")

    def _call(self, result: Result, command: Sequence[str | Path]) -> int:
        """Run a command of the suite, add its CPU time to the result, and return its exit status."""
        suite = result.suite
        environment = {
            **{name: value for name, value in os.environ.items() if name not in _ENVIRONMENTS["endurance"]},
            **_ENVIRONMENTS.get(suite.kind, {}),
            "PATH": f"{os.environ['PATH']}:{self._root}/build/tools/bin",
            "PYTHONDONTWRITEBYTECODE": "",  # Without cached bytecode, each new process compiles all its modules.
            seeds.VARIABLE: str(self._seed),
            **suite.environment,
        }
        with subprocess.Popen(
            ["nice", "-n", str(suite.nice), *command],
            cwd=self._root,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
        ) as process:
            for line in process.stdout:
                print(f"{suite.name} | {line}", end="", flush=True)
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        result.cpu_s += usage.ru_utime + usage.ru_stime
        return process.returncode


def pytest_arguments(suite: Suite) -> list[str]:
    """Return the options and files with which pytest runs the suite."""
    arguments = [
        "-q",
        "-rfE",
        "--no-header",
        "--durations=5",
        "--reruns=1",
        "--rerun-except=from pytest-timeout",  # A rerun would have no time limit.
        f"--max-suite-reruns={RERUNS_MAX}",
        *suite.options,
    ]
    if suite.kind in ("tier", "ci"):
        arguments += ["-m", "smoke and not slow" if suite.smoke else "not slow"]
    if suite.parts > 1:
        arguments += [
            f"--splits={suite.parts}",
            f"--group={suite.part}",
            "--splitting-algorithm=least_duration",
        ]
    if suite.workers > 1:
        arguments += [f"-n{suite.workers}", f"--dist={suite.distribution}", "--no-loadscope-reorder"]
    return [*arguments, *suite.files]
