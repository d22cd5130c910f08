"""Compares the CPU time of a tier with its budget.

Machines differ in speed, so budgets and recorded times are in *reference seconds*: CPU seconds on a machine that runs
the calibration loop in `REFERENCE_LOOP_S`. The loop runs between the test files, under the same load as the tests.
The loop does not measure the cost of memory and system calls, so `calibrated` corrects the times for that.
"""

from __future__ import annotations

import json
import statistics
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

RECORDED: Final = Path(__file__).resolve().parents[1] / "data/cpu_times.json"
REFERENCE_LOOP_S: Final = 0.0035
FILES_NAMED_MAX: Final = 10
MEASURABLE_S: Final = 0.5
"""Files with a shorter recorded time are too noisy to use for calibration."""
SAMPLES_MIN: Final = 3
"""A suite with fewer measurable files is not calibrated, because one file would decide the median."""
CORRECTION_MAX: Final = 2.5
"""Unchanged tests have needed up to 2.2 times their recorded time. A larger factor counts as a regression."""


def slowdown(rounds: int = 1) -> float:
    """Run the calibration loop, and return how many times slower this machine is than the reference."""
    started = time.thread_time()
    counts: dict[str, int] = {}
    for number in range(20_000 * rounds):
        key = str(number % 997)
        counts[key] = counts.get(key, 0) + len(key)
    return (time.thread_time() - started) / rounds / REFERENCE_LOOP_S


def recorded() -> dict[str, dict[str, float]]:
    """Return the recorded reference seconds, by suite and file."""
    return json.loads(RECORDED.read_text())


def record(suite: str, cpu_s: Mapping[str, float]) -> None:
    """Replace the recorded times of one suite."""
    times = recorded() | {suite: {file: round(seconds, 1) for file, seconds in cpu_s.items()}}
    RECORDED.write_text(json.dumps(times, indent=1, sort_keys=True) + "\n")


def calibrated(cpu_s: Mapping[str, float], *, before: Mapping[str, float]) -> dict[str, float]:
    """Divide the times by the factor by which the median file exceeds its recorded time.

    Most files do not change between recordings, so that factor describes the machine. New files, and files that grew
    more than the others, still raise the total. If all files slow down equally, the total rises only once the slowdown
    exceeds `CORRECTION_MAX`.
    """
    ratios = [cpu_s[file] / before[file] for file in cpu_s if before.get(file, 0) >= MEASURABLE_S]
    factor = min(max(statistics.median(ratios), 1), CORRECTION_MAX) if len(ratios) >= SAMPLES_MIN else 1
    return {file: seconds / factor for file, seconds in cpu_s.items()}


def overrun(cpu_s: Mapping[str, float], *, budget_s: float, before: Mapping[str, float]) -> str | None:
    """Return a message that names the files that grew most, or None if the tier is within its budget."""
    total_s = sum(cpu_s.values())
    if total_s <= budget_s:
        return None
    growth = {file: seconds - before.get(file, 0) for file, seconds in cpu_s.items()}
    grown = sorted((file for file in growth if growth[file] > 0), key=lambda file: -growth[file])
    return "\n".join(
        [
            f"The tier used {total_s:.0f} CPU seconds, and its budget is {budget_s:.0f}. These files grew most:",
            *(
                f"    {file}: from {before.get(file, 0):.1f} to {cpu_s[file]:.1f} s"
                for file in grown[:FILES_NAMED_MAX]
            ),
            "  Make their tests cheaper, or move slow tests to a shard (see docs/internals/testing.md).",
        ]
    )
