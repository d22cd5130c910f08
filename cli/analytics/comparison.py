"""The `analytics compare` command. It prints a one-sentence summary, then the causes, then the numbers."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, Unpack

import click

from cli.analytics.common import call_analytics, period_options, print_freshness, report_if_unknown
from cli.analytics.formatting import (
    NO_VALUE,
    number_text,
    period_text,
    print_columns,
    print_line,
    seconds_text,
    share_text,
)
from cli.analytics.insights import kind_text
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json
from cli.ui.text import abbreviate_list, count_text
from thaiyyal.api.analytics.queries import JsonObject, Period

Format = Callable[[float | None], str]

_SIGNIFICANT: Final = ("higher", "lower")
_causes_max: Final = 5
_CAUSE_SHARE_MIN: Final = 0.05
"""The smallest cause to show, as a fraction of the largest.

With many executions even tiny changes are significant, and they would bury the important ones.
"""


class DurationChangeCause(NamedTuple):
    """A cause of the change in mean duration, and its contribution in seconds."""

    seconds: float
    text: str


def _versions(context: click.Context, parameter: click.Parameter, text: str | None) -> tuple[int, int] | None:
    if text is None:
        return None
    two = re.fullmatch(r" *v?([1-9][0-9]{0,8}) *, *v?([1-9][0-9]{0,8}) *", text)
    if two is None or two[1] == two[2]:
        raise click.BadParameter(f"{text!r} is not two different versions, such as 3,4")
    return int(two[1]), int(two[2])


def _periods(context: click.Context, parameter: click.Parameter, text: str | None) -> tuple[str, str] | None:
    if text is None:
        return None
    first, _, second = (each.strip() for each in text.partition(","))
    if not first or not second or "," in second:
        raise click.BadParameter(f"{text!r} is not two periods, such as 2026-11,2026-12")
    return first, second


@click.command("compare")
@click.argument("workflow")
@click.option("--versions", metavar="A,B", callback=_versions, help="Two versions to compare, such as 3,4.")
@click.option(
    "--periods",
    metavar="A,B",
    callback=_periods,
    help="Two periods to compare, each written as 2026-11, 2026-W48, 2026-11-03 or 2026-11-01..2026-11-07.",
)
@period_options
@click.option(
    "--all", "everything", is_flag=True, help="Also show the figures for each step and time category."
)
@node_option
@json_option
def compare_command(
    workflow: str,
    versions: tuple[int, int] | None,
    periods: tuple[str, str] | None,
    everything: bool,
    addresses: list[str],
    as_json: bool,
    **period: Unpack[Period],
) -> None:
    """Show whether WORKFLOW has become slower, and in which step.

    Without --versions or --periods, the last 7 days (or --last) are compared with the preceding period of the same
    length. A difference whose confidence interval contains zero is not significant.

    Up to five causes are listed. A cause whose effect is under 5% of the largest is omitted.

    \b
    Example:
      thaiyyal-node analytics compare order --versions 3,4
    """
    found = call_analytics(
        addresses, lambda analytics: analytics.compare(workflow, versions=versions, periods=periods, **period)
    )
    counts = found["a"]["executions"], found["b"]["executions"]
    if as_json:
        print_json(found)
    elif any(counts):
        print_comparison(found, everything=everything)
    if not all(counts) and (any(counts) or not report_if_unknown(addresses, workflow)):
        empty = [_side_text(found[side]) for side in "ab" if not found[side]["executions"]]
        note(f"no executions {' nor '.join(empty)}; {_empty_hint(versions is not None)}")
    print_freshness(found["complete_until"], found["gaps"], as_json=as_json)


def _empty_hint(of_versions: bool) -> str:
    if of_versions:
        return "`thaiyyal-node analytics sql 'select distinct workflow, version from executions'` lists them"
    return "try another --last, such as 1h, or --versions 1,2; `thaiyyal-node analytics workflows` shows the dates"


def _side_text(side: JsonObject) -> str:
    period = period_text(side["since"], side["until"])
    if side["version"] is None:
        return period
    return f"of version {side['version']}" + (f" {period}" if side["since"] or side["until"] else "")


def print_comparison(found: JsonObject, *, everything: bool = False) -> None:
    """Print a comparison. At least one side must have executions."""
    a, b = found["a"], found["b"]
    names = ("BEFORE", "AFTER")
    if a["version"] != b["version"]:
        names = (f"V{a['version']}", f"V{b['version']}")
    elif (a["since"] or "") > (b["since"] or ""):
        names = ("FIRST", "SECOND")
    print_line(headline(found), "bold")
    causes = causes_of(found) if found["mean_s"]["verdict"] != "too_few" else []
    amounts = [_signed(seconds_text, cause.seconds) for cause in causes]
    for amount, cause in zip(amounts, causes, strict=True):
        print_line(f"  {amount:>{max(map(len, amounts))}}  {cause.text}")
    if _is_mix_alone(found):
        print_line("The cause is how often steps run. Their speed shows no significant difference.")
    failures = found["failure_rate"]
    if failures["verdict"] in _SIGNIFICANT:
        more = "More" if failures["verdict"] == "higher" else "Fewer"
        print_line(f"{more} of them fail: {_against(share_text, failures)}.", "bold")
    print_line("")
    for name, side in zip(names, (a, b), strict=True):
        label = name.lower().ljust(max(map(len, names)))
        print_line(f"{label}  {count_text(side['executions'], 'execution')} {_side_text(side)}")
    if a["executions"] and b["executions"]:
        print_line("")
        _print_figures(found, names, everything=everything)


def _is_mix_alone(found: JsonObject) -> bool:
    """Return whether the change comes from how often steps run, such as larger orders, and not from their speed."""
    verdict, split = found["mean_s"]["verdict"], found["split"]
    if (
        verdict not in _SIGNIFICANT
        or split["mix"]["verdict"] != verdict
        or split["slower"]["verdict"] in _SIGNIFICANT
    ):
        return False
    return bool(abs(split["mix"]["difference"]) > abs(found["mean_s"]["difference"]) / 2)


def headline(found: JsonObject) -> str:
    """Summarize the comparison in one sentence."""
    mean, name = found["mean_s"], found["workflow"]
    if found["a"]["version"] != found["b"]["version"]:
        name = f"version {found['b']['version']} of {name}"
    if mean["verdict"] == "too_few":
        return f"{found['workflow']}: {mean['text']}."
    if mean["verdict"] not in _SIGNIFICANT:
        return f"{name}: {mean['text']} in the mean, {_against(seconds_text, mean)}."
    word = "slower" if mean["verdict"] == "higher" else "faster"
    part = f" ({mean['difference'] / mean['a'] * 100:+,.0f} %)" if mean["a"] else ""
    return f"{name} is {word}: a mean of {_against(seconds_text, mean)}{part}."


def causes_of(found: JsonObject) -> list[DurationChangeCause]:
    """Return the main causes, largest first: significant changes in steps that affect the critical path."""
    causes, alone = [], []
    for step in found["steps"]:
        if not step["attempts_a"] or not step["attempts_b"]:
            alone.append(f"{step['step']} is {'gone' if step['attempts_a'] else 'new'}")
            continue
        time, often = step["time_per_attempt_s"], step["attempts_per_execution"]
        details = (
            [f"an attempt takes {_against(seconds_text, time)}"] if _is_pace_change_relevant(step) else []
        )
        if often["verdict"] in _SIGNIFICANT:
            details.append(f"attempts per execution: {_against(number_text, often)}")
        if details:
            causes.append(
                DurationChangeCause(step["slower_s"] + step["mix_s"], f"{step['step']}: {'; '.join(details)}")
            )
        elif found["mean_s"]["verdict"] in _SIGNIFICANT:
            # This step is unchanged, but a parallel step changed.
            how = "more" if step["mix_s"] > 0 else "less"
            causes.append(DurationChangeCause(step["mix_s"], f"{step['step']}: executions wait {how} for it"))
    split = found["split"]
    if alone:
        causes.append(DurationChangeCause(split["other_steps_s"], abbreviate_list(alone)))
    if found["mean_s"]["verdict"] in _SIGNIFICANT:
        causes.append(
            DurationChangeCause(split["outside_steps_s"], "outside of steps: whole executions wait")
        )
    causes.sort(key=lambda cause: -abs(cause.seconds))
    greatest = max(abs(each) for each in (found["mean_s"]["difference"], *(c.seconds for c in causes)))
    return [cause for cause in causes[:_causes_max] if abs(cause.seconds) > greatest * _CAUSE_SHARE_MIN]


def _is_pace_change_relevant(step: JsonObject) -> bool:
    """Return whether a step's change in speed is significant, and not dwarfed by a change in how often it runs."""
    is_significant = step["time_per_attempt_s"]["verdict"] in _SIGNIFICANT
    return is_significant and abs(step["slower_s"]) >= abs(step["mix_s"]) * _CAUSE_SHARE_MIN


def _against(text: Format, difference: JsonObject) -> str:
    return f"{text(difference['b'])}, against {text(difference['a'])}"


def _print_figures(found: JsonObject, names: Sequence[str], *, everything: bool) -> None:
    rows = [
        _row("mean", seconds_text, found["mean_s"]),
        _row("median", seconds_text, found["median_s"]),
        _row("failed", share_text, found["failure_rate"]),
    ]
    least_s = abs(found["mean_s"]["difference"] or 0.0) * _CAUSE_SHARE_MIN
    rows[1:1] = [
        _row(f"  {kind_text(kind['kind'])}", seconds_text, kind["mean_s"])
        for kind in found["kinds"]
        if everything
        or (kind["mean_s"]["verdict"] in _SIGNIFICANT and abs(kind["mean_s"]["difference"]) >= least_s)
    ]
    if everything and found["split"] is not None:
        rows.append(_row("mean, due to step speed", seconds_text, found["split"]["slower"]))
        rows.append(_row("mean, due to step frequency", seconds_text, found["split"]["mix"]))
    for step in found["steps"] if everything else ():
        rows.append(_row(f"{step['step']}: an attempt", seconds_text, step["time_per_attempt_s"]))
        rows.append(_row(f"{step['step']}: attempts", number_text, step["attempts_per_execution"]))
    interval = f"{found['confidence'] * 100:g} % INTERVAL"
    print_columns(("", *names, "CHANGE", interval), rows, left=(0, 4), drops=("CHANGE",))
    if not everything and found["steps"]:
        note("add --all for the figures of each step")


def _row(label: str, text: Format, difference: JsonObject) -> tuple[str, ...]:
    interval = "too few to tell" if difference["verdict"] == "too_few" else difference["text"]
    if difference["verdict"] in _SIGNIFICANT:
        interval = f"{_signed(text, difference['low'])} to {_signed(text, difference['high'])}"
    return (
        label,
        text(difference["a"]),
        text(difference["b"]),
        _signed(text, difference["difference"]),
        interval,
    )


def _signed(text: Format, value: float | None) -> str:
    return NO_VALUE if value is None else ("+" if value > 0 else "") + text(value)


COMMANDS: Final = (compare_command,)
