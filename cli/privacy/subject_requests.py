"""Commands for data subject requests: `privacy find`, `privacy export`, `privacy reads` and `privacy scan`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import cursor_option, json_option, node_option
from cli.common.read_options import why_option
from cli.ui.output import note, print_json, print_table
from cli.ui.paging import note_next_page
from cli.ui.text import one_line, size_text
from thaiyyal.api.privacy.subject_requests import JsonObject, ProgressCallback
from thaiyyal.client import Client
lazy from cli.ui.consoles import live_console

_NO_ID: Final = "(a workflow without an id)"
_SUBTOTAL_LABELS: Final = {
    "running": "still running",
    "shared": "shared with other data subjects",
    "barred": "retained only because of a legal hold",
    "in_backups": "in backups only",
}


@click.command("find")
@click.argument("subject")
@click.option("--search", is_flag=True, help="Also search all unclassified values. This can be slow.")
@click.option("--list", "as_list", is_flag=True, help="List each execution and key-value pair, oldest first.")
@click.option(
    "--limit",
    type=click.IntRange(1, 250),
    default=100,
    show_default=True,
    help="Maximum number of rows for --list.",
)
@cursor_option
@node_option
@json_option
def find_command(
    subject: str,
    search: bool,
    as_list: bool,
    limit: int,
    cursor: str | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Show where a person's data is stored.

    SUBJECT is the value of a workflow's `subject` expression, such as an email address or a customer number.

    \b
    Example:
      thaiyyal-node privacy find ann@example.com --list
    """
    found = dict(
        call_node(addresses, lambda client: client.subject_requests.find(subject, limit=limit, cursor=cursor))
    )
    if as_json or as_list or cursor:  # The totals cover all pages.
        note_next_page(found["cursor"])
    if not as_json:
        if as_list or cursor:
            _print_items(found)
        else:
            _print_totals(found["totals"], is_all=search)
    if search:
        with _progress_status(lambda count: f"searched {count} executions") as progress:
            found["unmarked"] = call_node(
                addresses, lambda client: client.subject_requests.search(subject, progress=progress)
            )
    if as_json:
        print_json(found)
    elif search:
        _print_unclassified(found["unmarked"])


@click.command("export")
@click.argument("subject", required=False)
@click.option(
    "--output",
    "-o",
    "out",
    required=True,
    type=click.Path(dir_okay=False, path_type=Path),
    help="ZIP file to write.",
)
@click.option(
    "--shared",
    is_flag=True,
    help="Include values shared with other data subjects. Review them before you send the file.",
)
@click.option("--workflow", metavar="ID", help="Only executions of this workflow.")
@click.option(
    "--as-user",
    "login",
    metavar="LOGIN",
    help="Export this user's audit records instead of a SUBJECT's data.",
)
@click.option("--force", is_flag=True, help="Overwrite the file if it exists.")
@why_option
@change_request_options
@node_option
@json_option
def export_command(
    subject: str | None,
    out: Path,
    shared: bool,
    workflow: str | None,
    login: str | None,
    force: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Export a person's data to a ZIP file.

    The file contains index.html for people and data.json for programs.

    \b
    Example:
      thaiyyal-node privacy export ann@example.com --output ann.zip
    """
    if (subject is None) == (login is None):
        raise click.UsageError("choose one: SUBJECT or --as-user LOGIN")
    if login is not None and (shared or workflow is not None):
        raise click.UsageError("--shared and --workflow require a SUBJECT")
    if out.exists() and not (force and out.is_file()):
        raise exits.Stop(
            f"{out} already exists; choose another name, or overwrite a file with --force", exits.USAGE
        )

    async def export(client: Client) -> JsonObject:
        with _progress_status(lambda size: f"export: {size_text(size)}") as progress:
            try:
                if subject is None:
                    return await client.subject_requests.export_login(login or "", out, progress=progress)
                return await client.subject_requests.export(
                    subject, out, shared=shared, workflow_id=workflow, progress=progress
                )
            except OSError as error:
                raise exits.Stop(
                    f"{out} cannot be written: {error.strerror or error}", exits.NOT_OK
                ) from None

    summary = call_node(addresses, export)
    if as_json:
        print_json(summary)
        return
    counts, totals = summary["counts"], summary.get("totals")
    _print_line(
        f"{out} ({size_text(out.stat().st_size)}): "
        f"{_amounts(totals) if totals else _pluralize(counts['records'], 'record')}"
    )
    if totals is None:
        if not counts["records"]:
            note("check the spelling of the login with: thaiyyal-node audit list --who PART")
        return
    if counts["left_out"]:
        note(
            "omitted because they are shared with other data subjects: "
            f"{_pluralize(counts['left_out'], 'value')}; use --shared to include them"
        )
    elif shared:
        note("the file may contain data about other data subjects; remove that before you send it")
    _note_hidden(totals)


@click.command("reads")
@click.argument("subject")
@node_option
@json_option
def reads_command(subject: str, addresses: list[str], as_json: bool) -> None:
    """List who has read a person's data, when and why, newest first.

    \b
    Example:
      thaiyyal-node privacy reads ann@example.com
    """
    found = call_node(addresses, lambda client: client.subject_requests.reads(subject))
    if as_json:
        print_json(found)
        return
    rows = [
        (
            each["at"][:19] + "Z",
            each["who"],
            each["id"],
            _owner(each),
            ", ".join(each["classes"]),
            each["why"],
        )
        for each in found["reads"]
    ]
    if rows:
        _print_rows(("TIME", "WHO", "ID", "WORKFLOW", "CLASSES", "REASON"), rows)
    else:
        note("no read of this person's data is recorded")
    if found["cut"]:
        note(
            f"older reads of {_pluralize(found['cut'], 'execution')}: thaiyyal-node audit list --action readData"
        )
    _note_hidden(found)


@click.command("scan")
@click.argument("workflow", required=False)
@click.option(
    "--sample",
    type=click.IntRange(1, 500),
    default=50,
    show_default=True,
    help="Number of recent executions to scan for each workflow.",
)
@node_option
@json_option
def check_command(workflow: str | None, sample: int, addresses: list[str], as_json: bool) -> None:
    """Scan recent values for personal data that is not classified.

    Email addresses are recognized by their format. Bank accounts, card numbers and national ids are recognized by their
    check digits. The exit status is 1 if anything is found.

    \b
    Example:
      thaiyyal-node privacy scan signup --sample 100
    """
    found = call_node(addresses, lambda client: client.subject_requests.check(workflow, sample=sample))
    if as_json:
        print_json(found)
    elif workflow and not (found["executions"] or found["hidden"]):
        raise exits.Stop(f"there is no execution of {workflow!r} to scan", exits.REFUSED)
    else:
        for each in found["places"]:
            _print_line(f"{each['kind']} in {_location_text(each)}")
            _print_line(f"  {each['what_to_do']}")
        note(
            f"{'scanned' if found['places'] else 'found no unclassified personal data in'} {_searched_text(found)}"
        )
        if not found["complete"]:
            note(
                "the scan reached its limit before it finished; name one workflow, or use a smaller --sample"
            )
        _note_hidden(found)
    if found["places"]:
        raise click.exceptions.Exit(exits.NOT_OK)


COMMANDS: Final = (find_command, export_command, reads_command, check_command)


def _print_totals(totals: JsonObject, *, is_all: bool) -> None:
    _print_line(_amounts(totals) + (f"; since {totals['since'][:10]}" if totals["since"] else ""))
    lines = {
        "workflows": [
            f"{each['workflow_id'] or _NO_ID} ({each['executions']})" for each in totals["workflows"]
        ],
        "classes": totals["classes"],
        "sent to": totals["hosts"],
        "of these": [f"{totals[name]} {text}" for name, text in _SUBTOTAL_LABELS.items() if totals[name]],
    }
    for name, parts in lines.items():
        if parts:
            _print_line(f"{name}: {', '.join(parts)}")
    _note_hidden(totals)
    if not (totals["executions"] or totals["kept_values"] or totals["calls"] or is_all):
        note("add --search to also search unclassified values")


def _print_items(found: JsonObject) -> None:
    rows = [
        (
            each["id"],
            _owner(each),
            (each["since"] or "")[:10],
            ", ".join([each["presence"].replace("_", " "), *filter(each.get, ("shared", "barred"))]),
            ", ".join(each["classes"]),
        )
        for each in found["items"]
    ]
    if rows:
        _print_rows(("ID", "WORKFLOW", "SINCE", "STATE", "CLASSES"), rows)
    elif found["cursor"] is None:
        note("no classified data" if "totals" in found else "no more results")
    if "totals" in found:
        _note_hidden(found["totals"])


def _print_unclassified(found: JsonObject) -> None:
    for each in found["places"]:
        _print_line(f"unclassified: found in {_location_text(each)}")
    if not found["places"]:
        _print_line(f"unclassified: nothing in {_searched_text(found)}")
    if found["hidden"]:
        note(f"not searched: {_pluralize(found['hidden'], 'execution')} that rules hide from you")


def _amounts(totals: JsonObject) -> str:
    parts = [
        totals["executions"]
        and f"{_pluralize(totals['executions'], 'execution')} of {_pluralize(len(totals['workflows']), 'workflow')}",
        totals["kept_values"] and _pluralize(totals["kept_values"], "key-value pair"),
        totals["calls"] and _pluralize(totals["calls"], "change request"),
        totals["dead_letters"] and _pluralize(totals["dead_letters"], "dead letter"),
    ]
    return ", ".join(filter(None, parts)) or "no classified data"


def _location_text(found: JsonObject) -> str:
    if found["place"] == "kept":
        keys = found["examples"] + ["…"] * (found["count"] > len(found["examples"]))
        return _pluralize(found["count"], "key-value pair") + (
            f" ({', '.join(keys)})" if found["examples"] else ""
        )
    return f"{found['workflow_id'] or _NO_ID}, {found['text']} ({_pluralize(found['count'], 'execution')})"


def _searched_text(found: JsonObject) -> str:
    kv_text = f" and {_pluralize(found['kept_values'], 'key-value pair')}" if found["kept_values"] else ""
    return _pluralize(found["executions"], "execution") + kv_text


def _owner(item: JsonObject) -> str:
    return {"kept_value": "(key-value pair)", "call": "(change request)"}.get(item["kind"]) or str(
        item["workflow_id"]
    )


def _note_hidden(found: JsonObject) -> None:
    if found["hidden"]:
        note(f"not included: {found['hidden']} more that rules hide from you")


def _pluralize(count: int, thing: str) -> str:
    return f"{count} {thing}{'' if count == 1 else 's'}"


def _print_line(line: str) -> None:
    click.echo(one_line(line))


def _print_rows(headings: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    print_table(headings, [list(map(one_line, row)) for row in rows], drops=("WORKFLOW",), whole=("ID",))


@contextmanager
def _progress_status(text: Callable[[int], str]) -> Iterator[ProgressCallback | None]:
    console = live_console(stderr=True)
    if not console.is_terminal:
        yield None
        return
    with console.status(text(0)) as status:
        yield lambda count: status.update(text(count))
