"""`optimize list`, `show` and `no`."""

from __future__ import annotations

import re
import shlex
import sys
from typing import Final

import click

from cli import exits
from cli.analytics.showing import counted, print_columns, say
from cli.analytics.sql import cell_text, is_number
from cli.held import held_options
from cli.hints import with_node
from cli.optimizing import lines
from cli.optimizing.asking import NUMBER, asked, typed, workflow_argument
from cli.optimizing.patch_files import patch_for, print_patch
from cli.options import json_option, node_option, workflow_files
from cli.output import age_text, note, one_line, print_json, shown, tell
from cli.workflow_git import change_lines, print_lines
from cli.workflow_git_files import as_received
from thaiyyal.analytics import Answer
from thaiyyal.client import ApiError, Client
from workflow.versions.difference import difference


@click.command("list")
@workflow_argument
@click.option("--look", is_flag=True, help="Let the rules look again, also if they have just done so.")
@node_option
@json_option
def list_command(workflow: str, look: bool, addresses: list[str], as_json: bool) -> None:
    """List the changes that the history speaks for; nothing is changed.

    The rules look at the executions of the live version in the last 14 days. A number stands for one change, and is
    never given to another.
    """

    async def question(client: Client) -> Answer:
        found = await client.optimizing.suggestions(workflow)
        is_empty = not found["suggestions"]  # only attempts on workers make a look stale
        if found["missing"] or not (look or found["is_stale"] or is_empty):
            return found
        if sys.stderr.isatty():
            note(f"looking at the executions of {workflow}@{found['version']} …")
        try:
            return await client.optimizing.look(workflow)
        except ApiError as error:
            if look or found["looked_at"] is None or error.status not in (429, 503):
                raise
            note(one_line(f"the rules cannot look again at present: {error.detail}"))
            return found

    found = asked(addresses, question)
    if as_json:
        print_json(found)
    if found["missing"]:
        raise exits.Stop(one_line(found["missing"]), exits.REFUSED)
    if not as_json:
        _print_all(found)
    for problem in found["problems"]:
        note(one_line(problem))


def _print_all(found: Answer) -> None:
    id, auto = found["id"], found["auto"]
    if found["suggestions"]:
        lines.print_suggestions(found)
    else:
        _tell_why_none(found)
    if found["trying"] is not None:
        say("")
        lines.print_trying(found["trying"])
    if found["outcomes"]:
        say("")
        lines.print_outcomes(found["outcomes"])
    if found["suggestions"]:
        note("")
    for kind in found["kinds"]:
        if kind["is_hidden"]:
            note(f"{kind['kind']} is left out: {lines.record_text(kind)}")
    if auto["on"] or auto["ended"]:
        note(one_line(lines.auto_text(auto)))
    if found["suggestions"]:
        seen = f", {counted(found['executions'], 'execution')}" if found["executions"] else ""
        looked = f", looked at {age_text(found['looked_at'])}" if found["looked_at"] else ""
        note(f"{id}@{found['version']}{seen}{looked}")
        note(f"look at one: {typed('show', id, found['suggestions'][0]['number'])}")


def _tell_why_none(found: Answer) -> None:
    name, count = f"{found['id']}@{found['version']}", found["executions"]
    has = f"{counted(count, 'execution')} in the last 14 days"
    if found["problems"]:
        note(f"the look at {name} is incomplete: there may be something to suggest")
    elif found["is_stale"]:
        note(f"nothing to suggest yet for {name}, by {counted(count, 'execution')}")
        note("the newest do not count yet: ask again in a minute")
    elif not count:
        note(f"nothing to suggest yet: no execution of {name} has ended in the last 14 days")
        if not found["outcomes"]:
            note(f"start one with: thaiyyal-node run --id {shlex.quote(found['id'])}")
    elif count < found["executions_min"]:
        note(f"nothing to suggest yet: {name} has {has}")
        note(f"the rules need {found['executions_min']} at least, and most of them some hundreds")
    else:
        note(f"nothing to suggest for {name}, by its {has}")
        note(f"where its time goes: thaiyyal-node analytics time {shlex.quote(found['id'])}")


@click.command("show")
@workflow_argument
@click.argument("number", type=NUMBER)
@click.argument("file", required=False, shell_complete=workflow_files)
@click.option("--patch", is_flag=True, help="Print only the change of FILE, for `git apply`.")
@node_option
@json_option
def show_command(
    workflow: str, number: int, file: str | None, patch: bool, addresses: list[str], as_json: bool
) -> None:
    """Show a suggestion: the diff, the query with its rows, what it assumes and what it costs.

    With --patch, FILE is the workflow's JSON or YAML file, which keeps its layout and its comments. Without FILE it is
    the one below this folder that is named after the workflow, or else the one that `workflows export` would write.

    \b
      thaiyyal-node optimize show order 3 --patch order.yaml | git apply
    """
    if file is not None and not patch:
        raise click.UsageError("it shows one suggestion; a file goes with --patch")
    if file == "-":
        raise click.UsageError("a patch names its file: give a path, not standard input")
    if patch and as_json:
        raise click.UsageError("give --patch or --json, not both")
    found = asked(addresses, lambda client: client.optimizing.suggestion(workflow, number))
    if as_json:
        print_json(found)
    elif patch:
        print_patch(
            patch_for(workflow, as_received(found["before"]), as_received(found["after"]), file), workflow
        )
    else:
        _print_one(found)


def _print_one(found: Answer) -> None:
    id, number = found["id"], found["number"]
    why = (
        "yes, for what could differ"
        if found["needs_person"] in found["could_differ"]
        else found["needs_person"]
    )
    of_earlier = (
        "" if (version := found["evidence"]["version"]) == found["version"] else f" (of version {version})"
    )
    lines.say_beside("", f"{id}@{found['version']}, suggestion {number}: {found['title']}", "bold")
    print_lines(change_lines(difference(as_received(found["before"]), as_received(found["after"]))))
    say("")
    for label, sentences in (
        ("promises (90 %)", [found["promise"]["text"]]),
        ("assumes", found["assumes"]),
        ("could differ", found["could_differ"]),
        ("costs", found["costs"] or ["nothing that is known"]),
        ("needs a person", [why or "no: it changes no result, so `auto` may try it"]),
        ("evidence", [found["evidence"]["text"] + of_earlier]),
    ):
        for at, sentence in enumerate(sentences):
            lines.say_beside(f"{'' if at else label:<17}", sentence)
    say("")
    _print_evidence(found["evidence"])
    if found["state"] == "open":
        note("")
        note(f"try it:     {typed('try', id, number)}")
        note(f"or say no:  {typed('no', id, number, '--reason TEXT')}")


def _print_evidence(evidence: Answer) -> None:
    click.echo(f"{with_node('thaiyyal-node analytics sql')} {_for_shells(shown(evidence['sql'].strip()))}")
    say("")
    rows, places = evidence["rows"], range(len(evidence["columns"]))
    left = [at for at in places if any(row[at] is not None and not is_number(row[at]) for row in rows)]
    print_columns(evidence["columns"], [list(map(cell_text, row)) for row in rows], left=left)


def _for_shells(sql: str) -> str:
    """Between double quotes its own quotes stay legible."""
    return shlex.quote(sql) if re.search(r'["$`\\!]', sql) else f'"{sql}"'


@click.command("no")
@workflow_argument
@click.argument("number", type=NUMBER)
@click.option("--reason", default="", metavar="TEXT", help="Why not; others see it in the list.")
@held_options
@node_option
@json_option
def no_command(workflow: str, number: int, reason: str, addresses: list[str], as_json: bool) -> None:
    """Decline a suggestion; it comes back only when its evidence has doubled."""
    found = asked(addresses, lambda client: client.optimizing.decline(workflow, number, reason=reason))
    title = next((f" ({each['title']})" for each in found["outcomes"] if each["number"] == number), "")
    text = f"declined {number}{title}; it comes back only when its evidence has doubled"
    tell(one_line(text), found, as_json=as_json)


COMMANDS: Final = (list_command, show_command, no_command)
