"""The commands `workflows optimizations list`, `workflows optimizations show` and `workflows optimizations decline`."""

from __future__ import annotations

import re
import shlex
import sys
from typing import Final

import click

from cli.analytics.formatting import print_columns, print_line
from cli.analytics.sql import cell_text, is_number
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.options import complete_file_path, json_option, node_option
from cli.optimizer import output
from cli.optimizer.common import NUMBER, call_optimizer, command_line, workflow_argument
from cli.optimizer.patch_files import patch_for, print_patch
from cli.ui.hints import with_node
from cli.ui.output import note, print_json, report_result
from cli.ui.text import age_text, count_text, one_line, strip_control_chars
from cli.workflows.definition_files import code_of, payload_tree
from cli.workflows.diff_and_merge import change_lines, print_lines
from node.language.versions.difference import diff_definitions
from thaiyyal.api.analytics.queries import JsonObject
from thaiyyal.client import ApiError, Client


@click.command("list")
@workflow_argument
@click.option("--refresh", "look", is_flag=True, help="Analyze again, even if the last analysis is recent.")
@node_option
@json_option
def list_command(workflow: str, look: bool, addresses: list[str], as_json: bool) -> None:
    """List suggested improvements; nothing is changed.

    Suggestions are based on the executions of the live version in the last 14 days. Each number identifies one change,
    and is never reused.

    \b
    Example:
      thaiyyal-node workflows optimizations list order
    """

    async def request(client: Client) -> JsonObject:
        found = await client.optimizer.suggestions(workflow)
        is_empty = not found["suggestions"]  # Only attempts on workers make an analysis stale.
        if found["missing"] or not (look or found["is_stale"] or is_empty):
            return found
        if sys.stderr.isatty():
            note(f"analyzing the executions of {workflow}@{found['version']} …")
        try:
            return await client.optimizer.analyze(workflow)
        except ApiError as error:
            if look or found["looked_at"] is None or error.status not in (429, 503):
                raise
            note(one_line(f"cannot analyze again now: {error.detail}"))
            return found

    found = call_optimizer(addresses, request)
    if as_json:
        print_json(found)
    if found["missing"]:
        raise exits.Stop(one_line(found["missing"]), exits.REFUSED)
    if not as_json:
        _print_all(found)
    for problem in found["problems"]:
        note(one_line(problem))


def _print_all(found: JsonObject) -> None:
    id, auto = found["id"], found["auto"]
    if found["suggestions"]:
        output.print_suggestions(found)
    else:
        _explain_no_suggestions(found)
    if found["trying"] is not None:
        print_line("")
        output.print_experiment(found["trying"])
    if found["outcomes"]:
        print_line("")
        output.print_outcomes(found["outcomes"])
    if found["suggestions"]:
        note("")
    for kind in found["kinds"]:
        if kind["is_hidden"]:
            note(f"{kind['kind']} is left out: {output.track_record_text(kind)}")
    if auto["on"] or auto["ended"]:
        note(one_line(output.auto_text(auto)))
    if found["suggestions"]:
        executions_text = f", {count_text(found['executions'], 'execution')}" if found["executions"] else ""
        analyzed_text = f", analyzed {age_text(found['looked_at'])}" if found["looked_at"] else ""
        note(f"{id}@{found['version']}{executions_text}{analyzed_text}")
        note(f"to see one: {command_line('show', id, found['suggestions'][0]['number'])}")


def _explain_no_suggestions(found: JsonObject) -> None:
    name, count = f"{found['id']}@{found['version']}", found["executions"]
    has = f"{count_text(count, 'execution')} in the last 14 days"
    if found["problems"]:
        note(f"the analysis of {name} is incomplete, so suggestions may be missing")
    elif found["is_stale"]:
        note(f"nothing to suggest yet for {name}, based on {count_text(count, 'execution')}")
        note("the newest executions are not included yet; try again in a minute")
    elif not count:
        note(f"nothing to suggest yet: no execution of {name} has ended in the last 14 days")
        if not found["outcomes"]:
            note(f"start one with: thaiyyal-node run --id {shlex.quote(found['id'])}")
    elif count < found["executions_min"]:
        note(f"nothing to suggest yet: {name} has {has}")
        note(f"the rules need at least {found['executions_min']}, and most need several hundred")
    else:
        note(f"nothing to suggest for {name}, based on its {has}")
        note(f"where its time goes: thaiyyal-node analytics time {shlex.quote(found['id'])}")


@click.command("show")
@workflow_argument
@click.argument("number", type=NUMBER)
@click.argument("file", required=False, shell_complete=complete_file_path)
@click.option("--patch", is_flag=True, help="Print only the patch for FILE, for `git apply`.")
@node_option
@json_option
def show_command(
    workflow: str, number: int, file: str | None, patch: bool, addresses: list[str], as_json: bool
) -> None:
    """Show a suggestion's diff, evidence, assumptions and costs.

    With --patch, FILE is the workflow's JSON or YAML file. The patch preserves its layout and comments. The default is
    the file under the current folder that is named after the workflow, or else the file that `workflows export` would
    write.

    The patch preserves your own edits, and expands a YAML alias whose value it changes. The command fails if the
    suggestion changes a field that you have also edited.

    \b
    Examples:
      thaiyyal-node workflows optimizations show order 3 --patch | git apply
    """
    if file is not None and not patch:
        raise click.UsageError("give only one suggestion; a file requires --patch")
    if file == "-":
        raise click.UsageError("a patch needs a file name, so give a path instead of standard input")
    if patch and as_json:
        raise click.UsageError("give --patch or --json, not both")
    found = call_optimizer(addresses, lambda client: client.optimizer.suggestion(workflow, number))
    if as_json:
        print_json(found)
    elif patch and code_of(payload_tree(found["before"])):
        raise click.UsageError(
            f"{workflow} is a Python function, so there is no patch; make the change in its code"
        )
    elif patch:
        print_patch(
            patch_for(workflow, payload_tree(found["before"]), payload_tree(found["after"]), file), workflow
        )
    else:
        _print_one(found)


def _print_one(found: JsonObject) -> None:
    id, number = found["id"], found["number"]
    why = (
        "yes, for what could differ"
        if found["needs_person"] in found["could_differ"]
        else found["needs_person"]
    )
    version_note = (
        "" if (version := found["evidence"]["version"]) == found["version"] else f" (of version {version})"
    )
    output.print_labeled("", f"{id}@{found['version']}, suggestion {number}: {found['title']}", "bold")
    print_lines(change_lines(diff_definitions(payload_tree(found["before"]), payload_tree(found["after"]))))
    print_line("")
    for label, sentences in (
        ("promises (90 %)", [found["promise"]["text"]]),
        ("assumes", found["assumes"]),
        ("could differ", found["could_differ"]),
        ("costs", found["costs"] or ["none known"]),
        ("needs a person", [why or "no: it changes no result, so `auto` may try it"]),
        ("evidence", [found["evidence"]["text"] + version_note]),
    ):
        for at, sentence in enumerate(sentences):
            output.print_labeled(f"{'' if at else label:<17}", sentence)
    print_line("")
    _print_evidence(found["evidence"])
    if found["state"] == "open":
        note("")
        if not code_of(payload_tree(found["before"])):
            note(f"to try it:     {command_line('try', id, number)}")
        note(f"to decline it: {command_line('decline', id, number, '--reason TEXT')}")


def _print_evidence(evidence: JsonObject) -> None:
    click.echo(
        f"{with_node('thaiyyal-node analytics sql')} {_quote_for_shell(strip_control_chars(evidence['sql'].strip()))}"
    )
    print_line("")
    rows, columns = evidence["rows"], range(len(evidence["columns"]))
    left = [at for at in columns if any(row[at] is not None and not is_number(row[at]) for row in rows)]
    print_columns(evidence["columns"], [list(map(cell_text, row)) for row in rows], left=left)


def _quote_for_shell(sql: str) -> str:
    """Quote SQL for a shell. Double quotes are used if they are safe, so that its single quotes stay readable."""
    return shlex.quote(sql) if re.search(r'["$`\\!]', sql) else f'"{sql}"'


@click.command("decline")
@workflow_argument
@click.argument("number", type=NUMBER)
@click.option("--reason", default="", metavar="TEXT", help="Reason, which others see in the list.")
@change_request_options
@node_option
@json_option
def no_command(workflow: str, number: int, reason: str, addresses: list[str], as_json: bool) -> None:
    """Decline a suggestion until its evidence has doubled.

    \b
    Example:
      thaiyyal-node workflows optimizations decline order 3
    """
    found = call_optimizer(
        addresses, lambda client: client.optimizer.decline(workflow, number, reason=reason)
    )
    title = next((f" ({each['title']})" for each in found["outcomes"] if each["number"] == number), "")
    text = f"declined {number}{title}; it comes back only when its evidence has doubled"
    report_result(one_line(text), found, as_json=as_json)


COMMANDS: Final = (list_command, show_command, no_command)
