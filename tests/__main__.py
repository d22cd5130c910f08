"""Runs the test suites that `tests/suites.toml` defines.

python -m tests                 every tier (make test)
python -m tests unit kafka      only these tiers or shards
python -m tests --soak          every shard and endurance run (make soak)
python -m tests --list          the names of all suites
"""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from tests.runner import rotation, suites
from tests.runner.execution import RESULTS, Result, Runner
from tests.runner.suites import ROOT, Suite

FLAKY_MAX: Final = 3
TIERS_CPU_S_MAX: Final = 1800  # All that two cores provide in the 15 minutes of `make test`.
DISK_BYTES_MIN: Final = 4 << 30  # Each node preallocates 128 MiB.


def main() -> int:
    parser = argparse.ArgumentParser(
        "python -m tests", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("names", nargs="*", help="the tiers or shards to run")
    parser.add_argument("--soak", action="store_true", help="run every shard, unless some are named")
    parser.add_argument(
        "--ci", type=int, metavar="SECONDS", help="run the browser paths and the shards that fit"
    )
    parser.add_argument("--list", action="store_true", help="list the suites")
    arguments = parser.parse_args()
    try:
        known = suites.load()
    except ValueError as error:
        parser.error(str(error))
    if unknown := sorted(set(arguments.names) - known.keys()):
        parser.error(f"There is no suite named {', '.join(unknown)}. Choose from: {', '.join(known)}.")
    if arguments.list:
        for suite in known.values():
            duration = f"{suite.seconds} s" if suite.seconds else ""
            print(f"{suite.kind:10}{suite.name:24}{len(suite.files):4} files{duration:>8}  {suite.about}")
        return 0

    # A shell ignores SIGINT in background jobs, and the nodes that the tests interrupt would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if shutil.disk_usage(tempfile.gettempdir()).free < DISK_BYTES_MIN:
        print(
            f"{tempfile.gettempdir()} has less than 4 GiB free. If tests fail, set TMPDIR to a larger disk."
        )

    def of_kind(*kinds: str) -> list[Suite]:
        return [suite for suite in known.values() if suite.kind in kinds]

    runner, flaky_before = Runner(), []
    if arguments.ci is not None:
        flaky_before = [
            test for tier in of_kind("tier") for test in runner.last_report(tier).get("flaky", ())
        ]
        results = run_for_ci(runner, of_kind("ci"), of_kind("shard"), arguments.ci)
    else:
        default = of_kind("shard", "endurance") if arguments.soak else of_kind("tier")
        results = run_in_order(runner, [known[name] for name in arguments.names] or default)
    return summarize(results, flaky_before)


def run_in_order(runner: Runner, chosen: Sequence[Suite]) -> list[Result]:
    """Run the tiers of each stage side by side, and then each other suite alone."""
    results: list[Result] = []
    for stage in sorted({suite.stage for suite in chosen if suite.stage}):
        with ThreadPoolExecutor(len(chosen)) as pool:
            results += pool.map(runner.run, [suite for suite in chosen if suite.stage == stage])
    return results + [runner.run(suite) for suite in chosen if not suite.stage]


def run_for_ci(
    runner: Runner, always: Sequence[Suite], shards: Sequence[Suite], seconds: int
) -> list[Result]:
    """Run the suites of every CI run, and then as many shards as the time allows."""
    deadline = time.monotonic() + seconds
    results = [runner.run(suite) for suite in always]
    chosen = rotation.choose(
        shards,
        changed=rotation.changed_files(ROOT),
        commit_count=rotation.commit_count(ROOT),
        seconds_left=lambda: deadline - time.monotonic(),
    )
    results += (runner.run(shard, deadline=deadline) for shard in chosen)
    ran = {result.suite.name for result in results if not result.is_cut_short}
    skipped = ", ".join(shard.name for shard in shards if shard.name not in ran)
    print(f"\nShards that were skipped or cut short for lack of time: {skipped or 'none'}.")
    return results


def summarize(results: Sequence[Result], flaky_before: Sequence[str] = ()) -> int:
    """Print the summary, and return the exit status. `flaky_before` comes from `make test` in the same CI run."""
    print("\n=== Summary")
    for result in results:
        verdict = "FAILED" if result.failures else "cut" if result.is_cut_short else "ok"
        print(
            f"{result.suite.name:24}{verdict:7}{result.passed:6} tests{result.wall_s:6.0f} s{result.cpu_s:6.0f} CPU s"
        )
    skipped = sum((result.skipped for result in results), Counter[str]())
    flaky = [*flaky_before, *(test for result in results for test in result.flaky)]
    failures = [failure for result in results for failure in result.failures]
    if len(flaky) > FLAKY_MAX:
        failures.append(f"{len(flaky)} tests were flaky, and at most {FLAKY_MAX} are allowed.")
    if (cpu_s := sum(result.cpu_s for result in results if result.suite.kind == "tier")) > TIERS_CPU_S_MAX:
        failures.append(
            f"The tiers used {cpu_s:.0f} CPU seconds, and at most {TIERS_CPU_S_MAX} are allowed. "
            "Make the slowest tests cheaper, or mark them as slow."
        )
    _print_list("Skipped tests:", (f"{count} x {reason}" for reason, count in skipped.most_common()))
    _print_list(f"Flaky tests, which failed and then passed (the logs are in {RESULTS}):", flaky)
    _print_list(f"Failures (the logs are in {RESULTS}):", failures)
    print(
        f"{sum(result.passed for result in results)} passed, {len(failures)} failed, {skipped.total()} skipped"
    )
    return 1 if failures else 0


def _print_list(title: str, lines: Iterable[str]) -> None:
    if lines := list(lines):
        print(title, *lines, sep="\n  ")


if __name__ == "__main__":
    sys.exit(main())
