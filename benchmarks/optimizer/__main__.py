"""Compares predictions with simple baselines on public data, and fails if a baseline is better on average.

    python -m benchmarks.optimizer
    python -m benchmarks.optimizer --workflows WfInstances --log BPI_Challenge_2012.xes.gz
    python -m benchmarks.optimizer what-if     simulations compared with a real node
    python -m benchmarks.optimizer ends        ETAs on a real node

By default, the data comes from PyPI and npm packages and is cached in build/public-data. WfInstances is at
github.com/wfcommons/WfInstances (LGPL). The BPI Challenge 2012 log is at
doi:10.4121/uuid:3926db30-f712-4394-aebc-75976070e91f.
"""

from __future__ import annotations

import argparse
import importlib
import sys
from pathlib import Path
from typing import Final

from benchmarks.optimizer import public_data, remaining_time, task_times
from benchmarks.optimizer.public_data import Case, DataUnavailable, Workflows
from node.coordinator.prediction.step_stats import attempts_min

_SUBCOMMANDS: Final = {"what-if": "what_if", "what_if": "what_if", "ends": "ends"}


def main(argv: list[str]) -> int:
    """Return the exit status: 1 if a baseline was better, or 2 if the data is unavailable."""
    if argv and argv[0] in _SUBCOMMANDS:
        return int(
            importlib.import_module(f"benchmarks.optimizer.{_SUBCOMMANDS[argv[0]]}").main(argv[1:]) or 0
        )
    parser = argparse.ArgumentParser(
        "python -m benchmarks.optimizer",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--workflows", type=Path, metavar="FOLDER", help="of executions in WfFormat")
    parser.add_argument(
        "--log", type=Path, metavar="PATH", help="a file .xes or .xes.gz, or a folder of them"
    )
    parser.add_argument("--each", action="store_true", help="a row for each workflow")
    chosen = parser.parse_args(argv)
    try:
        workflows, logs = _workflows(chosen.workflows), _logs(chosen.log)
        lost = _task_times(*workflows, each=chosen.each) + _times_left(logs)
    except DataUnavailable as error:
        print(error, file=sys.stderr)
        return 2
    print(
        "\n".join(lost)
        or "better on average than the baselines: one median, mean by step, usual duration less age"
    )
    return 1 if lost else 0


def _workflows(folder: Path | None) -> tuple[str, Workflows]:
    if folder is not None:
        return folder.resolve().name, public_data.wfformat_workflows(folder)
    return "Alibaba's batch jobs", public_data.alibaba_workflows(public_data.fetch_file(public_data.ALIBABA))


def _logs(path: Path | None) -> dict[str, list[Case]]:
    path = path or public_data.fetch_file(public_data.RECEIPT)
    paths = sorted([*path.glob("*.xes"), *path.glob("*.xes.gz")]) if path.is_dir() else [path]
    if not paths:
        raise DataUnavailable(f"{path} has no file .xes or .xes.gz; name one with --log")
    return {each.name: public_data.cases_of(each) for each in paths}


def _task_times(name: str, workflows: Workflows, *, each: bool) -> list[str]:
    """Print the table of task time errors, and return the baselines that were better."""
    found = task_times.errors_by_workflow(workflows)
    if not found:
        least = f"{task_times.EXECUTIONS_MIN} executions and {task_times.TASKS_MIN} tasks"
        raise DataUnavailable(f"{name} has no workflow with {least}; give a folder with more")
    baselines = ("one median for all", "mean by step")
    _head("task times", "executions", "tasks", "error", *baselines, "median by step", "within the p95")
    many = [row for row in found.values() if row.executions > attempts_min]
    few = [row for row in found.values() if row.executions <= attempts_min]
    mean = task_times.mean_of(list(found.values()))
    rows = [*(found.items() if each else ()), (f"{name}, mean of {len(found)} workflows", mean)]
    if many and few:
        rows.append((f"the {len(many)} with more than {attempts_min} executions", task_times.mean_of(many)))
        rows.append((f"the other {len(few)}", task_times.mean_of(few)))
    for title, row in rows:
        errors = [f"{error:.2f}" for error in row[2:6]]
        _row(title, f"{row.executions:,}", f"{row.tasks:,}", *errors, f"{row.within_p95 * 100:.1f} %")
    wins = [str(sum(row[at] < row.ours for row in found.values())) for at in (3, 4, 5)]
    _row("workflows in which that is better", "", "", "", *wins, "")
    print(flush=True)
    if mean.median_by_step < mean.ours:
        print("The median by step is better. It is shown for comparison, and is none of the baselines.\n")
    return [
        f"task times: {baseline} is better"
        for baseline, error in zip(baselines, (mean.one_median, mean.mean_by_step), strict=True)
        if error < mean.ours
    ]


def _times_left(logs: dict[str, list[Case]]) -> list[str]:
    """Print the table of remaining time errors, and return the baselines that were better."""
    baselines, lost = ("median duration less age", "mean duration less age"), []
    _head("time left", "moments", "answered", "error", *baselines, "within the 80 % range")
    for name, cases in logs.items():
        for daily, when in ((False, "after each event"), (True, "each noon")):
            row = remaining_time.errors_of(cases, daily=daily)
            if row is None and not daily:
                raise DataUnavailable(
                    f"{name} has too few cases that ended before others began; give a longer log"
                )
            if row is None:
                continue
            title, days = f"{name}, {len(cases):,} cases, {when}", [f"{error:.2f} days" for error in row[2:5]]
            _row(
                title,
                f"{row.asked:,}",
                f"{row.told / row.asked * 100:.0f} %",
                *days,
                f"{row.within * 100:.1f} %",
            )
            lost += [
                f"time left of {name}, {when}: {baseline} is better"
                for baseline, error in zip(baselines, row[3:5], strict=True)
                if error < row.ours
            ]
    print(flush=True)
    return lost


def _head(*titles: str) -> None:
    _row(*titles)
    _row(*["---"] * len(titles))


def _row(*cells: str) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
