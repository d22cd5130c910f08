"""The `analytics time`, `paths` and `anomalies` commands."""

from __future__ import annotations

import itertools
import sys
from typing import Final, Unpack

import click

from cli.analytics.common import (
    call_analytics,
    explain_empty_result,
    period_options,
    print_freshness,
    report_if_unknown,
)
from cli.analytics.formatting import (
    NO_VALUE,
    period_text,
    print_columns,
    print_line,
    print_list,
    seconds_text,
    share_text,
)
from cli.common.options import json_option, node_option
from cli.ui.hints import repeat_command_with
from cli.ui.output import note, print_json
from cli.ui.paging import note_limit_reached
from cli.ui.text import count_text, one_line
from thaiyyal.api.analytics.queries import JsonObject, Period

KINDS: Final = {
    "queued": "waiting for a worker",
    "limited": "waiting for a limit",
    "waited": "waiting outside",
    "ran": "running",
    "retried": "trying again",
}
_slowest_shown_max: Final = 3
_variants_max: Final = 10_000
_anomalies_max: Final = 500


def kind_text(kind: str) -> str:
    """Return the label of a time category. An unknown category from a newer node is shown by its name."""
    return KINDS.get(kind, kind)


def _heading(found: JsonObject) -> str:
    version = f", version {found['version']}" if found["version"] else ""
    count = count_text(found["executions"], "execution")
    return f"{found['workflow']}{version}: {count} {period_text(found['since'], found['until'])}"


@click.command("time")
@click.argument("workflow")
@period_options
@click.option("--limit", type=click.IntRange(1), default=15, show_default=True, metavar="N", help="Steps.")
@node_option
@json_option
def time_command(
    workflow: str, limit: int, addresses: list[str], as_json: bool, **period: Unpack[Period]
) -> None:
    """Show where WORKFLOW spends its time, by category and by step.

    Only the critical path counts, so parallel steps are not counted twice and the rows of each table add up to the
    mean.

    \b
    Example:
      thaiyyal-node analytics time order --last 7d
    """
    found = call_analytics(addresses, lambda analytics: analytics.time(workflow, **period))
    if as_json:
        print_json(found)
    elif found["executions"]:
        print_time(found, limit)
    if not found["executions"]:
        explain_empty_result(addresses, workflow, period)
    if found["sampled"]:
        note(one_line(found["sampled"]["text"]))
    print_freshness(found["complete_until"], found["gaps"], as_json=as_json)


def print_time(found: JsonObject, limit: int) -> None:
    """Print a time breakdown that has at least one execution."""
    print_line(_heading(found) + (f", {found['failed']:,} failed" if found["failed"] else ""), "bold")
    print_line(", ".join(f"{name} {seconds_text(found[f'{name}_s'])}" for name in ("mean", "median", "p95")))
    print_line("")
    kinds = [
        (kind_text(k["kind"]), seconds_text(k["mean_s"]), share_text(k["share"])) for k in found["kinds"]
    ]
    print_columns(("TIME GOES INTO", "MEAN", "SHARE"), kinds)
    steps = sorted(found["steps"], key=lambda step: -step["mean_s"])
    rows = [(s["step"], *_spent(s), f"{s['attempts']:,}", f"{s['failures']:,}") for s in steps[:limit]]
    if rest := steps[limit:]:
        fields = ("mean_s", "share", "attempts", "failures", *(f"{kind}_s" for kind in KINDS))
        sums = {field: sum(step[field] for step in rest) for field in fields}
        counts = f"{sums['attempts']:,}", f"{sums['failures']:,}"
        rows.append((f"({count_text(len(rest), 'more step')})", *_spent(sums), *counts))
    if found["outside_steps"]["mean_s"]:
        rows.append(("(outside of steps)", *_spent(found["outside_steps"]), "", ""))
    if rows:
        print_line("")
        headings = ("STEP", "MEAN", "SHARE", "MOSTLY", "ATTEMPTS", "FAILED")
        print_columns(headings, rows, left=(0, 3), drops=("ATTEMPTS", "FAILED", "SHARE"))
    print_line("")
    slowest = found["slowest"][:_slowest_shown_max]
    took = [(each["id"], seconds_text(each["duration_s"]), each["status"]) for each in slowest]
    print_columns(("SLOWEST", "DURATION", "STATUS"), took, left=(0, 2))


def _spent(part: JsonObject) -> tuple[str, str, str]:
    mostly = max(KINDS, key=lambda kind: part[f"{kind}_s"])
    words = KINDS[mostly] if part["mean_s"] else "never waited for"
    return seconds_text(part["mean_s"]), share_text(part["share"]), words


@click.command("paths")
@click.argument("workflow")
@period_options
@click.option(
    "--limit",
    type=click.IntRange(1, _variants_max),
    default=20,
    show_default=True,
    metavar="N",
    help="Number of paths to show. The rest are combined in one row.",
)
@node_option
@json_option
def paths_command(
    workflow: str, limit: int, addresses: list[str], as_json: bool, **period: Unpack[Period]
) -> None:
    """Show the paths that executions of WORKFLOW took.

    Each path has its frequency, duration and failures. Steps are listed in the order in which they started. A step in a
    loop is listed once with its count, such as `item ×3–40`.

    \b
    Example:
      thaiyyal-node analytics paths order --limit 5
    """
    found = call_analytics(addresses, lambda analytics: analytics.paths(workflow, limit=limit, **period))
    if as_json:
        print_json(found)
    elif found["executions"]:
        print_paths(found)
    if not found["executions"]:
        explain_empty_result(addresses, workflow, period)
    elif not as_json and found["rare"]["variants"] and len(found["variants"]) == limit < _variants_max:
        more = min(_variants_max, limit + found["rare"]["variants"])
        note(f"to include rare paths: {repeat_command_with('--limit', str(more))}")
    if not found["are_quantiles_exact"]:
        note("median and p95 are approximate; those of a shorter period are exact")
    print_freshness(found["complete_until"], found["gaps"], as_json=as_json)


def print_paths(found: JsonObject) -> None:
    """Print a path analysis that has at least one execution."""
    rare = found["rare"]
    if sys.stdout.isatty():
        print_line(
            f"{_heading(found)}, {count_text(len(found['variants']) + rare['variants'], 'path')}", "bold"
        )
    rows = [
        (*_taken(each), seconds_text(each["median_s"]), seconds_text(each["p95_s"]), path_text(each))
        for each in found["variants"]
    ]
    if rare["variants"]:
        text = f"({count_text(rare['variants'], 'rare path')}, mean {seconds_text(rare['mean_s'])})"
        rows.append((*_taken(rare), NO_VALUE, NO_VALUE, text))
    print_list(("COUNT", "SHARE", "FAILED", "MEDIAN", "P95", "PATH"), rows, left=(5,), drops=("P95", "SHARE"))


def _taken(variant: JsonObject) -> tuple[str, str, str]:
    return str(variant["executions"]), share_text(variant["share"]), str(variant["failed"])


def path_text(variant: JsonObject) -> str:
    """Format a path as `check > item ×3–40 > pay`. Consecutive repeats in an imported log are collapsed too."""
    loops = {loop["step"]: (loop["min"], loop["max"]) for loop in variant["loops"]}
    parts = []
    for step, same in itertools.groupby(variant["steps"]):
        count = len(list(same))
        least, most = loops.get(step, (count, count))
        parts.append(
            step if least == most == 1 else f"{step} ×{least}" + (f"–{most}" if most > least else "")
        )
    return " > ".join(parts) or "(no step started)"


@click.command("anomalies")
@click.argument("workflow", required=False)
@period_options
@click.option(
    "--limit",
    type=click.IntRange(1, _anomalies_max),
    default=20,
    show_default=True,
    metavar="N",
    help="The newest.",
)
@node_option
@json_option
def anomalies_command(
    workflow: str | None, limit: int, addresses: list[str], as_json: bool, **period: Unpack[Period]
) -> None:
    """Show hours in which a step was unusually slow or often failed.

    Each hour is compared with the same hour of earlier weeks. Without WORKFLOW, all workflows are checked. The period
    can be at most 31 days.

    \b
    Example:
      thaiyyal-node analytics anomalies order --last 30d
    """
    found = call_analytics(addresses, lambda analytics: analytics.anomalies(workflow, limit=limit, **period))
    if as_json:
        print_json(found)
    else:
        print_anomalies(found)
    if workflow is not None and not found["hours_judged"] + found["hours_without_past"]:
        report_if_unknown(addresses, workflow)
    note_limit_reached(found["found"] > limit)
    print_freshness(found["complete_until"], found["gaps"], as_json=as_json)


def print_anomalies(found: JsonObject) -> None:
    """Print the anomalies. If there was too little data to evaluate, say that instead of reporting none."""
    for index, each in enumerate(found["anomalies"]):
        if index:
            print_line("")
        what = "was slower" if each["measure"] == "time" else "failed more often"
        print_line(
            f"{each['workflow']}: {each['step']} {what} {period_text(each['since'], each['until'])}", "bold"
        )
        print_line(f"  {each['text']}")
        for slow in each["slowest"][:_slowest_shown_max]:
            print_line(f"  {slow['id']}  {seconds_text(slow['took_s'])}")
    evaluated, without_baseline = found["hours_judged"], found["hours_without_past"]
    if not evaluated:
        why = "too little history" if without_baseline else "too few attempts"
        note(
            f"{why}: a step needs 50 attempts in an hour, and as many in the same hour of three of the six "
            "weeks before. `thaiyyal-node analytics compare WORKFLOW` needs less data"
        )
        return
    if not found["anomalies"]:
        note(
            f"no anomalies in {count_text(evaluated, 'hour')} of steps, {period_text(found['since'], found['until'])}"
        )
    if without_baseline:
        note(f"too little history to evaluate {count_text(without_baseline, 'more hour')} of steps")


COMMANDS: Final = (time_command, paths_command, anomalies_command)
