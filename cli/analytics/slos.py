"""The `analytics slos` commands, which manage SLOs: put, list, show and delete."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Any, Final

import click

from cli.analytics.common import all_tenants_option, call_analytics, print_freshness
from cli.analytics.formatting import (
    NO_VALUE,
    minute_text,
    number_text,
    print_columns,
    print_line,
    print_list,
    share_text,
)
from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json, report_result
from cli.ui.text import age_text, count_text, one_line
from node.language.durations import DurationInvalid, parse_duration_or_days
from node.language.request_times import duration_s
from thaiyyal.api.analytics.queries import JsonObject

_DAY_S: Final = 86400
_SHARE: Final = re.compile(r"([0-9]{0,3}[.,]?[0-9]{1,12})\s*(%?)")


def _share(context: click.Context, parameter: click.Parameter, text: str) -> float:
    found = _SHARE.fullmatch(text.strip())
    if found is None:
        raise click.BadParameter(f"{text!r} is not a percentage; write 99%, 99.9% or 0.99")
    number = Decimal(found[1].replace(",", "."))
    if not found[2] and 1 < number < 100:
        raise click.BadParameter(f"{text!r} is more than 100%; write {number}% or {number / 100}")
    share = number / 100 if found[2] else number
    if not Decimal("0.01") <= share <= Decimal("0.999999"):
        raise click.BadParameter(f"{text!r} is not from 1% to 99.9999%; an SLO must allow some misses")
    return float(share)


class _DurationType(click.ParamType):  # type: ignore[type-arg]  # Not generic in older click releases.
    """A duration such as `500ms`, `60s`, `1h30m` or `4w`, from `least_s` to 366 days."""

    name = "duration"

    def __init__(self, least_s: float) -> None:
        self._least_s = least_s

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Parse the duration into seconds."""
        try:
            seconds = duration_s(value)
        except ValueError:
            try:
                seconds = parse_duration_or_days(value.strip()) / 1e9
            except DurationInvalid as error:
                self.fail(str(error), param, ctx)
        if not self._least_s <= seconds <= 366 * _DAY_S:
            self.fail(f"{value!r} is not from {span_text(self._least_s)} to 366d", param, ctx)
        return seconds


def span_text(seconds: float) -> str:
    """Format a duration exactly, in a form that the options accept."""
    for size, unit in ((_DAY_S, "d"), (3600, "h"), (60, "m")):
        if seconds % size == 0 and seconds > 60:
            return f"{seconds // size:.0f}{unit}"
    return f"{seconds * 1000:.12g}ms" if seconds < 1 else f"{seconds:.12g}s"


slo_command = CommandGroup(
    "slos", help="Manage workflow SLOs, with their error budgets and burn rates.", default_verb="list"
)


@slo_command.command("list")
@all_tenants_option
@node_option
@json_option
def list_command(all_tenants: bool, addresses: list[str], as_json: bool) -> None:
    """List SLOs and their status.

    At a burn rate of 1, the error budget lasts exactly as long as the SLO's period.

    The status is met, burning, missed (the error budget is spent) or idle.

    \b
    Example:
      thaiyyal-node analytics slos list
    """
    _list(addresses, all_tenants=all_tenants, as_json=as_json)


def _list(addresses: list[str], *, all_tenants: bool, as_json: bool) -> None:
    found = call_analytics(addresses, lambda analytics: analytics.slos(all_tenants=all_tenants))
    slos = found["items"]
    if as_json:
        print_json(found)
    elif not slos:
        note("no SLOs yet; set one with: thaiyyal-node analytics slos set WORKFLOW --within 60s --share 99%")
        return
    else:
        headings = ("GOAL", "STATE", "WANTED", "MET", "BUDGET LEFT", "BURN 5M", "BURN 1H", "BURN 6H")
        rows = [(f"{slo['tenant']}/" * all_tenants + slo["name"], *_cells(slo)) for slo in slos]
        print_list(headings, rows, left=(0, 1, 2), drops=("BURN 6H", "MET", "WANTED", "BURN 1H"))
        for slo in slos:
            if problem := notify_problem(slo):
                note(f"{slo['name']}: {problem}")
    print_freshness(found["complete_until"], found["gaps"], as_json=as_json)


def _cells(slo: JsonObject) -> tuple[str, ...]:
    status = slo["standing"]
    windows = {each["window"]: each for burn in status["burns"] for each in (burn["short"], burn["long"])}
    rates = [_rate(windows[name]) if name in windows else NO_VALUE for name in ("5m", "1h", "6h")]
    within = f" in {span_text(slo['within_s'])}" if slo["within_s"] else ""
    target = f"{_target_text(slo)}{within}, {span_text(slo['over_s'])}"
    return slo_state(slo), target, share_text(status["share"]), _budget(status), *rates


def _rate(window: JsonObject) -> str:
    return number_text(window["rate"]) if window["executions"] else NO_VALUE


def _target_text(slo: JsonObject) -> str:
    return f"{slo['share'] * 100:.10g} %"


def _budget(status: JsonObject) -> str:
    return "spent" if status["budget_left"] < 0 else share_text(status["budget_left"])


def slo_state(slo: JsonObject) -> str:
    """Return `burning`, `missed` (the error budget is spent), `met`, or `idle` (no executions)."""
    if slo["burning"]:
        return "burning"
    if not slo["standing"]["executions"]:
        return "idle"
    return "missed" if slo["standing"]["budget_left"] < 0 else "met"


def notify_problem(slo: JsonObject) -> str:
    """Return why the notification for an ongoing breach failed, or "" if it did not."""
    breach = slo["breach"]
    if not breach or breach["until"] or not breach["problem"]:
        return ""
    return one_line(f"{slo['notify']} cannot be started: {breach['problem']}")


def _terms(slo: JsonObject) -> str:
    within = f" within {span_text(slo['within_s'])}" if slo["within_s"] else ""
    return f"{_target_text(slo)} of {slo['workflow']} complete{within}, over {span_text(slo['over_s'])}"


@slo_command.command("set")
@click.argument("name")
@click.option(
    "--share",
    required=True,
    metavar="SHARE",
    callback=_share,
    help="Share of executions that must complete, such as 99%.",
)
@click.option(
    "--within", "within_s", type=_DurationType(0.001), help="Time limit, such as 60s.  [default: none]"
)
@click.option(
    "--over",
    "over_s",
    type=_DurationType(3600),
    default="28d",
    show_default=True,
    help="Length of the rolling window.",
)
@click.option("--notify", metavar="WORKFLOW", help="Workflow to start once for each breach.")
@click.option("--workflow", metavar="ID", help="Workflow to measure.  [default: NAME]")
@change_request_options
@node_option
@json_option
def put_command(name: str, addresses: list[str], as_json: bool, **terms: Any) -> None:
    """Create or replace an SLO for the registered workflow NAME.

    \b
    Examples:
      thaiyyal-node analytics slos set order --within 60s --share 99% \\
        --over 28d --notify tell-the-team
    """
    slo = call_analytics(addresses, lambda analytics: analytics.put_slo(name, **terms))
    if as_json:
        print_json(slo)
    else:
        notification = (
            f"a breach starts {slo['notify']}"
            if slo["notify"]
            else "a breach sends no alert without --notify"
        )
        note(f"SLO {slo['name']}: {_terms(slo)}; {notification}")
        if slo["standing"] is not None:
            note(f"{slo_state(slo)}: {_progress_text(slo['standing'])}")
    if slo["standing"] is not None:
        print_freshness(slo["complete_until"], slo["gaps"], as_json=as_json)


def _progress_text(status: JsonObject) -> str:
    if not status["executions"]:
        return "no executions so far"
    met = f"{status['met']:,} of {count_text(status['executions'], 'execution')} have met it"
    left = "the budget is spent" if status["budget_left"] < 0 else f"{_budget(status)} of the budget is left"
    return f"{met} ({share_text(status['share'])}); {left}"


@slo_command.command("show")
@click.argument("name")
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show an SLO's misses, burn rates and most recent breach.

    \b
    Example:
      thaiyyal-node analytics slos show order
    """
    slo = call_analytics(addresses, lambda analytics: analytics.slo(name))
    if as_json:
        print_json(slo)
    else:
        _print_slo(slo)
    print_freshness(slo["complete_until"], slo["gaps"], as_json=as_json)


def _print_slo(slo: JsonObject) -> None:
    status, breach = slo["standing"], slo["breach"]
    print_line(
        f"{slo['name']}  {slo_state(slo)}", "bold red" if slo_state(slo) in ("burning", "missed") else "bold"
    )
    print_line(f"goal     {_terms(slo)}")
    print_line(f"so far   {_progress_text(status)}")
    miss_kinds = {"failed": "failed", "slow": "ended too late", "late": "running and overdue"}
    if status["missed"]:
        print_line(
            f"missed   {', '.join(f'{status[kind]:,} {words}' for kind, words in miss_kinds.items() if status[kind])}"
        )
    print_line(f"notify   {slo['notify'] or 'nobody'}")
    if breach:
        end = f"until {minute_text(breach['until'])} UTC" if breach["until"] else "UTC, ongoing"
        print_line(f"breach   from {minute_text(breach['since'])} {end}")
        if breach["execution_id"]:
            print_line(f"alert    {breach['execution_id']}")
        elif breach["problem"]:
            print_line(f"no alert {breach['problem']}")
    print_line(f"changed  {age_text(slo['changed_at'])} by {slo['changed_by']}")
    print_line("")
    rows = [
        (
            window["window"],
            f"{window['executions']:,}",
            f"{window['missed']:,}",
            _rate(window),
            number_text(burn["threshold"]),
            "burns" if burn["burning"] else "",
        )
        for burn in status["burns"]
        for window in (burn["short"], burn["long"])
    ]
    print_columns(("LAST", "EXECUTIONS", "MISSED", "BURN RATE", "THRESHOLD", ""), rows, left=(0, 5))


@slo_command.command("delete")
@click.argument("name")
@change_request_options
@node_option
@json_option
def delete_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Delete an SLO.

    \b
    Example:
      thaiyyal-node analytics slos delete order
    """
    call_analytics(addresses, lambda analytics: analytics.delete_slo(name))
    report_result(f"the SLO {one_line(name)} is deleted", {"deleted": name}, as_json=as_json)


COMMANDS: Final = (slo_command,)
