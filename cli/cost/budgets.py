"""The `cost budgets set` command, which sets, shows or removes a budget, and `cost budgets`, which lists them."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import Any, Final

import click

from cli.analytics.formatting import NO_VALUE, minute_text, print_line, print_list, share_text
from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.cost.report import TENANT_VARIABLE
from cli.ui.output import note, print_json
from cli.ui.text import age_text, count_text, one_line, range_text
from thaiyyal.api import cost
from thaiyyal.client import Client

Budget = Mapping[str, Any]

_NONE: Final = "none"
_AMOUNT: Final = re.compile(r"[0-9]{1,9}(\.[0-9]{1,9})?")
_SHARE: Final = re.compile(r"([0-9]{0,3}\.?[0-9]{1,6})\s*(%?)")
_ACTION_TEXTS: Final = {
    "hold": "new executions are queued",
    "refuse": "new executions are refused",
    "nothing": "executions continue",
}
_UNPRICED: Final = (
    "there is no price list, so nothing is spent and no budget stops anything; set one with: "
    "thaiyyal-node cost prices set prices.toml"
)


def _amount(context: click.Context, parameter: click.Parameter, text: str | None) -> str | None:
    if text is None:
        return None
    if not _AMOUNT.fullmatch(text) or not Decimal(text):
        raise click.BadParameter(
            f"{text!r} is not a valid amount; write a number above 0 and below a billion, such as 12.50, without "
            "a currency (the price list sets it)"
        )
    return f"{Decimal(text):f}"


def _warn(context: click.Context, parameter: click.Parameter, text: str | None) -> float | str | None:
    if text is None or text == _NONE:
        return text
    found = _SHARE.fullmatch(text.strip())
    share = Decimal(found[1]) / (100 if found[2] else 1) if found else Decimal(0)
    if not Decimal("0.01") <= share < 1:
        raise click.BadParameter(
            f"{text!r} is not a percentage from 1% to below 100%; write 80%, 0.8 or none"
        )
    return float(share)


def _priority(context: click.Context, parameter: click.Parameter, text: str | None) -> int | str | None:
    if text is None or text == _NONE:
        return text
    if not re.fullmatch("[1-9]", text):
        raise click.BadParameter(
            f"{text!r} is not a priority from 1 to 9, or none; the default priority of executions is 5"
        )
    return int(text)


group = CommandGroup(
    "budgets", help="List, set or delete the budgets of tenants and workflows.", default_verb="list"
)


@group.command("set")
@click.argument("tenant")
@click.option("--workflow", metavar="ID", help="Apply the budget only to this registered workflow.")
@click.option("--month", metavar="AMOUNT", callback=_amount, help="Amount per calendar month (UTC).")
@click.option("--day", metavar="AMOUNT", callback=_amount, help="Amount per day (UTC).")
@click.option("--warn", metavar="SHARE", callback=_warn, help="Warning threshold, such as 80%, or none.")
@click.option(
    "--notify",
    metavar="WORKFLOW",
    help="Workflow to start at the warning and when the budget is used up, or none.",
)
@click.option(
    "--then",
    type=click.Choice(list(_ACTION_TEXTS)),
    help="Action for new executions once the budget is used up.  [default: hold]",
)
@click.option(
    "--except-priority",
    metavar="N",
    callback=_priority,
    help="Exempt executions with this or a higher priority, or none.",
)
@click.option(
    "--period",
    type=click.Choice(["day", "month"]),
    help="Budget to use if there is a daily and a monthly one.",
)
@change_request_options
@node_option
@json_option
def budget_command(
    tenant: str,
    workflow: str | None,
    month: str | None,
    day: str | None,
    period: str | None,
    addresses: list[str],
    as_json: bool,
    **terms: Any,
) -> None:
    """Set, update or show a budget of TENANT.

    Only the options that you give are changed. A budget never stops executions that are already running.

    \b
    Examples:
      thaiyyal-node cost budgets set shop --month 1000 --warn 80%
      thaiyyal-node cost budgets set shop --notify alert
      thaiyyal-node cost budgets set default --workflow train --day 20
    """
    amounts = {name: amount for name, amount in (("day", day), ("month", month)) if amount is not None}
    named = {name: None if value == _NONE else value for name, value in terms.items() if value is not None}
    if period and amounts:
        raise click.UsageError("--period cannot be used with --day or --month, which already name the period")
    _check_scope(tenant, workflow)
    if amounts:
        budgets = [
            _put(addresses, tenant, name, workflow, {"amount": amount, **named})
            for name, amount in amounts.items()
        ]
    else:
        budgets = _existing(addresses, tenant, workflow, period)
        if named:
            budgets = [_put(addresses, tenant, _only_budget(budgets)["period"], workflow, named)]
    if as_json:
        print_json(cost.as_json(budgets))
    else:
        for index, budget in enumerate(budgets):
            if index:
                print_line("")
            _print_budget(budget)
    _print_problems(budgets)


@group.command("delete")
@click.argument("tenant")
@click.option("--workflow", metavar="ID", help="Delete the budget of this workflow.")
@click.option("--period", type=click.Choice(["day", "month"]), help="Budget to delete if there are both.")
@change_request_options
@node_option
@json_option
def delete_command(
    tenant: str, workflow: str | None, period: str | None, addresses: list[str], as_json: bool
) -> None:
    """Delete a budget of TENANT. The executions that it blocks then continue.

    \b
    Example:
      thaiyyal-node cost budgets delete shop --period month
    """
    _check_scope(tenant, workflow)
    _remove(addresses, _only_budget(_existing(addresses, tenant, workflow, period)), as_json=as_json)


def _check_scope(tenant: str, workflow: str | None) -> None:
    if workflow == "" or ":" in tenant:
        raise click.UsageError(
            "give a tenant, and any workflow with --workflow: cost budgets set shop --workflow order"
        )


def _only_budget[T](budgets: Sequence[T]) -> T:
    if len(budgets) > 1:
        raise click.UsageError("there is a daily and a monthly budget; add --period day or --period month")
    return budgets[0]


@group.command("list")
@click.argument("tenant", required=False, envvar=TENANT_VARIABLE)
@node_option
@json_option
def budgets_command(tenant: str | None, addresses: list[str], as_json: bool) -> None:
    """List budgets, with their spending and when they will be used up.

    Without TENANT, all budgets that you may see are listed.

    A monthly forecast is based on the last seven days, and needs spending on at least two of them. A daily forecast is
    based on the day so far, and is available from 03:00 UTC.

    \b
    Example:
      thaiyyal-node cost budgets list shop
    """
    budgets = call_node(addresses, lambda client: _list_budgets(client, tenant))
    if as_json:
        print_json(cost.as_json(budgets))
    elif not budgets:
        none = "no budgets yet" if tenant is None else f"tenant {tenant} has no budgets"
        note(
            one_line(
                f"{none}; set one with: thaiyyal-node cost budgets set {tenant or 'TENANT'} --month 1000"
            )
        )
    else:
        headings = (
            "BUDGET",
            "STATE",
            "SPENT",
            "AMOUNT",
            "CURRENCY",
            "PART",
            "THEN",
            "QUEUED",
            "USED UP (UTC)",
        )
        print_list(
            headings, list(map(_cells, budgets)), left=(0, 1, 4, 6, 8), drops=("CURRENCY", "PART", "THEN")
        )
    _print_problems(budgets)


def _put(addresses: list[str], tenant: str, period: Any, workflow: str | None, terms: Budget) -> Budget:
    return call_node(
        addresses, lambda client: client.cost.put_budget(tenant, period, workflow=workflow, **terms)
    )


async def _list_budgets(client: Client, tenant: str | None) -> Sequence[Budget]:
    all_tenants = tenant is None and (await client.access.whoami())["everywhere"]
    return await client.cost.budgets(tenant, all_tenants=all_tenants)


def _existing(addresses: list[str], tenant: str, workflow: str | None, period: str | None) -> list[Budget]:
    every = call_node(addresses, lambda client: _list_budgets(client, tenant))
    found = [each for each in every if each["workflow"] == workflow and period in (None, each["period"])]
    if found:
        return found
    owner = f"tenant {tenant}" if workflow is None else f"workflow {workflow} of tenant {tenant}"
    hint = (
        "`thaiyyal-node cost budgets list` lists the others" if every else "create one with --month or --day"
    )
    raise click.ClickException(one_line(f"{owner} has no budget{f' by {period}' * bool(period)}; {hint}"))


def _remove(addresses: list[str], budget: Budget, *, as_json: bool) -> None:
    tenant, period, workflow = budget["tenant"], budget["period"], budget["workflow"]
    call_node(addresses, lambda client: client.cost.delete_budget(tenant, period, workflow=workflow))
    if as_json:
        print_json(cost.as_json([budget]))
    held = f"; it had queued {count_text(budget['held'], 'execution')}" if budget["held"] else ""
    note(f"the budget {budget['id']} is removed{held}")


def _money(money: Decimal | None, amount: Decimal) -> str:
    """Format money with two decimal places, or more if the budget's amount has more."""
    if money is None:
        return NO_VALUE
    return f"{money:,.{max(-int(amount.as_tuple().exponent), 2)}f}"


def _spent_share_text(budget: Budget) -> str:
    return share_text(None if budget["spent"] is None else float(budget["spent"] / budget["amount"]))


def _used_up_text(budget: Budget) -> str:
    forecast = budget["forecast"]
    if budget["state"] == "used_up":
        return "already"
    if forecast is None:
        return NO_VALUE
    if forecast["used_up_at"] is None:
        return "not today" if budget["period"] == "day" else "not this month"
    used_up_at = minute_text(forecast["used_up_at"])
    return used_up_at if budget["period"] == "day" else used_up_at.partition(" ")[0]


def _cells(budget: Budget) -> tuple[str, ...]:
    amount = budget["amount"]
    return (
        budget["id"],
        budget["state"].replace("_", " "),
        _money(budget["spent"], amount),
        _money(amount, amount),
        budget["currency"] or NO_VALUE,
        _spent_share_text(budget),
        budget["then"],
        f"{budget['held']:,}",
        _used_up_text(budget),
    )


def _forecast_text(budget: Budget) -> str:
    forecast, amount = budget["forecast"], budget["amount"]
    if forecast is None:
        needs = "three hours of the day" if budget["period"] == "day" else "two of the last seven days"
        return f"none yet: it needs {needs} with costs"
    pace = f"at {_money(forecast['per_day'], amount)} a day, as since {forecast['since'][:10]}"
    if forecast["used_up_at"] is not None:
        return f"used up on {_used_up_text(budget)} (UTC), {pace}"
    return f"{_money(forecast['at_end'], amount)} by the end of the {budget['period']}, {pace}"


def _print_budget(budget: Budget) -> None:
    amount, state, passes = budget["amount"], budget["state"], budget["except_priority"]
    print_line(f"{budget['id']}  {state.replace('_', ' ')}", "bold red" if state == "used_up" else "bold")
    whole = f"{_money(amount, amount)} {budget['currency'] or ''}".strip()
    print_line(
        f"amount    {whole} a {budget['period']}; the next period starts {minute_text(budget['until'])} UTC"
    )
    if state != "unpriced":
        print_line(f"spent     {_money(budget['spent'], amount)} ({_spent_share_text(budget)})")
    if state in ("free", "warned"):
        print_line(f"forecast  {_forecast_text(budget)}")
    if budget["warn"] is not None:
        print_line(f"warns at  {share_text(budget['warn'])}")
    but = f", except those of priority {passes}{' and above' * (passes < 9)}" if passes else ""
    print_line(f"then      {_ACTION_TEXTS[budget['then']]}{but * (budget['then'] != 'nothing')}")
    if budget["held"]:
        print_line(f"queued    {count_text(budget['held'], 'execution')}")
    if running := budget.get("under_way"):
        end = running["expected_end"]
        until = f"; the last is expected to end {range_text(end['earliest'], end['latest'])}" if end else ""
        print_line(f"charges   {count_text(running['executions'], 'execution')} running{until}")
    print_line(f"notify    {budget['notify'] or 'nobody'}")
    for notice in budget["notices"]:
        if notice["execution_id"]:
            what = notice["what"].replace("_", " ")
            print_line(
                f"alerted   {what}, {minute_text(notice['at'])} UTC: execution {notice['execution_id']}"
            )
    print_line(f"changed   {age_text(budget['changed_at'])} by {budget['changed_by']}")


def _print_problems(budgets: Sequence[Budget]) -> None:
    if any(budget["state"] == "unpriced" for budget in budgets):
        note(_UNPRICED)
    for budget in budgets:
        for notice in budget["notices"]:
            if notice["problem"] and notice["what"] == budget["state"]:
                note(one_line(f"{budget['id']}: {budget['notify']} cannot be started: {notice['problem']}"))


COMMANDS: Final = (group,)
