"""The `analytics sql` command, and the `tables` and `workflows` commands that help to write a query."""

from __future__ import annotations

import difflib
import json
import os
import re
import sys
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any, Final

import click

from cli.analytics.common import all_tenants_option, call_analytics, print_freshness, warn_of_withheld
from cli.analytics.formatting import NO_VALUE, minute_text, print_columns, print_line, print_list
from cli.common import exits
from cli.common.files import read_text
from cli.common.options import InputPairs, complete_file_path, json_option, node_option, parse_pairs
from cli.ui.output import note, print_json, print_table
from cli.ui.paging import note_truncated
from cli.ui.text import strip_control_chars
from node.language.v2.formats.csv_writing import write_table
from thaiyyal.api.analytics.queries import Analytics, Rows
from thaiyyal.files import in_json

_EXAMPLE: Final = "select count(*) from executions"
_BLANK: Final = " \t\n\x1a"  # Old Windows programs end files with Ctrl-Z.
_COMMENT: Final = re.compile(r"--(?![\w-]+=)[^\n]*\n")

file_option = click.option(
    "--file", "-f", metavar="FILE", shell_complete=complete_file_path, help="Read the query from this file."
)
param_option = click.option(
    "--param",
    "-p",
    "params",
    metavar="NAME=VALUE",
    multiple=True,
    callback=parse_pairs,
    help="Value of $NAME, parsed as JSON if valid (3, true, [1,2], '\"3\"') and otherwise as text.",
)


class SqlArgumentCommand(click.Command):
    """A command whose SQL argument may start with a `-- …` comment without being parsed as an option."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Hide a leading comment from click by prefixing a space, which `read_query` removes."""
        return super().parse_args(ctx, [f" {each}" if _COMMENT.match(each) else each for each in args])


def read_query(text: str | None, file: str | None) -> str:
    """Return the SQL from the argument or from --file. Exactly one must be given.

    The argument may also be `-` or a file name.
    """
    if text is not None and (text == "-" or _names_a_file(text)):
        text, file = None, text
    elif text is not None:
        text = text.removeprefix(" ")
    query = (text if text is not None else read_text(file or "-")).lstrip("\ufeff").rstrip(_BLANK)
    if not query:
        where = {None: "the query", "-": "standard input"}.get(file, file)
        raise exits.Stop(f"{where} is empty; it needs a query, such as: {_EXAMPLE}", exits.USAGE)
    return query


def _names_a_file(text: str) -> bool:
    return text.lower().endswith(".sql") and (len(text.split()) == 1 or os.path.isfile(text))


def parameter_values(params: InputPairs | None) -> dict[str, Any]:
    """Return the parameter values by name, without a leading `$`."""
    return {name.removeprefix("$"): value for name, value in (params or {}).items()}


@click.command("sql", cls=SqlArgumentCommand)
@click.argument("query", required=False, shell_complete=complete_file_path)
@file_option
@click.option("--saved", metavar="NAME", help="Run a query saved with `analytics queries set`.")
@param_option
@all_tenants_option
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV in UTF-8, with a header row.")
@node_option
@json_option
def sql_command(
    query: str | None,
    file: str | None,
    saved: str | None,
    params: InputPairs | None,
    all_tenants: bool,
    as_csv: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Run one SELECT on the tables executions, steps and waits.

    QUERY uses the DuckDB dialect. Use `-` to read it from standard input. `thaiyyal-node analytics tables` describes
    the columns.

    Piped output is tab-separated, without a header, and with NULL as an empty value. --csv puts an apostrophe before
    text that a spreadsheet would run as a formula. --json prints `columns`, `rows`, `complete_until`, `gaps` and
    `withheld`.

    \b
    Examples:
      thaiyyal-node analytics sql -p w=order \\
        'select step, median(ran_s) from steps where workflow = $w group by 1'
    """
    if [query, file, saved].count(None) != 2 or "" in (file, saved):
        raise click.UsageError(
            "give exactly one of a query, - for standard input, --file FILE and --saved NAME"
        )
    if as_csv and as_json:
        raise click.UsageError("give --csv or --json, not both")
    text = read_query(query, file) if saved is None else ""

    async def run_query(analytics: Analytics) -> Rows:
        sql = text if saved is None else (await analytics.query(saved))["sql"]
        return await analytics.sql(sql, parameter_values(params), all_tenants=all_tenants)

    found = call_analytics(addresses, run_query)
    if as_json:
        print_json(rows_object(found))
    elif as_csv:
        _print_csv(found)
    elif not sys.stdout.isatty():
        print_table((), [["" if cell is None else _exact(cell) for cell in row] for row in found.rows])
    elif found.rows:
        print_rows(found, found.rows)
    if not found.rows and not as_json:
        note("no rows; `thaiyyal-node analytics workflows` shows which workflows and dates have data")
    print_freshness(found.complete_until, found.gaps, as_json=as_json)
    warn_of_withheld(found.withheld)


def rows_object(found: Rows) -> dict[str, Any]:
    """Return a query result in the API's JSON format."""
    fresh = {
        "complete_until": found.complete_until,
        "gaps": found.gaps,
        "node": found.node,
        "withheld": found.withheld,
    }
    return {"columns": [asdict(column) for column in found.columns], "rows": found.rows, **fresh}


def print_rows(found: Rows, rows: Sequence[Sequence[Any]]) -> None:
    """Print the given rows of a result as an aligned table."""
    indexes = range(len(found.columns))
    left = [at for at in indexes if any(row[at] is not None and not is_number(row[at]) for row in rows)]
    print_columns(
        [column.name for column in found.columns], [list(map(cell_text, r)) for r in rows], left=left
    )


def is_number(cell: Any) -> bool:
    """Return whether a cell is a number. Booleans are not."""
    return type(cell) in (int, float)


def cell_text(cell: Any) -> str:
    """Format a cell for display. Floats get up to six decimal places, matching the tables' microseconds."""
    if isinstance(cell, float) and abs(cell) < 1e15:
        return f"{cell:.6f}".rstrip("0").removesuffix(".") if abs(cell) >= 1e-6 else f"{cell + 0.0:.3g}"
    return "NULL" if cell is None else _exact(cell)


def _exact(cell: Any) -> str:
    return cell if isinstance(cell, str) else json.dumps(cell, ensure_ascii=False, default=in_json)


def _print_csv(found: Rows) -> None:
    """Print a result as CSV. The header is written as an ordinary row, because column names may repeat."""
    lines = [[column.name for column in found.columns], *found.rows]
    indexes = [str(index) for index in range(len(found.columns))]
    rows = [dict(zip(indexes, map(_csv_cell, line), strict=True)) for line in lines]
    text = write_table(rows, indexes, delimiter=",", header=False, guard_formulas=True)
    click.echo(strip_control_chars(text) if sys.stdout.isatty() else text.encode(errors="replace"), nl=False)


def _csv_cell(cell: Any) -> Any:
    return cell if cell is None or isinstance(cell, str | int | float) else _exact(cell)


@click.command("tables")
@click.argument("table", required=False)
@node_option
@json_option
def tables_command(table: str | None, addresses: list[str], as_json: bool) -> None:
    """List the analytics tables, or describe the columns of TABLE.

    \b
    Example:
      thaiyyal-node analytics tables steps
    """
    tables = {each["name"]: each for each in call_analytics(addresses, lambda analytics: analytics.tables())}
    if table is None:
        if as_json:
            print_json({"tables": list(tables.values())})
            return
        rows = [
            (name, len(each["columns"]), " ".join(each["about"].split())) for name, each in tables.items()
        ]
        print_table(("TABLE", "COLUMNS", "ABOUT"), rows)
        note("to see a table's columns: thaiyyal-node analytics tables steps")
        return
    found = tables.get(table.lower())
    if found is None:
        matches = difflib.get_close_matches(table.lower(), tables, n=1)
        hint = f"did you mean {matches[0]!r}?" if matches else f"the tables are {', '.join(tables)}"
        raise exits.Stop(f"there is no table {table!r}; {hint}", exits.USAGE)
    if as_json:
        print_json(found)
        return
    if sys.stdout.isatty():
        print_line(" ".join(found["about"].split()))
    print_table(("COLUMN", "TYPE", "ABOUT"), [(c["name"], c["type"], c["about"]) for c in found["columns"]])


@click.command("workflows")
@node_option
@json_option
def workflows_command(addresses: list[str], as_json: bool) -> None:
    """List the workflows and imported logs in the analytics tables.

    \b
    Example:
      thaiyyal-node analytics workflows
    """
    found = call_analytics(addresses, lambda analytics: analytics.workflows())
    if found.get("truncated"):
        note_truncated('thaiyyal-node analytics sql "select workflow, count(*) from executions group by 1"')
    if as_json:
        print_json(found)
    elif not found["workflows"]:
        note("no execution has ended yet; start one with: thaiyyal-node run WORKFLOW.json")
    else:
        rows = [
            (
                each["workflow"] or NO_VALUE,
                str(each["executions"]),
                *map(minute_text, (each["since"], each["until"])),
            )
            for each in found["workflows"]
        ]
        print_list(
            ("WORKFLOW", "EXECUTIONS", "FIRST (UTC)", "LAST"), rows, left=(0, 2, 3), drops=["FIRST (UTC)"]
        )
    print_freshness(found["complete_until"], found["gaps"], as_json=as_json)


COMMANDS: Final = (sql_command, tables_command, workflows_command)
