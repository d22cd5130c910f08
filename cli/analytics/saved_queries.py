"""The `analytics queries` and `analytics dashboards` commands: put, list, show and delete."""

from __future__ import annotations

import asyncio
import difflib
import sys
from collections.abc import Mapping
from typing import Any, Final

import click

from cli.analytics.common import (
    all_tenants_option,
    call_analytics,
    print_freshness,
    reword_api_error,
    warn_of_withheld,
)
from cli.analytics.formatting import print_columns, print_line
from cli.analytics.sql import (
    SqlArgumentCommand,
    cell_text,
    file_option,
    is_number,
    param_option,
    parameter_values,
    print_rows,
    read_query,
    rows_object,
)
from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.files import read_object
from cli.common.options import InputPairs, complete_file_path, json_option, node_option
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import age_text, count_text, one_line, strip_control_chars
from thaiyyal.api.analytics.queries import Analytics, JsonObject, Rows
from thaiyyal.client import ApiError

_FIELDS: Final = ("title", "panels")
_SERVER_FIELDS: Final = ("name", "revision", "changed_at", "changed_by")
_CONCURRENT_PANELS: Final = 2  # Matches a tenant's limit on concurrent queries.
_panel_rows_max: Final = 50
_BAR_WIDTH: Final = 30

query_command = CommandGroup("queries", help="Manage saved SQL queries.")
dashboard_command = CommandGroup("dashboards", help="Manage dashboards, whose panels are SQL queries.")


@query_command.command("set", cls=SqlArgumentCommand)
@click.argument("name")
@click.argument("query", required=False, shell_complete=complete_file_path)
@file_option
@click.option("--about", metavar="TEXT", help="Description of the query.  [default: unchanged]")
@change_request_options
@node_option
@json_option
def put_query_command(
    name: str, query: str | None, file: str | None, about: str | None, addresses: list[str], as_json: bool
) -> None:
    """Save QUERY under NAME.

    Use `-` to read the query from standard input. It is validated but not run.

    \b
    Example:
      thaiyyal-node analytics queries set by-status --file by-status.sql
    """
    if (query is None) == (file is None) or file == "":
        raise click.UsageError("give exactly one of a query, - for standard input, and --file FILE")
    sql = read_query(query, file)

    async def put(analytics: Analytics) -> JsonObject:
        text = await _current_description(analytics, name) if about is None else about
        return await analytics.put_query(name, sql, about=text)

    saved = call_analytics(addresses, put)
    report_result(
        f"saved; run it with: thaiyyal-node analytics sql --saved {saved['name']}", saved, as_json=as_json
    )


async def _current_description(analytics: Analytics, name: str) -> str:
    try:
        return str((await analytics.query(name))["about"])
    except ApiError as error:
        if error.code != "not_found":
            raise
        return ""


@query_command.command("list")
@node_option
@json_option
def list_queries_command(addresses: list[str], as_json: bool) -> None:
    """List the saved queries.

    \b
    Example:
      thaiyyal-node analytics queries list
    """
    queries = call_analytics(addresses, lambda analytics: analytics.queries())
    if as_json:
        print_json({"items": queries})
    elif not queries:
        note("no saved queries yet; save one with: thaiyyal-node analytics queries set NAME --file FILE")
    else:
        rows = [(q["name"], age_text(q["changed_at"]), q["changed_by"], q["about"]) for q in queries]
        print_table(("QUERY", "CHANGED", "BY", "ABOUT"), rows, drops=("BY", "CHANGED"))


@query_command.command("show")
@click.argument("name")
@node_option
@json_option
def show_query_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Print the SQL of a saved query.

    To run it, use `analytics sql --saved NAME`.

    \b
    Example:
      thaiyyal-node analytics queries show by-status
    """
    found = call_analytics(addresses, lambda analytics: analytics.query(name))
    if as_json:
        print_json(found)
        return
    if found["about"]:
        note(one_line(found["about"]))
    click.echo(
        strip_control_chars(found["sql"]) if sys.stdout.isatty() else found["sql"].encode(errors="replace")
    )


@query_command.command("delete")
@click.argument("name")
@change_request_options
@node_option
@json_option
def delete_query_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Delete a saved query that no dashboard uses.

    \b
    Example:
      thaiyyal-node analytics queries delete by-status
    """
    call_analytics(addresses, lambda analytics: analytics.delete_query(name))
    report_result(f"the query {one_line(name)} is deleted", {"deleted": name}, as_json=as_json)


@dashboard_command.command("set")
@click.argument("name")
@click.argument("file", shell_complete=complete_file_path)
@change_request_options
@node_option
@json_option
def put_dashboard_command(name: str, file: str, addresses: list[str], as_json: bool) -> None:
    """Save the dashboard in FILE (JSON or YAML) under NAME.

    \b
      title: The week
      panels:      # shown as table, bars, lines or number
        - {title: Ends, query: by-status, show: bars}
        - {title: Attempts, sql: "select count(*) from steps", show: number}

    \b
    Example:
      thaiyyal-node analytics dashboards set weekly weekly.yaml
    """
    source = read_object(file, "a dashboard is an object with `panels`")
    given = source.value
    for field in given:
        if field not in (*_FIELDS, *_SERVER_FIELDS):
            matches = difflib.get_close_matches(str(field), _FIELDS, n=1)
            hint = f"did you mean {matches[0]!r}?" if matches else "its fields are `title` and `panels`"
            raise exits.Stop(f"{file}: a dashboard has no field {field!r}; {hint}", exits.NOT_OK)
    if not isinstance(given.get("panels"), list):
        raise exits.Stop(f"{file}: a dashboard needs `panels`, a list", exits.NOT_OK)
    title = given.get("title") or ""
    saved = call_analytics(
        addresses, lambda analytics: analytics.put_dashboard(name, given["panels"], title=title)
    )
    text = f"saved, with {count_text(len(saved['panels']), 'panel')}"
    report_result(
        f"{text}; see it with: thaiyyal-node analytics dashboards show {saved['name']}",
        saved,
        as_json=as_json,
    )


@dashboard_command.command("list")
@node_option
@json_option
def list_dashboards_command(addresses: list[str], as_json: bool) -> None:
    """List the dashboards.

    \b
    Example:
      thaiyyal-node analytics dashboards list
    """
    found = call_analytics(addresses, lambda analytics: analytics.dashboards())
    if as_json:
        print_json({"items": found})
    elif not found:
        note("no dashboards yet; save one with: thaiyyal-node analytics dashboards set NAME FILE")
    else:
        rows = [
            (d["name"], len(d["panels"]), age_text(d["changed_at"]), d["changed_by"], d["title"])
            for d in found
        ]
        print_table(("DASHBOARD", "PANELS", "CHANGED", "BY", "TITLE"), rows, drops=("BY", "CHANGED"))


@dashboard_command.command("show")
@click.argument("name")
@click.option(
    "--definition", is_flag=True, help="Print the definition, in the format of `set`, without running it."
)
@param_option
@all_tenants_option
@node_option
@json_option
def show_dashboard_command(
    name: str,
    definition: bool,
    params: InputPairs | None,
    all_tenants: bool,
    addresses: list[str],
    as_json: bool,
) -> int:
    """Run a dashboard's panels and print the results.

    The exit status is 1 if any panel's query is rejected.

    Up to 50 rows of each panel are printed.

    \b
    Example:
      thaiyyal-node analytics dashboards show weekly
    """
    dashboard = call_analytics(addresses, lambda analytics: analytics.dashboard(name))
    if definition:
        panels = [{k: v for k, v in panel.items() if v is not None} for panel in dashboard["panels"]]
        print_json({"title": dashboard["title"], "panels": panels})
        return exits.OK
    results = call_analytics(
        addresses, lambda analytics: _run_panels(analytics, dashboard, parameter_values(params), all_tenants)
    )
    both = list(zip(dashboard["panels"], results, strict=True))
    if as_json:
        print_json({**dashboard, "panels": [{**panel, **_result_object(result)} for panel, result in both]})
    else:
        print_line(dashboard["title"], "bold")
        for panel, result in both:
            print_line("")
            _print_panel(panel, result)
    good = [result for result in results if isinstance(result, Rows)]
    if good:
        gaps = {(gap["since"], gap["text"]): gap for result in good for gap in result.gaps}
        print_freshness(min(result.complete_until for result in good), list(gaps.values()), as_json=as_json)
        warn_of_withheld(each for result in good for each in result.withheld)
    return exits.OK if len(good) == len(results) else exits.NOT_OK


async def _run_panels(
    analytics: Analytics, dashboard: JsonObject, params: Mapping[str, Any], all_tenants: bool
) -> list[Rows | ApiError]:
    slots = asyncio.Semaphore(_CONCURRENT_PANELS)

    async def run(panel: JsonObject) -> Rows | ApiError:
        async with slots:
            try:
                sql = panel["sql"] or (await analytics.query(panel["query"]))["sql"]
                return await analytics.sql(sql, params, all_tenants=all_tenants)
            except ApiError as error:
                return error

    try:
        async with asyncio.TaskGroup() as group:
            runs = [group.create_task(run(panel)) for panel in dashboard["panels"]]
    except ExceptionGroup as failed:  # The node is unreachable, which affects every panel.
        raise failed.exceptions[0] from None
    return [each.result() for each in runs]


def _result_object(result: Rows | ApiError) -> dict[str, Any]:
    if isinstance(result, Rows):
        return {"answer": rows_object(result), "error": None}
    return {"answer": None, "error": {"code": result.code, "detail": result.detail}}


def _print_panel(panel: JsonObject, result: Rows | ApiError) -> None:
    """Print one panel. Line charts, which only the console draws, and results of the wrong shape become tables."""
    print_line(panel["title"], "bold underline")
    if isinstance(result, ApiError):
        print_line(f"refused: {reword_api_error(result.detail or result.title)} ({result.code})", "red")
        return
    rows = result.rows[:_panel_rows_max]
    if not rows:
        print_line("no rows")
    elif panel["show"] == "number" and len(rows) == len(result.columns) == 1:
        print_line(cell_text(rows[0][0]))
    elif panel["show"] == "bars" and all(len(row) == 2 and is_number(row[1]) and row[1] >= 0 for row in rows):
        most = max(value for _, value in rows) or 1
        bars = [(cell_text(label), cell_text(n), "━" * round(n / most * _BAR_WIDTH)) for label, n in rows]
        print_columns((*(column.name for column in result.columns), ""), bars, left=(0, 2))
    else:
        print_rows(result, rows)
    if more := len(result.rows) - len(rows):
        print_line(f"and {count_text(more, 'more row')}; use --json to see all")


@dashboard_command.command("delete")
@click.argument("name")
@change_request_options
@node_option
@json_option
def delete_dashboard_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Delete a dashboard, but not the saved queries that it uses.

    \b
    Example:
      thaiyyal-node analytics dashboards delete weekly
    """
    call_analytics(addresses, lambda analytics: analytics.delete_dashboard(name))
    report_result(f"the dashboard {one_line(name)} is deleted", {"deleted": name}, as_json=as_json)


COMMANDS: Final = (query_command, dashboard_command)
