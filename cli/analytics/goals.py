"""`analytics goal`: put, list, show, delete."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Any, Final

import click

from cli.analytics.asking import all_tenants_option, asked, tell_freshness
from cli.analytics.showing import (
    NOTHING,
    counted,
    minute_text,
    number_text,
    print_columns,
    print_list,
    say,
    share_text,
)
from cli.held import held_options
from cli.options import Group, duration_s, json_option, node_option
from cli.output import age_text, note, one_line, print_json
from thaiyyal.analytics import Answer
from workflow.durations import DurationInvalid, parse_duration_or_days

_DAY_S: Final = 86400
_SHARE: Final = re.compile(r"([0-9]{0,3}[.,]?[0-9]{1,12})\s*(%?)")


def _share(context: click.Context, parameter: click.Parameter, text: str) -> float:
    found = _SHARE.fullmatch(text.strip())
    if found is None:
        raise click.BadParameter(f"{text!r} is no share; write 99%, 99.9% or 0.99")
    number = Decimal(found[1].replace(",", "."))
    if not found[2] and 1 < number < 100:
        raise click.BadParameter(f"{text!r} is more than all; write {number}% or {number / 100}")
    share = number / 100 if found[2] else number
    if not Decimal("0.01") <= share <= Decimal("0.999999"):
        raise click.BadParameter(f"{text!r} is not from 1% to 99.9999%; a goal needs room for some misses")
    return float(share)


class _Span(click.ParamType):  # type: ignore[type-arg]  # older releases of click know of none
    """`500ms`, `60s`, `1h30m`, `4w` as seconds, from `least_s` to 366 days."""

    name = "duration"

    def __init__(self, least_s: float) -> None:
        self._least_s = least_s

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """As click."""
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
    """Exactly, as it can be typed."""
    for size, unit in ((_DAY_S, "d"), (3600, "h"), (60, "m")):
        if seconds % size == 0 and seconds > 60:
            return f"{seconds // size:.0f}{unit}"
    return f"{seconds * 1000:.12g}ms" if seconds < 1 else f"{seconds:.12g}s"


@click.group("goal", cls=Group, invoke_without_command=True)
@all_tenants_option
@node_option
@json_option
@click.pass_context
def goal_command(context: click.Context, all_tenants: bool, addresses: list[str], as_json: bool) -> None:
    """Goals of workflows, with their budgets and how fast these burn: put, list, show, delete."""
    if context.invoked_subcommand is None:
        _list(addresses, all_tenants=all_tenants, as_json=as_json)
    elif any(
        context.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE
        for name in context.params
    ):
        raise click.UsageError(f"options stand behind `{context.invoked_subcommand}`")


@goal_command.command("list")
@all_tenants_option
@node_option
@json_option
def list_command(all_tenants: bool, addresses: list[str], as_json: bool) -> None:
    """The goals, and how each stands. A burn rate of 1 uses up the budget just in time."""
    _list(addresses, all_tenants=all_tenants, as_json=as_json)


def _list(addresses: list[str], *, all_tenants: bool, as_json: bool) -> None:
    found = asked(addresses, lambda analytics: analytics.goals(all_tenants=all_tenants))
    goals = found["items"]
    if as_json:
        print_json(found)
    elif not goals:
        note("no goals yet; set one with: thaiyyal-node analytics goal put WORKFLOW --within 60s --share 99%")
        return
    else:
        headings = ("GOAL", "STATE", "WANTED", "MET", "BUDGET LEFT", "BURN 5M", "BURN 1H", "BURN 6H")
        rows = [(f"{goal['tenant']}/" * all_tenants + goal["name"], *_cells(goal)) for goal in goals]
        print_list(headings, rows, left=(0, 1, 2), drops=("BURN 6H", "MET", "WANTED", "BURN 1H"))
        for goal in goals:
            if problem := notify_problem(goal):
                note(f"{goal['name']}: {problem}")
    tell_freshness(found["complete_until"], found["gaps"], as_json=as_json)


def _cells(goal: Answer) -> tuple[str, ...]:
    standing = goal["standing"]
    windows = {each["window"]: each for burn in standing["burns"] for each in (burn["short"], burn["long"])}
    rates = [_rate(windows[name]) if name in windows else NOTHING for name in ("5m", "1h", "6h")]
    within = f" in {span_text(goal['within_s'])}" if goal["within_s"] else ""
    wanted = f"{_wanted(goal)}{within}, {span_text(goal['over_s'])}"
    return state_of(goal), wanted, share_text(standing["share"]), _budget(standing), *rates


def _rate(window: Answer) -> str:
    return number_text(window["rate"]) if window["executions"] else NOTHING


def _wanted(goal: Answer) -> str:
    return f"{goal['share'] * 100:.10g} %"


def _budget(standing: Answer) -> str:
    return "spent" if standing["budget_left"] < 0 else share_text(standing["budget_left"])


def state_of(goal: Answer) -> str:
    """`burning`; `missed`, its budget is spent; `met`; `idle`, without executions."""
    if goal["burning"]:
        return "burning"
    if not goal["standing"]["executions"]:
        return "idle"
    return "missed" if goal["standing"]["budget_left"] < 0 else "met"


def notify_problem(goal: Answer) -> str:
    """Why nobody is told of a breach that goes on; empty where all is well."""
    breach = goal["breach"]
    if not breach or breach["until"] or not breach["problem"]:
        return ""
    return one_line(f"{goal['notify']} cannot be started: {breach['problem']}")


def _terms(goal: Answer) -> str:
    within = f" within {span_text(goal['within_s'])}" if goal["within_s"] else ""
    return f"{_wanted(goal)} of {goal['workflow']} complete{within}, over {span_text(goal['over_s'])}"


@goal_command.command("put")
@click.argument("name")
@click.option("--share", required=True, metavar="SHARE", callback=_share, help="So many complete: 99%, 0.99.")
@click.option("--within", "within_s", type=_Span(0.001), help="So soon: 500ms, 60s, 2h. Else at all.")
@click.option(
    "--over", "over_s", type=_Span(3600), default="28d", show_default=True, help="Of so long a past."
)
@click.option("--notify", metavar="WORKFLOW", help="It is started once for each breach.")
@click.option("--workflow", metavar="ID", help="Of which workflow, where that is not NAME.")
@held_options
@node_option
@json_option
def put_command(name: str, addresses: list[str], as_json: bool, **terms: Any) -> None:
    """Set a goal for the registered workflow NAME, or replace it.

    \b
      thaiyyal-node analytics goal put order --within 60s --share 99% \\
        --over 28d --notify tell-the-team
    """
    goal = asked(addresses, lambda analytics: analytics.put_goal(name, **terms))
    if as_json:
        print_json(goal)
    else:
        told = (
            f"a breach starts {goal['notify']}"
            if goal["notify"]
            else "without --notify a breach starts nothing"
        )
        note(f"the goal {goal['name']}: {_terms(goal)}; {told}")
        if goal["standing"] is not None:
            note(f"{state_of(goal)}: {_so_far(goal['standing'])}")
    if goal["standing"] is not None:
        tell_freshness(goal["complete_until"], goal["gaps"], as_json=as_json)


def _so_far(standing: Answer) -> str:
    if not standing["executions"]:
        return "no executions so far"
    met = f"{standing['met']:,} of {counted(standing['executions'], 'execution')} have met it"
    left = (
        "the budget is spent" if standing["budget_left"] < 0 else f"{_budget(standing)} of the budget is left"
    )
    return f"{met} ({share_text(standing['share'])}); {left}"


@goal_command.command("show")
@click.argument("name")
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """One goal: how it is missed, its burn rates, and its last breach."""
    goal = asked(addresses, lambda analytics: analytics.goal(name))
    if as_json:
        print_json(goal)
    else:
        _print_goal(goal)
    tell_freshness(goal["complete_until"], goal["gaps"], as_json=as_json)


def _print_goal(goal: Answer) -> None:
    standing, breach = goal["standing"], goal["breach"]
    say(
        f"{goal['name']}  {state_of(goal)}", "bold red" if state_of(goal) in ("burning", "missed") else "bold"
    )
    say(f"goal     {_terms(goal)}")
    say(f"so far   {_so_far(standing)}")
    ways = {"failed": "failed", "slow": "ended too late", "late": "under way and too late"}
    if standing["missed"]:
        say(
            f"missed   {', '.join(f'{standing[way]:,} {words}' for way, words in ways.items() if standing[way])}"
        )
    say(f"notify   {goal['notify'] or 'nobody'}")
    if breach:
        end = f"until {minute_text(breach['until'])} UTC" if breach["until"] else "UTC, and it goes on"
        say(f"breach   from {minute_text(breach['since'])} {end}")
        if breach["execution_id"]:
            say(f"told by  {breach['execution_id']}")
        elif breach["problem"]:
            say(f"not told {breach['problem']}")
    say(f"changed  {age_text(goal['changed_at'])} by {goal['changed_by']}")
    say("")
    rows = [
        (
            window["window"],
            f"{window['executions']:,}",
            f"{window['missed']:,}",
            _rate(window),
            number_text(burn["threshold"]),
            "burns" if burn["burning"] else "",
        )
        for burn in standing["burns"]
        for window in (burn["short"], burn["long"])
    ]
    print_columns(("LAST", "EXECUTIONS", "MISSED", "BURN RATE", "THRESHOLD", ""), rows, left=(0, 5))


@goal_command.command("delete")
@click.argument("name")
@held_options
@node_option
def delete_command(name: str, addresses: list[str]) -> None:
    """Forget a goal."""
    asked(addresses, lambda analytics: analytics.delete_goal(name))
    note(f"the goal {one_line(name)} is deleted")


COMMANDS: Final = (goal_command,)
