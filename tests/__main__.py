"""Run the stages of the test suite one after the other, and say at the end what failed and what was left out.

    python -m tests                 every stage that CI runs
    python -m tests unit static     only these
    python -m tests --soak          the long versions
    python -m tests --list          the stages

Exit status 0 when every stage passed. A skipped test is never silent: its reason is printed at the end. A test that
failed is run once more, alone and with the same seeds: if it passes then, the stage goes on, and the summary names it
as unsteady.

Stages that mostly wait, and simulations, run beside the one before them, so that two cores have something to do; not
with --soak. What such a stage prints comes when it has ended.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import xml.etree.ElementTree as ET
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO

from tests import seeds

ROOT = Path(__file__).resolve().parent.parent
BIN = Path(sys.executable).parent
DISK_BYTES_MIN = 4 << 30  # a node preallocates 128 MiB, and a stage has dozens at once
SOAK_TEST_S = 1800  # for one test of a long run that names no time of its own
SECOND_LOOKS_MAX = 5  # more failures than that are no accident


@dataclass(frozen=True)
class Stage:
    """Commands that belong together. `budget_s` is what CI grants it on two cores; over it is reported, not failed.

    `beside`: it waits more than it computes, or gives way, and runs at the same time as the stage before it.
    """

    name: str
    about: str
    budget_s: int
    commands: tuple[tuple[str, ...], ...]
    beside: bool = False


@dataclass
class Totals:
    passed: int = 0
    failed: list[str] = field(default_factory=list)
    unsteady: list[str] = field(default_factory=list)
    skipped: Counter[str] = field(default_factory=Counter)
    failed_stages: list[str] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)


def pytest_command(*arguments: str, workers: int = 0, dist: str = "loadfile") -> tuple[str, ...]:
    """`dist`: "loadfile" where tests of a file share a node, else "worksteal", which leaves no worker idle."""
    parallel = ("-n", str(workers), "--dist", dist) if workers else ("-p", "no:xdist")
    return (sys.executable, "-m", "pytest", "-q", "--no-header", "--durations=8", *parallel, *arguments)


def simulation(folder: str) -> tuple[str, ...]:
    """It has a clock of its own, and gets the processor only when the stage beside it waits."""
    return (
        "nice",
        "-n",
        "19",
        *pytest_command(folder, f"--timeout={SOAK_TEST_S}", workers=2, dist="worksteal"),
    )


ON_CLUSTERS = sorted(
    str(path.relative_to(ROOT))
    for pattern in ("test_cluster_*.py", "test_upgrade.py", "test_dev.py")
    for path in (ROOT / "tests" / "process").glob(pattern)
)
IN_THE_EDITOR = [
    f"tests/browser/test_{name}.py"
    for name in (
        "builds",
        "canvas",
        "drafts",
        "editing",
        "fields",
        "inputs",
        "original_files",
        "releases",
        "running",
        "steps",
    )
]
"""They need one empty node, and no scene; and they compute more than they wait."""
COVERED = tuple(f"--cov={name}" for name in ("cli", "node", "raft", "gossip", "workflow", "thaiyyal"))

STAGES = (
    Stage(
        "static",
        "ruff, mypy --strict, import rules",
        60,
        (
            (str(BIN / "ruff"), "check", "."),
            (str(BIN / "ruff"), "format", "--check", "."),
            (str(BIN / "mypy"),),
            (str(BIN / "lint-imports"),),
        ),
    ),
    Stage(
        "unit",
        "unit, property, scenario and conformance tests; with --soak their coverage too",
        660,
        (
            pytest_command(
                "tests/unit",
                "tests/features",
                "tests/property",
                "tests/scenario",
                "tests/conformance",
                "tests/importing",
                *COVERED,
                "--cov-report=",
                workers=2,
            ),
            (str(BIN / "coverage"), "report", "--include=workflow/*", "--fail-under=90"),
            (str(BIN / "coverage"), "report", "--include=raft/*", "--fail-under=90"),
            (str(BIN / "coverage"), "report", "--fail-under=80", "--format=total"),
        ),
    ),
    Stage(
        "sim-raft",
        "raft simulation and mutants",
        660,
        (simulation("tests/sim/raft"),),
        beside=True,
    ),
    Stage(
        "editor",
        "drawing in a real browser",
        270,
        (pytest_command(*IN_THE_EDITOR, workers=2, dist="worksteal"),),
    ),
    Stage(
        "sim-gossip",
        "gossip simulation",
        270,
        (simulation("tests/sim/gossip"),),
        beside=True,
    ),
    Stage(
        "process",
        "real processes on loopback",
        900,
        (pytest_command("tests/process", *(f"--ignore={path}" for path in ON_CLUSTERS), workers=3),),
    ),
    Stage(
        "browser",
        "the web console in a real browser",
        900,
        (pytest_command("tests/browser", *(f"--ignore={path}" for path in IN_THE_EDITOR)),),
        beside=True,
    ),
    Stage(
        "packages",
        "step packages against their servers",
        300,
        (pytest_command("tests/packages", workers=3),),
    ),
    Stage(
        "cluster",
        "clusters of real processes, and what breaks them",
        690,
        (pytest_command(*ON_CLUSTERS, workers=2),),
    ),
    Stage(
        "faults",
        "clusters on hosts of their own, broken on purpose (root, network namespaces)",
        300,
        (pytest_command("tests/faults"),),
        beside=True,
    ),
    Stage(
        "sim-coordinator",
        "coordinator simulation",
        390,
        (simulation("tests/sim/coordinator"),),
        beside=True,
    ),
)


def without_coverage(stage: Stage) -> Stage:
    """For the short run, which has no time to trace every line."""
    tests = [command for command in stage.commands if command[0] != str(BIN / "coverage")]
    return replace(
        stage, commands=tuple(tuple(w for w in each if not w.startswith("--cov")) for each in tests)
    )


def alone(stage: Stage) -> Stage:
    """For the long run, where no stage mostly waits: beside another one, its workers lose their leases."""
    return replace(stage, beside=False)


def run_stages(stages: Iterable[Stage], environment: dict[str, str]) -> Totals:
    """Each with those that run beside it; what failed is looked at again once all of them have ended."""
    totals = Totals()
    together: list[list[Stage]] = []
    for stage in stages:
        if stage.beside and together:
            together[-1].append(stage)
        else:
            together.append([stage])
    for first, *others in together:
        with ThreadPoolExecutor(1) as lane:
            running = [lane.submit(run_aside, stage, environment) for stage in others]
            runs = [run_stage(first, environment)]
            runs += [each.result() for each in running]
        for run in runs:
            judge(run, totals, environment)
    return totals


@dataclass
class Run:
    """What one stage did, before anything is looked at again."""

    stage: Stage
    took_s: float = 0.0
    reports: list[tuple[tuple[str, ...], Report]] = field(default_factory=list)


def run_aside(stage: Stage, environment: dict[str, str]) -> Run:
    """Keeps what it prints until it has ended."""
    with tempfile.TemporaryFile("w+") as output:
        run = run_stage(stage, environment, output)
        output.seek(0)
        sys.stdout.write(output.read())
        sys.stdout.flush()
    return run


def run_stage(stage: Stage, environment: dict[str, str], output: IO[str] | None = None) -> Run:
    print(f"\n=== {stage.name}: {stage.about}", file=output, flush=True)
    started = time.monotonic()
    run = Run(stage)
    for command in stage.commands:
        if "pytest" in command:
            report = run_reported(command, environment, output)
        else:
            done = subprocess.run(
                command, cwd=ROOT, env=environment, stdout=output, stderr=output, check=False
            )
            report = Report(problem=f"ended with {done.returncode}" if done.returncode else "")
        run.reports.append((command, report))
    run.took_s = time.monotonic() - started
    return run


def judge(run: Run, totals: Totals, environment: dict[str, str]) -> None:
    """Into the totals; tests that failed run once more before."""
    ok = True
    for command, report in run.reports:
        if not passed(command, report, totals, environment):
            ok = False
            print(f"--- failed: {' '.join(command)}", flush=True)
    stage = run.stage
    over = f" (over its budget of {stage.budget_s} s)" if run.took_s > stage.budget_s else ""
    totals.lines.append(f"{stage.name:16} {'ok' if ok else 'FAILED':7} {run.took_s:6.0f} s{over}")
    if not ok:
        totals.failed_stages.append(stage.name)


def passed(command: tuple[str, ...], first: Report, totals: Totals, environment: dict[str, str]) -> bool:
    """Has each test passed at least once?"""
    totals.passed += first.passed
    totals.skipped.update(first.skipped)
    if first.problem:
        totals.failed.append(f"{' '.join(command[:8])} …: {first.problem}")
        return False
    if not first.failed:
        return True
    if len(first.failed) > SECOND_LOOKS_MAX or not all("::test_" in name for name in first.failed):
        totals.failed += first.failed
        return False
    print(f"--- a second look at {len(first.failed)} that failed, alone", flush=True)
    second = run_reported((*pytest_command(), *first.failed), environment)
    steady = set(first.failed) if second.problem else set(second.failed)
    totals.failed += [name for name in first.failed if name in steady]
    unsteady = [name for name in first.failed if name not in steady]
    totals.unsteady += unsteady
    totals.passed += len(unsteady)
    return not steady


@dataclass
class Report:
    """What one run of pytest said. `problem`: why there is no telling, "" when there is."""

    passed: int = 0
    failed: list[str] = field(default_factory=list)
    skipped: Counter[str] = field(default_factory=Counter)
    problem: str = ""


def run_reported(
    command: tuple[str, ...], environment: dict[str, str], output: IO[str] | None = None
) -> Report:
    """One run of pytest, read from its junit file: exit statuses do not say which test it was."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "junit.xml"
        options = (f"--junitxml={path}", "-o", "junit_family=xunit1")
        done = subprocess.run(
            [*command, *options], cwd=ROOT, env=environment, stdout=output, stderr=output, check=False
        )
        status = done.returncode
        try:
            cases = list(ET.parse(path).getroot().iter("testcase"))
        except (OSError, ET.ParseError) as error:
            return Report(problem=f"pytest ended with {status} and no report ({error}); {free_disk()}")
    report = Report()
    for case in cases:
        skipped = case.find("skipped")
        if case.find("failure") is not None or case.find("error") is not None:
            report.failed.append(node_id(case))
        elif skipped is not None:
            report.skipped[skipped.get("message", "no reason given")] += 1
        else:
            report.passed += 1
    report.failed = sorted(set(report.failed))
    if status not in (0, 1):
        report.problem = f"pytest ended with {status}; {free_disk()}"
    return report


def node_id(case: ET.Element) -> str:
    """What pytest takes to run this test again: the file, its classes, the name with its parameters."""
    file, classname = case.get("file", ""), case.get("classname", "")
    module = file.removesuffix(".py").replace("/", ".")
    classes = classname.removeprefix(module).strip(".").split(".") if file else []
    return "::".join([file or classname, *filter(None, classes), case.get("name", "")])


def free_disk() -> str:
    """For the reader of a failure that looks like nothing else."""
    return (
        f"{shutil.disk_usage(tempfile.gettempdir()).free / 2**30:.1f} GiB are free in {tempfile.gettempdir()}"
    )


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests", description=__doc__.split("\n")[0])
    parser.add_argument("stages", nargs="*", help="only these stages")
    parser.add_argument("--soak", action="store_true", help="the long versions: more seeds, more cycles")
    parser.add_argument("--list", action="store_true", help="print the stages and end")
    arguments = parser.parse_args()
    signal.signal(
        signal.SIGINT, signal.default_int_handler
    )  # a shell's `&` ignores it, for all that is started here
    names = [stage.name for stage in STAGES]
    if arguments.list:
        for stage in STAGES:
            print(f"{stage.name:16} {stage.about} (budget {stage.budget_s} s)")
        return 0
    unknown = sorted(set(arguments.stages) - set(names))
    if unknown:
        parser.error(f"no stage {', '.join(unknown)}; there are {', '.join(names)}")
    # A node that compiles all its modules at its start takes twice as long for it, and there are a thousand starts.
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}
    environment[seeds.VARIABLE] = str(seeds.fresh_seed())
    if arguments.soak:
        environment["THAIYYAL_SOAK"] = "1"
        environment["PYTEST_TIMEOUT"] = str(SOAK_TEST_S)
    if shutil.disk_usage(tempfile.gettempdir()).free < DISK_BYTES_MIN:
        print(
            f"{free_disk()}: perhaps too little for nodes that preallocate their logs; TMPDIR may name another place"
        )
    chosen = [stage for stage in STAGES if not arguments.stages or stage.name in arguments.stages]
    totals = run_stages(map(alone if arguments.soak else without_coverage, chosen), environment)
    print("\n=== summary")
    print("\n".join(totals.lines))
    if totals.skipped:
        print("left out:")
        for reason, times in totals.skipped.most_common():
            print(f"  {times} x {reason}")
    else:
        print("left out: nothing")
    if totals.unsteady:
        print("unsteady: failed, then passed alone; each is a bug of the test or of the code:")
        for name in totals.unsteady:
            print(f"  {name}")
    if totals.failed:
        print("failed:")
        for name in totals.failed:
            print(f"  {name}")
    print(f"{totals.passed} passed, {len(totals.failed)} failed, {sum(totals.skipped.values())} skipped")
    return 1 if totals.failed_stages or totals.failed else 0


if __name__ == "__main__":
    sys.exit(main())
