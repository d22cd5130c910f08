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
from cli.common.options import json_option, node_option
from cli.common.read_options import why_option
from cli.ui.hints import repeat_command_with
from cli.ui.output import live_console, note, one_line, print_json, print_table, size_text
from thaiyyal.api.privacy.subject_requests import JsonObject, ProgressCallback
from thaiyyal.client import Client

_NO_ID: Final = "(a workflow without an id)"
_SUBTOTAL_LABELS: Final = {
    "running": "still running",
    "shared": "shared with other people",
    "barred": "kept only because of a hold",
    "in_backups": "in backups only",
}


@click.command("find")
@click.argument("subject")
@click.option("--search", is_flag=True, help="Also go through all unmarked values; this takes time.")
@click.option(
    "--list", "as_list", is_flag=True, help="A line for each execution and kept value, oldest first."
)
@click.option(
    "--limit", type=click.IntRange(1, 250), default=100, show_default=True, help="Lines of the list."
)
@click.option("--cursor", help="Where the list before ended.")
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
    """
    found = dict(
        call_node(addresses, lambda client: client.subject_requests.find(subject, limit=limit, cursor=cursor))
    )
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
    help="The ZIP to write.",
)
@click.option("--shared", is_flag=True, help="Also values that are about other people too: read them first.")
@click.option("--workflow", metavar="ID", help="Only executions of this workflow.")
@click.option(
    "--as-user", "login", metavar="LOGIN", help="In the place of SUBJECT: this login's audit records."
)
@click.option("--force", is_flag=True, help="Replace the file when it is there already.")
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
    """
    if (subject is None) == (login is None):
        raise click.UsageError("choose one: SUBJECT or --as-user LOGIN")
    if login is not None and (shared or workflow is not None):
        raise click.UsageError("--shared and --workflow are for a SUBJECT")
    if out.exists() and not (force and out.is_file()):
        raise exits.Stop(
            f"{out} is there already; choose another name, or replace a file with --force", exits.USAGE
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
            note("`thaiyyal-node audit list --who PART` shows how a login is written")
        return
    if counts["left_out"]:
        note(
            "left out, since about other people too: "
            f"{_pluralize(counts['left_out'], 'value')}; --shared hands them out"
        )
    elif shared:
        note("it may have data of other people: take that out before you pass it on")
    _note_hidden(totals)


@click.command("reads")
@click.argument("subject")
@node_option
@json_option
def reads_command(subject: str, addresses: list[str], as_json: bool) -> None:
    """List who has read a person's data, when and why, newest first."""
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
        _print_rows(("TIME", "WHO", "ID", "WORKFLOW", "CLASSES", "WHY"), rows)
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
    help="Newest executions of each workflow.",
)
@node_option
@json_option
def check_command(workflow: str | None, sample: int, addresses: list[str], as_json: bool) -> None:
    """Scan recent values for personal data that is not classified.

    Email addresses are recognized by their format. Bank accounts, card numbers and national ids are recognized by their
    check digits. The exit status is 1 if anything is found.
    """
    found = call_node(addresses, lambda client: client.subject_requests.check(workflow, sample=sample))
    if as_json:
        print_json(found)
    elif workflow and not (found["executions"] or found["hidden"]):
        raise exits.Stop(f"there is no execution of {workflow!r} to look at", exits.REFUSED)
    else:
        for each in found["places"]:
            _print_line(f"{each['kind']} in {_location_text(each)}")
            _print_line(f"  {each['what_to_do']}")
        note(f"{'looked at' if found['places'] else 'nothing seems personal in'} {_searched_text(found)}")
        if not found["complete"]:
            note("the check met its bounds before the end: name one workflow, or take a smaller --sample")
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
        note("--search also goes through the values that are not marked")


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
        note("nothing marked" if "totals" in found else "no more")
    if "totals" in found:
        _note_hidden(found["totals"])
    if found["cursor"] is not None:
        note(f"more: {repeat_command_with('--cursor', found['cursor'])}")


def _print_unclassified(found: JsonObject) -> None:
    for each in found["places"]:
        _print_line(f"unmarked: found in {_location_text(each)}")
    if not found["places"]:
        _print_line(f"unmarked: nothing in {_searched_text(found)}")
    if found["hidden"]:
        note(f"not searched: {_pluralize(found['hidden'], 'execution')} that rules hide from you")


def _amounts(totals: JsonObject) -> str:
    parts = [
        totals["executions"]
        and f"{_pluralize(totals['executions'], 'execution')} of {_pluralize(len(totals['workflows']), 'workflow')}",
        totals["kept_values"] and _pluralize(totals["kept_values"], "kept value"),
        totals["calls"] and _pluralize(totals["calls"], "waiting call"),
        totals["dead_letters"] and _pluralize(totals["dead_letters"], "dead letter"),
    ]
    return ", ".join(filter(None, parts)) or "nothing marked"


def _location_text(found: JsonObject) -> str:
    if found["place"] == "kept":
        keys = found["examples"] + ["…"] * (found["count"] > len(found["examples"]))
        return _pluralize(found["count"], "kept value") + (
            f" ({', '.join(keys)})" if found["examples"] else ""
        )
    return f"{found['workflow_id'] or _NO_ID}, {found['text']} ({_pluralize(found['count'], 'execution')})"


def _searched_text(found: JsonObject) -> str:
    kv_text = f" and {_pluralize(found['kept_values'], 'kept value')}" if found["kept_values"] else ""
    return _pluralize(found["executions"], "execution") + kv_text


def _owner(item: JsonObject) -> str:
    return {"kept_value": "(kept value)", "call": "(waiting call)"}.get(item["kind"]) or str(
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
