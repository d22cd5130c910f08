"""Runs one suite: installs its programs, runs its tests and commands, and reruns each failed test once."""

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
from tests.runner import budget
from tests.runner.plugin import OUT_OF_TIME
from tests.runner.suites import ROOT, Suite, in_folder_order

RESULTS: Final = "build/test-results"
RERUNS_MAX: Final = 10
"""A suite with more failures than this is broken, so a rerun would only waste time."""
_ENVIRONMENTS: Final = {
    "shard": {"THAIYYAL_SOAK": "1", "PYTEST_TIMEOUT": "1800"},
    "endurance": {"THAIYYAL_SOAK": "1", "THAIYYAL_ENDURANCE": "1", "PYTEST_TIMEOUT": "1800"},
}


@dataclass
class Result:
    """The outcome of one suite. `failures` holds test ids, and messages about anything else that failed."""

    name: str
    passed: int = 0
    failures: list[str] = field(default_factory=list)
    flaky: list[str] = field(default_factory=list)
    skipped: Counter[str] = field(default_factory=Counter)
    cpu_s: dict[str, float] = field(default_factory=dict)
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
        result = Result(suite.name)
        if suite.needs:
            installer = Path(__file__).with_name("install.sh")
            if subprocess.call([installer, *suite.needs], env={**os.environ, "PYTHON": sys.executable}):
                result.failures.append(f"{suite.name}: A program that the tests need could not be installed.")
        if suite.selection:
            self._run_tests(suite, result, deadline)
        for command in () if result.is_cut_short else suite.commands:
            self._run_command(suite, command, result)
        before = budget.recorded().get(suite.name, {})
        result.cpu_s = budget.calibrated(result.cpu_s, before=before)
        if suite.cpu_budget_s and (
            message := budget.overrun(result.cpu_s, budget_s=suite.cpu_budget_s, before=before)
        ):
            result.failures.append(f"{suite.name}: {message}")
        result.wall_s = time.monotonic() - started
        return result

    def flaky_before(self, suite: Suite) -> list[str]:
        """Return the tests that were flaky when the suite last ran."""
        report = self._root / RESULTS / suite.name / "rerun/report.json"
        return json.loads(report.read_text())["passed"] if report.exists() else []

    def _run_tests(self, suite: Suite, result: Result, deadline: float) -> None:
        folder = self._root / RESULTS / suite.name
        if (folder / "rerun").exists():  # The next run must not erase the only evidence of a flaky test.
            folder.rename(folder.with_name(f"{suite.name}-failed-{folder.stat().st_mtime_ns}"))
        shutil.rmtree(folder, ignore_errors=True)
        options = [f"--deadline={deadline}", f"--part={suite.part}/{suite.parts}"]
        if suite.coverage_of:
            options += ["--cov", "--cov-report="]
        if suite.workers > 1:
            options += [f"-n{suite.workers}", f"--dist={suite.distribution}", "--no-loadscope-reorder"]
        first = self._pytest(suite, folder, [*options, *suite.selection], result)
        if first is None:
            return
        failed = [test for test in first["failed"] if test not in first["falsified"]]
        if 0 < len(failed) <= RERUNS_MAX and all("::" in test for test in failed):
            print(
                f"--- Rerunning the failed tests. Their first logs are in {RESULTS}/{suite.name}.", flush=True
            )
            second = self._pytest(suite, folder / "rerun", in_folder_order(failed), result)
            result.flaky = second["passed"] if second else []
        result.failures += [test for test in first["failed"] if test not in result.flaky]
        result.passed = len(first["passed"]) + len(result.flaky)
        result.skipped.update(first["skipped"].values())
        if not (first["passed"] or first["failed"] or result.is_cut_short):
            result.failures.append(f"{suite.name}: Every test was skipped.")
        result.cpu_s = first["cpu_s"]

    def _pytest(
        self, suite: Suite, folder: Path, arguments: Sequence[str], result: Result
    ) -> dict[str, Any] | None:
        """Return the report of one pytest run, or None after noting in `result` that pytest itself failed."""
        command = [sys.executable, "-m", "pytest", "-q", "-rfE", "--no-header", "--durations=5"]
        command += ["-p", "tests.runner.plugin", f"--results={folder}", *arguments]
        with self._start(suite, command) as process:
            for line in process.stdout:
                print(f"{suite.name} | {line}", end="", flush=True)
        if (path := folder / "report.json").exists():
            report = json.loads(path.read_text())
            if process.returncode == (1 if report["failed"] else 0):
                return report
        free_gib = shutil.disk_usage(tempfile.gettempdir()).free / 2**30
        result.failures.append(
            f"{suite.name}: pytest ended with status {process.returncode} ({free_gib:.1f} GiB of disk are free)."
        )
        return None

    def _run_command(self, suite: Suite, command: str, result: Result) -> None:
        program, *arguments = command.split()
        with self._start(suite, [Path(sys.executable).with_name(program), *arguments]) as process:
            output = process.stdout.read().strip()
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        result.cpu_s[command] = (usage.ru_utime + usage.ru_stime) / budget.slowdown(rounds=50)
        print(f"\n$ {command}", output if status else output.rpartition("\n")[2], sep="\n", flush=True)
        if status:
            result.failures.append(f"{suite.name}: `{command}` ended with status {process.returncode}.")

    def _start(self, suite: Suite, command: Sequence[str | Path]) -> subprocess.Popen[str]:
        return subprocess.Popen(
            command,
            cwd=self._root,
            env=self._environment(suite),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
        )

    def _environment(self, suite: Suite) -> dict[str, str]:
        return {
            **{name: value for name, value in os.environ.items() if name not in _ENVIRONMENTS["endurance"]},
            **({} if suite.coverage_of else _ENVIRONMENTS.get(suite.kind, {})),
            "PATH": f"{os.environ['PATH']}:{self._root}/build/tools/bin",
            "PYTHONDONTWRITEBYTECODE": "",  # Without cached bytecode, each new process compiles all its modules.
            seeds.VARIABLE: str(self._seed),
            **suite.environment,
        }
