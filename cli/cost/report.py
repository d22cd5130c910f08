"""The `cost` command without a subcommand, which prints the cost report."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Coroutine, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final

import click

from cli.analytics.common import warn_of_gaps
from cli.command_registry import CommandGroup
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option, option_group
from cli.common.time_options import period_option, to_day
from cli.ui.output import note, print_json, print_table
from cli.ui.paging import note_truncated
from cli.ui.text import abbreviate_list, one_line
from thaiyyal.api import cost
from thaiyyal.client import ApiError, Client

Json = Mapping[str, Any]

TENANT_VARIABLE: Final = "THAIYYAL_TENANT"
"""The environment variable that limits the report to one tenant, even for a caller with a role for all."""
_COLUMNS: Final = {
    "workflow": ("tenant", "workflow_id"),
    "tenant": ("tenant",),
    "day,workflow": ("day", "tenant", "workflow_id"),
    "workflow,day": ("day", "tenant", "workflow_id"),
    "tag": ("tag",),
    "step": ("tenant", "workflow_id", "step"),
    "execution": ("tenant", "workflow_id", "execution_id"),
}
_LINE_LABELS: Final = {
    "rest": "({count:,} more)",
    "untagged": "(without this tag)",
    "not_in_tables": "(not in the tables)",
    "idle": "(idle)",
}


def scope_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the options that select the days, tenant and workflow."""
    options = (
        click.option(
            "--last",
            metavar="DAYS",
            help="Number of days (UTC), including today, such as 7d.  [default: 30d]",
        ),
        click.option("--month", metavar="MONTH", help="Month, such as 2026-12, instead of --last."),
        period_option("--since", "since", to_day, metavar="DAY", help="First day (UTC), instead of --last."),
        period_option("--before", "until", to_day, metavar="DAY"),
        click.option(
            "--tenant", metavar="NAME", envvar=TENANT_VARIABLE, show_envvar=True, help="Filter by tenant."
        ),
        click.option("--workflow", metavar="ID", help="Filter by workflow."),
    )
    return option_group(*options)(command)


def call_cost_api[T](addresses: list[str], request: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
    """Call the API, and reword its errors to name command options instead of query parameters."""
    try:
        return call_node(addresses, request)
    except ApiError as error:
        if error.code == "invalid_query":
            detail = re.sub(r"^query parameter (\w+):", r"--\1", error.detail)
            error.detail = one_line(re.sub(r"`(\w+)`", r"--\1", detail).replace("--until", "--before"))
            error.problems, error.what_to_do = [], ""
        raise


group = CommandGroup()


@group.command("report")
@click.option(
    "--by",
    metavar="WHAT",
    default="workflow",
    show_default=True,
    help="Group by workflow, tenant, day, day,workflow, tag:NAME, step or execution.",
)
@scope_options
@click.option(
    "--limit",
    type=click.IntRange(1, 1000),
    help="Number of rows. One more row sums the rest.  [default: 100]",
)
@click.option("--digits", type=click.IntRange(0, 9), help="Decimal places.  [default: 2, or more below 1]")
@node_option
@json_option
def report_command(addresses: list[str], as_json: bool, **options: Any) -> None:
    """Show what steps have cost, by workflow, tenant, day, tag, step or execution.

    \b
    Example:
      thaiyyal-node cost report --by tag:team --month 2026-12
    """
    found = call_cost_api(addresses, lambda client: client.cost.report(**options))
    if as_json:
        print_json(cost.as_json(found))
    elif found["currency"] is None:
        note("there is no price list yet; set one with: thaiyyal-node cost prices set prices.toml")
        note("`thaiyyal-node cost prices set --help` shows the file format")
    else:
        (_print_days if found["by"] == "day" else _print_lines)(found)
        _print_notes(found)
    _warn_of_missing_data(found)


def _print_lines(found: Json) -> None:
    by, _, tag = found["by"].partition(":")
    names, total = _COLUMNS[by], found["total"]
    rows = [
        (*_name_cells(line, names), f"{line['rounded']:f}", _share(line, total)) for line in found["lines"]
    ]
    rows.append(("total", *[""] * (len(names) - 1), f"{total['rounded']:f}", ""))
    headings = [one_line(f"TAG {tag}") if tag else name.removesuffix("_id").upper() for name in names]
    _print_with_amounts(headings, (found["currency"], "SHARE"), rows)


def _name_cells(line: Json, names: Sequence[str]) -> list[str]:
    if line["what"] == "used":
        return [line[name] or ("(no id)" if name == "workflow_id" else "–") for name in names]
    return [*(line.get(name, "") for name in names[:-1]), _LINE_LABELS[line["what"]].format_map(line)]


def _share(line: Json, total: Json) -> str:
    whole = total["amount"]
    return f"{line['amount'] / whole * 100:.1f} %" if whole else ""


def _print_days(found: Json) -> None:
    """Print each day's used and idle cost side by side."""
    total = found["total"]
    zero = total["rounded"] * 0  # A zero with the same decimal places.
    days: dict[str, dict[str, Decimal]] = {}
    for line in found["lines"]:
        days.setdefault(line["day"], {"used": zero, "idle": zero})[line["what"]] = line["rounded"]
    days["total"] = {what: sum((day[what] for day in days.values()), zero) for what in ("used", "idle")}
    parts = () if total["idle"] is None else ("used", "idle")
    rows = [
        (name, *(f"{day[what]:f}" for what in parts), f"{day['used'] + day['idle']:f}")
        for name, day in days.items()
    ]
    _print_with_amounts(["DAY"], (*map(str.upper, parts), found["currency"]), rows)


def _print_with_amounts(names: Sequence[str], amounts: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print a table. On a terminal, the amounts are aligned at the decimal point."""
    headings = [*names, *amounts]
    if not sys.stdout.isatty():
        print_table(headings, rows)
        return
    widths = [
        max(len(row[index]) for row in (headings, *rows)) if index >= len(names) else 0
        for index in range(len(headings))
    ]
    aligned = [
        [cell.rjust(width) for cell, width in zip(row, widths, strict=True)] for row in (headings, *rows)
    ]
    print_table(aligned[0], aligned[1:])


def _print_notes(found: Json) -> None:
    total = found["total"]
    digits = -int(total["rounded"].as_tuple().exponent)
    amounts = {"meters": f"{total['meters']:.{digits}f}", "lost attempts": f"{total['lost']:.{digits}f}"}
    parts = [f"{amount} for {what}" for what, amount in amounts.items() if Decimal(amount)]
    of_it = f"; the total includes {' and '.join(parts)}" if parts else ""
    note(f"{found['since']} to {found['until']} (UTC), in {found['currency']}{of_it}")
    sorts = {line["what"] for line in found["lines"]}
    if "untagged" in sorts and "used" not in sorts:
        note(one_line(f"none of these executions has the tag {found['by'].partition(':')[2]!r}"))
    if "not_in_tables" in sorts:
        until = found["tables"]["complete_until"]
        note(f"not in the tables: mostly executions that had not ended by {until}")
    if not found["lines"]:
        note("no usage was found; check the dates, the tenant and the workflow")


def _warn_of_missing_data(found: Json) -> None:
    """Warn about missing days, gaps and prices. This is also done with JSON output, which a script may not check."""
    if found["since"] < found["kept_since"]:
        note(f"days before {found['kept_since']} are no longer retained, and count as 0")
    warn_of_gaps((found["tables"] or {}).get("gaps", ()))
    unpriced = found["unpriced"]
    nodes = [f"{_labels_text(each['labels'])} ({each['hours']:,.2f} h)" for each in unpriced["nodes"]]
    classes = [f"class={name}" if name else "no class" for name in unpriced["classes"]]
    if nodes or classes:
        note(one_line(f"no price, so counted as 0: nodes with {abbreviate_list(nodes or classes)}"))
    if meters := [f"{each['name']} ({each['units']:,.10g})" for each in unpriced["meters"]]:
        note(one_line(f"no price, so counted as 0: the meter {abbreviate_list(meters)}"))
    if unpriced.get("truncated"):
        note_truncated("other usage may have no price either; set these prices, and run the report again")


def _labels_text(labels: Mapping[str, str]) -> str:
    """Format labels as `class=spot zone=a`."""
    return " ".join(f"{name}={value}" for name, value in labels.items()) or "no labels"
