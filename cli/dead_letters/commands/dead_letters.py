"""Inspect, redrive, resolve or delete steps in the dead-letter queue.

A step that has no retries left becomes a dead letter if its policy has `on_exhausted: dead_letter`. With `pause`, its
whole execution waits too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.consent import RESEND_UNKNOWN, resend_unknown_option, with_consent
from cli.common.files import json_value
from cli.common.node_calls import call_node
from cli.common.options import (
    DurationParam,
    always_json_option,
    confirm,
    cursor_option,
    json_option,
    node_option,
    yes_option,
)
from cli.common.read_options import why_option
from cli.executions.batch_changes import change_each, report_unchanged, with_retry_consent
from cli.executions.write_advice import write_lines
from cli.ui.output import note, print_json, print_json_line, print_table
from cli.ui.paging import note_limit_reached, note_next_page
from cli.ui.statuses import status_text
from cli.ui.text import age_text, strip_control_chars, value_text
from thaiyyal.api.dead_letters import DeadLetter, DeadLetterBulkResult, DeadLetterGroup
from thaiyyal.client import Client, Execution
lazy from cli.ui.consoles import out_console

SECTION = "Operate"
ORDER = 30


_FILTERS: Final = (
    ("queue", "queue", "NAME", "Filter by queue."),
    ("workflow", "workflow", "ID", "Filter by workflow."),
    ("step", "step", "ID", "Filter by step."),
    ("code", "code", "CODE", "Filter by error code."),
    ("group", "fingerprint", "FINGERPRINT", "Filter by group (see `dead-letters groups`)."),
    ("tenant", "tenant", "NAME", "Filter by tenant."),
    ("execution", "execution", "ID", "Filter by execution."),
)


def filter_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the options that select dead letters. The command receives them as `**filters`."""
    command = click.option("--up-to", metavar="ID", help="Include only this dead letter and earlier ones.")(
        command
    )
    command = click.option(
        "--newer-than", "newer_than_s", type=DurationParam(), help="Maximum age, such as 2h."
    )(command)
    command = click.option(
        "--older-than", "older_than_s", type=DurationParam(), help="Minimum age, such as 90s, 5m, 2h or 1d."
    )(command)
    command = click.option("--kind", type=click.Choice(["dead_letter", "pause"]), help="Filter by kind.")(
        command
    )
    for option, name, metavar, text in reversed(_FILTERS):
        command = click.option(f"--{option}", name, metavar=metavar, help=text)(command)
    return command


def _active_filters(filters: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in filters.items() if value is not None}


command = CommandGroup()


@command.command("list")
@filter_options
@click.option(
    "--limit", type=click.IntRange(1, 500), default=20, show_default=True, help="Maximum number of results."
)
@cursor_option
@why_option
@node_option
@json_option
def list_command(limit: int, cursor: str | None, addresses: list[str], as_json: bool, **filters: Any) -> None:
    """List dead letters, newest first.

    \b
    Example:
      thaiyyal-node dead-letters list --workflow order
    """
    dead_letters, more = call_node(
        addresses,
        lambda client: client.dead_letters.list(limit=limit, cursor=cursor, **_active_filters(filters)),
    )
    note_next_page(more)
    if as_json:
        print_json({"dead_letters": [dict(dead_letter.raw) for dead_letter in dead_letters], "cursor": more})
        return
    if not dead_letters:
        note("no dead letters" + (" match" if _active_filters(filters) or cursor else ""))
        return
    _print_dead_letters(dead_letters)


def _print_dead_letters(dead_letters: tuple[DeadLetter, ...]) -> None:
    print_table(
        ("ID", "SINCE", "QUEUE", "WORKFLOW", "STEP", "TRIES", "GROUP", "EXECUTION", "CODE", "ERROR"),
        [
            (
                dead_letter.id,
                age_text(dead_letter.time),
                dead_letter.queue,
                dead_letter.workflow_id,
                _step(dead_letter),
                dead_letter.attempts,
                dead_letter.fingerprint,
                dead_letter.execution_id,
                dead_letter.error["code"],
                dead_letter.error["message"],
            )
            for dead_letter in dead_letters
        ],
        drops=("TRIES", "QUEUE", "GROUP", "EXECUTION", "SINCE"),
    )
    if in_doubt := [dead_letter.id for dead_letter in dead_letters if dead_letter.in_doubt]:
        note(f"in doubt, and may have taken effect: {', '.join(in_doubt)}")
        note(f"details: thaiyyal-node dead-letters show {in_doubt[0]}")


def _step(dead_letter: DeadLetter) -> str:
    location: str = dead_letter.error.get("place") or dead_letter.step + "".join(
        f"[{index}]" for index in dead_letter.path
    )
    return location


@command.command("groups")
@filter_options
@click.option(
    "--limit", type=click.IntRange(1, 500), default=50, show_default=True, help="Maximum number of results."
)
@why_option
@node_option
@json_option
def groups_command(limit: int, addresses: list[str], as_json: bool, **filters: Any) -> None:
    """Group dead letters by similar failures.

    A group has the same workflow, step, error code and message, ignoring numbers and ids.

    \b
    Example:
      thaiyyal-node dead-letters groups --newer-than 1d
    """
    groups = call_node(
        addresses, lambda client: client.dead_letters.groups(limit=limit, **_active_filters(filters))
    )
    note_limit_reached(groups.truncated)
    if as_json:
        names = DeadLetterGroup.__dataclass_fields__
        found = [{name: getattr(group, name) for name in names} for group in groups]
        print_json({"groups": found, "truncated": groups.truncated})
        return
    if not groups:
        note("no dead letters" + (" match" if _active_filters(filters) else ""))
        return
    print_table(
        ("COUNT", "GROUP", "WORKFLOW", "STEP", "FIRST", "LAST", "NEWEST", "CODE", "ERROR"),
        [
            (
                group.count,
                group.fingerprint,
                group.workflow_id,
                group.step,
                age_text(group.first_at),
                age_text(group.last_at),
                group.sample,
                group.code,
                group.message,
            )
            for group in groups
        ],
        drops=("FIRST", "LAST", "NEWEST"),
    )
    note("to list one group: thaiyyal-node dead-letters list --group FINGERPRINT")


@command.command("show")
@click.argument("letter_id", metavar="ID")
@why_option
@node_option
@json_option
def show_command(letter_id: str, addresses: list[str], as_json: bool) -> None:
    """Show a dead letter with its errors, its input, its in-doubt writes and the writes that a redrive would send.

    \b
    Example:
      thaiyyal-node dead-letters show dl-12
    """
    dead_letter = call_node(addresses, lambda client: client.dead_letters.get(letter_id, inputs=True))
    if as_json:
        print_json(dict(dead_letter.raw))
        return
    rows = [
        ("kind", dead_letter.kind),
        ("execution", dead_letter.execution_id),
        (
            "workflow",
            dead_letter.workflow_id
            + (f" version {dead_letter.workflow_version}" if dead_letter.workflow_version else ""),
        ),
        ("step", f"{_step(dead_letter)} ({dead_letter.step_type})"),
        ("queue", dead_letter.queue),
        ("tenant", dead_letter.tenant),
        ("waiting since", f"{dead_letter.time} ({age_text(dead_letter.time)})"),
        ("is purged", dead_letter.expires_at or "never"),
        ("attempts", f"{dead_letter.attempts}, generation {dead_letter.generation} of the idempotency key"),
        ("group", dead_letter.fingerprint),
        ("error", f"{dead_letter.error['code']}: {dead_letter.error['message']}"),
    ]
    if dead_letter.if_purged:
        rows.append(("if deleted", dead_letter.if_purged))
    if dead_letter.error.get("item"):
        rows.append(("item", dead_letter.error["item"]))
    rows += [
        (f"attempt {e['attempt']}", f"{e['time']}  {e['code']}: {e['message']}") for e in dead_letter.errors
    ]
    rows += [
        (f"gets {step}", value_text(value, width=200)) for step, value in (dead_letter.inputs or {}).items()
    ]
    if dead_letter.item is not None:
        rows.append(("loop", value_text(dead_letter.item, width=200)))
    if dead_letter.input_fixed_because:
        rows.append(("input not editable", dead_letter.input_fixed_because))
    if dead_letter.value_refused_because:
        rows.append(("no value", dead_letter.value_refused_because))
    out_console().print(dead_letter.id, style="bold")
    for name, text in rows:
        click.echo(f"{name:<16} {strip_control_chars(text)}")
    if dead_letter.in_doubt and not any(write.in_doubt for write in dead_letter.writes):
        click.echo(f"in doubt: {strip_control_chars(_step(dead_letter))} may have taken effect")
    for line in write_lines(dead_letter.writes, dead_letter.execution_id, verb="redrive"):
        click.echo(line)
    note(f"to run it again: thaiyyal-node dead-letters redrive {dead_letter.id}")
    if not dead_letter.value_refused_because:
        note(f"to supply its result: thaiyyal-node dead-letters resolve {dead_letter.id} --value JSON")


_ids = click.argument("letter_ids", metavar="[ID]...", nargs=-1)
_all_option = click.option("--all", "everything", is_flag=True, help="Select all dead letters.")
_dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Show the number of matches and a sample, and change nothing."
)


@command.command("redrive")
@_ids
@click.option(
    "--input",
    "edited",
    metavar="JSON",
    help="New input for the step of a single ID: JSON, @FILE, or - for standard input.",
)
@filter_options
@_all_option
@_dry_run_option
@resend_unknown_option
@yes_option
@change_request_options
@node_option
@json_option
def redrive_command(
    letter_ids: tuple[str, ...],
    edited: str | None,
    everything: bool,
    dry_run: bool,
    resend_unknown: bool,
    yes: bool,
    addresses: list[str],
    as_json: bool,
    **filters: Any,
) -> None:
    """Retry the given dead letters, or all that match the filters.

    The attempt count is reset. A write that is in doubt keeps its idempotency key. Unless it is repeatable, you must
    confirm that it is sent again, or pass --resend-unknown.

    With --input, the key is always new. If a write may then take effect twice, you must confirm that, or pass --yes.
    The same applies if a fork of the step's child has already made the write.

    \b
    Example:
      thaiyyal-node dead-letters redrive --workflow order --dry-run
    """
    options: dict[str, Any] = {}
    if edited is not None:
        if len(letter_ids) != 1:
            raise click.UsageError("--input requires exactly one ID")
        options["input"] = json_value(edited, "--input")
    _check_selection(letter_ids, filters, everything=everything, dry_run=dry_run)

    def send(**consents: bool) -> None:
        given = {**options, **consents}
        _change_each(
            addresses, letter_ids, lambda client, id: client.dead_letters.redrive(id, **given), as_json
        )

    if letter_ids:
        with_retry_consent(send, resend_unknown=resend_unknown and edited is None, repeat_writes=yes)
    else:
        _change_all(
            addresses,
            "redrive",
            filters,
            everything=everything,
            dry_run=dry_run,
            yes=yes,
            as_json=as_json,
            resend_unknown=resend_unknown,
        )


@command.command("resolve")
@click.argument("letter_id", metavar="ID")
@click.option(
    "--value",
    "text",
    metavar="JSON",
    required=True,
    help="The step's result: JSON, @FILE, or - for standard input.",
)
@change_request_options
@node_option
@json_option
def resolve_command(letter_id: str, text: str, addresses: list[str], as_json: bool) -> None:
    """Supply the result of a step instead of running it again, such as an in-doubt write that took effect.

    \b
    Example:
      thaiyyal-node dead-letters resolve dl-12 --value '{"id": "ch_1"}'
    """
    value = json_value(text, "--value")
    _change_each(addresses, (letter_id,), lambda client, id: client.dead_letters.resolve(id, value), as_json)


@command.command("delete")
@_ids
@filter_options
@_all_option
@_dry_run_option
@yes_option
@change_request_options
@node_option
@json_option
def delete_command(
    letter_ids: tuple[str, ...],
    everything: bool,
    dry_run: bool,
    yes: bool,
    addresses: list[str],
    as_json: bool,
    **filters: Any,
) -> None:
    """Delete the given dead letters, or all that match the filters.

    Their steps fail, and their executions end with those errors. If a step belongs to a compensation, that
    compensation is given up, and the others continue.

    \b
    Example:
      thaiyyal-node dead-letters delete --older-than 30d
    """
    _check_selection(letter_ids, filters, everything=everything, dry_run=dry_run)
    if letter_ids:
        _change_each(addresses, letter_ids, lambda client, id: client.dead_letters.purge(id), as_json)
        return
    _change_all(
        addresses, "delete", filters, everything=everything, dry_run=dry_run, yes=yes, as_json=as_json
    )


@command.command("export")
@filter_options
@click.option("--inputs", is_flag=True, help="Include the input of each step.")
@why_option
@node_option
@always_json_option
def export_command(inputs: bool, addresses: list[str], **filters: Any) -> None:
    """Print all matching dead letters as JSON lines, newest first.

    \b
    Example:
      thaiyyal-node dead-letters export --inputs > dead-letters.jsonl
    """

    async def request(client: Client) -> int:
        count = 0
        async for dead_letter in client.dead_letters.export(inputs=inputs, **_active_filters(filters)):
            print_json_line(dead_letter.raw)
            count += 1
        return count

    note(f"{call_node(addresses, request)} dead letters")


def _check_selection(
    letter_ids: tuple[str, ...], filters: dict[str, Any], *, everything: bool, dry_run: bool
) -> None:
    named = _active_filters(filters).keys() - {"up_to"}
    if letter_ids and (named or everything or dry_run):
        raise click.UsageError("give either IDs or filters, not both")
    if not letter_ids and not named and not everything and not dry_run:
        raise click.UsageError("select dead letters with IDs, filters such as --queue or --group, or --all")


def _change_each(
    addresses: list[str], letter_ids: tuple[str, ...], change: Callable[[Client, str], Any], as_json: bool
) -> None:
    outcomes = change_each(addresses, letter_ids, change)
    for id, outcome in outcomes:
        if not isinstance(outcome, Execution):
            continue
        if as_json:
            print_json(dict(outcome.raw))
        else:
            out_console().print(id, outcome.id, status_text(outcome.status))
    report_unchanged(outcomes)


def _change_all(
    addresses: list[str],
    action: str,
    filters: dict[str, Any],
    *,
    everything: bool,
    dry_run: bool,
    yes: bool,
    as_json: bool,
    resend_unknown: bool = False,
) -> None:
    given = _active_filters(filters)

    def change(client: Client) -> Callable[..., Any]:
        return client.dead_letters.redrive_all if action == "redrive" else client.dead_letters.purge_all

    async def preview(client: Client) -> DeadLetterBulkResult:
        found: DeadLetterBulkResult = await change(client)(all=everything, dry_run=True, **given)
        return found

    found = call_node(addresses, preview)
    if dry_run:
        if as_json:
            print_json(
                {
                    "matched": found.matched,
                    "up_to": found.up_to,
                    "sample": [dict(dead_letter.raw) for dead_letter in found.sample],
                }
            )
            return
        out_console().print(
            f"{found.matched} would be {_DONE[action]}" + f", up to {found.up_to}" * bool(found.matched)
        )
        if found.sample:
            _print_dead_letters(found.sample)
        return
    if found.matched:
        confirm(f"{action} {found.matched} dead letters?".capitalize(), yes)
        given["up_to"] = found.up_to

        def send(is_confirmed: bool) -> DeadLetterBulkResult:
            options = {**given, "resend_unknown": True} if is_confirmed else given
            changed: DeadLetterBulkResult = call_node(
                addresses, lambda client: change(client)(all=everything, **options)
            )
            return changed

        found = with_consent(send, resend_unknown, flag=RESEND_UNKNOWN)
    if as_json:
        print_json({"matched": found.matched, "done": found.done, "up_to": found.up_to})
    else:
        out_console().print(f"{found.done} of {found.matched} {_DONE[action]}")


_DONE: Final = {"redrive": "redriven", "delete": "deleted"}
