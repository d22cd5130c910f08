"""The `workflows` subcommands for labels: `release`, `pause-release`, `rollback` and the like."""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from typing import Any, Final

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import DurationParam, json_option, node_option, parse_workflow_ref
from cli.ui.output import note, print_json, print_table
from cli.ui.text import age_text, one_line
from cli.workflows.release_output import (
    compatibility_lines,
    label_lines,
    move_text,
    plain_term,
    release_lines,
    use_lines,
)
from thaiyyal.api.workflows.names import LIVE
from thaiyyal.api.workflows.releases import WorkflowLabels
from thaiyyal.client import Client, ClientError
lazy from cli.ui.consoles import out_console

_POLL_INTERVAL_S: Final = 1.0

reason_option: Final = click.option(
    "--reason", default="", help="A note for the history of the workflow's labels."
)
force_option: Final = click.option(
    "--force", is_flag=True, help="Continue even if the change breaks callers."
)
every_option: Final = click.option(
    "--every",
    "every_s",
    type=DurationParam(30),
    default="15m",
    show_default=True,
    help="The minimum duration of each canary step.",
)
min_option: Final = click.option(
    "--min",
    type=click.IntRange(1),
    default=30,
    show_default=True,
    help="The number of executions of the new version to evaluate before the release advances.",
)
by_option: Final = click.option(
    "--by",
    "by_key",
    metavar="inputs.NAME",
    help="Split executions by this input, so that the same value always gets the same version.",
)


def read_shares(context: click.Context, parameter: click.Parameter, text: str | None) -> list[float]:
    """Parse a list of percentages, such as `5%,25%,100%`."""
    if text is None:
        return []
    parts = [part.strip().removesuffix("%").strip() for part in text.split(",")]
    if not all(re.fullmatch(r"[0-9]{1,3}(\.[0-9]{1,2})?", part) and 0 < float(part) <= 100 for part in parts):
        raise click.BadParameter(
            f"{text!r} is not a list of percentages from 0.01% to 100%, such as 5%,25%,100%"
        )
    return list(map(float, parts))


@click.command("release")
@click.argument("name", metavar="ID@VERSION")
@click.option(
    "--steps",
    metavar="5%,25%,100%",
    callback=read_shares,
    help="The share of new executions at each canary step. By default, the version is released all at once.",
)
@every_option
@min_option
@by_option
@click.option("--label", default=LIVE, show_default=True, help="The label to move to the version.")
@click.option(
    "--follow", is_flag=True, help="Wait until the release ends. Exit with status 1 unless it completes."
)
@reason_option
@force_option
@change_request_options
@node_option
@json_option
def release_command(name: str, follow: bool, addresses: list[str], as_json: bool, **terms: Any) -> None:
    """Release a version, all at once or as a canary.

    With --steps, the version receives a growing share of new executions. It is rolled back automatically if it performs
    worse than the current version.

    \b
    Example:
      thaiyyal-node workflows release order@8
      thaiyyal-node workflows release order@8 --steps 5%,25%,100% --every 15m
    """
    id, _ = parse_workflow_ref(name)
    if "@" not in name:
        raise click.UsageError(
            f"give a version, such as {id}@8; `thaiyyal-node workflows labels {id}` shows the newest"
        )
    found = call_node(addresses, lambda client: client.releases.release(name, **terms))
    if not follow or found.running is None:
        _print(found, as_json=as_json)
        if found.running is not None and not as_json:
            note(f"check its progress with: thaiyyal-node workflows labels {id}")
        return
    _print_compatibility(found)
    ended, is_complete = call_node(addresses, lambda client: _follow(client, found))
    _print(ended, as_json=as_json)
    if not is_complete:
        raise exits.Stop(f"the release of {found.running.name} did not complete", exits.NOT_OK)


async def _follow(client: Client, found: WorkflowLabels) -> tuple[WorkflowLabels, bool]:
    """Follow a release until it ends, and return the labels and whether it completed.

    The outcome is read from the label's moves, because the next release may already have started.
    """
    assert found.running is not None
    label, waited = found.running.label, ""
    last_reported = (
        next(move.number for move in found.moves if move.label == label and move.action == "release") - 1
    )
    while True:
        for move in reversed(found.moves):
            if move.number > last_reported and move.label == label:
                last_reported = move.number
                note(one_line(f"{plain_term(move.action)}  {move_text(move)}  {move.reason}").rstrip())
                if move.action in ("complete", "turn_back", "rollback", "expire"):
                    return found, move.action == "complete"
        if found.running is None:
            return found, False
        if waited != (waited := found.running.waits_for.partition(":")[0]):
            note(f"  waiting for {found.running.waits_for}")
        await asyncio.sleep(_POLL_INTERVAL_S)
        found = await client.releases.labels(found.id)


@click.command("pause-release")
@click.argument("name", metavar="ID[@VERSION]")
@reason_option
@change_request_options
@node_option
@json_option
def hold_command(name: str, reason: str, addresses: list[str], as_json: bool) -> None:
    """Pause a release at its current share.

    A paused release can still be rolled back automatically.

    \b
    Example:
      thaiyyal-node workflows pause-release order
    """
    id, _, seen = _parse_label(name)
    _print(
        call_node(addresses, lambda client: client.releases.pause(id, reason=reason, if_version=seen)),
        as_json=as_json,
    )


@click.command("resume-release")
@click.argument("name", metavar="ID[@VERSION]")
@reason_option
@change_request_options
@node_option
@json_option
def go_on_command(name: str, reason: str, addresses: list[str], as_json: bool) -> None:
    """Resume a paused release, or advance a running one immediately.

    \b
    Example:
      thaiyyal-node workflows resume-release order
    """
    id, _, seen = _parse_label(name)
    _print(
        call_node(addresses, lambda client: client.releases.resume(id, reason=reason, if_version=seen)),
        as_json=as_json,
    )


@click.command("rollback")
@click.argument("name", metavar="ID[@LABEL]")
@click.option(
    "--from",
    "seen",
    metavar="VERSION",
    type=click.IntRange(1),
    help="Roll back only if the label points to this version.",
)
@reason_option
@change_request_options
@node_option
@json_option
def rollback_command(name: str, seen: int | None, reason: str, addresses: list[str], as_json: bool) -> None:
    """Roll a label back to its previous version, even during a release.

    The default label is `live`.

    \b
    Example:
      thaiyyal-node workflows rollback order --reason "wrong tax"
    """
    id, label, number = _parse_label(name)
    if number is not None:
        raise click.UsageError(
            f"to roll back from version {number}, use `rollback {id} --from {number}`; "
            f"to make that version live, use `release {name}`"
        )

    async def work(client: Client) -> tuple[WorkflowLabels, list[str]]:
        found = await client.releases.rollback(id, label=label, reason=reason, if_version=seen)
        with suppress(ClientError):  # The rollback succeeded, even if the caller may not read the workflow.
            return found, await _rollback_notes(client, found, label)
        return found, []

    found, lines = call_node(addresses, work)
    _print(found, as_json=as_json)
    for line in lines:
        note(line)


async def _rollback_notes(client: Client, found: WorkflowLabels, label: str) -> list[str]:
    move = next(each for each in found.moves if each.label == label and each.action == "rollback")
    old, new, use = move.from_version or 0, move.to_version, await client.releases.usage(found.id)
    lines = (
        compatibility_lines(await client.releases.compatibility(found.id, version=new, against=old))
        if label == LIVE
        else []
    )
    if label == LIVE:
        lines.insert(
            0, f"version {old} is rolled back; only `workflows release {found.id}@{old}` makes it live again"
        )
    lines += use_lines(use)
    if old in use.executions:
        lines.append(
            f"running executions stay on their version; to move them: thaiyyal-node workflows migrate {found.id} "
            f"--from {old} --to {new} --dry-run"
        )
    return lines


@click.command("label")
@click.argument("name", metavar="ID@VERSION")
@click.argument("label")
@click.option("--delete", is_flag=True, help="Delete LABEL instead of setting it.")
@reason_option
@force_option
@change_request_options
@node_option
@json_option
def label_command(
    name: str, label: str, delete: bool, addresses: list[str], as_json: bool, **move_options: Any
) -> None:
    """Point a custom label, such as staging, to a version.

    \b
    Example:
      thaiyyal-node workflows label order@8 staging
    """
    id, _, seen = _parse_label(name)
    if delete:
        found = call_node(
            addresses, lambda client: client.releases.delete_label(id, label, if_version=seen, **move_options)
        )
    else:
        found = call_node(addresses, lambda client: client.releases.set_label(name, label, **move_options))
    _print(found, as_json=as_json)


@click.command("labels")
@click.argument("name", metavar="ID")
@node_option
@json_option
def labels_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show a workflow's labels, its release, and the label history.

    \b
    Example:
      thaiyyal-node workflows labels order
    """
    id, _ = parse_workflow_ref(name)
    found = call_node(addresses, lambda client: client.releases.labels(id))
    if as_json:
        print_json(found.raw)
        return
    lines = [*label_lines(found), f"newest version: {found.newest_version}"]
    for line in lines + (release_lines(found.release) if found.release is not None else []):
        out_console().print(line)
    if found.moves:
        out_console().print()
        print_table(
            ("WHEN", "LABEL", "ACTION", "VERSION", "BY", "REASON"),
            [
                (
                    age_text(move.at),
                    move.label,
                    plain_term(move.action),
                    move_text(move),
                    one_line(move.by or "the cluster"),
                    one_line(move.reason),
                )
                for move in found.moves
            ],
        )


def _parse_label(name: str) -> tuple[str, str, int | None]:
    """Split `ID[@LABEL]` or `ID@VERSION` into (id, label, version)."""
    id, pin = parse_workflow_ref(name)
    return (id, LIVE, pin) if isinstance(pin, int) else (id, pin or LIVE, None)


def _print_compatibility(found: WorkflowLabels) -> None:
    for line in compatibility_lines(found.compatibility) if found.compatibility is not None else ():
        note(line)


def _print(found: WorkflowLabels, *, as_json: bool) -> None:
    if as_json:
        print_json(found.raw)
        return
    _print_compatibility(found)
    for line in label_lines(found) + (release_lines(found.running) if found.running is not None else []):
        out_console().print(line)


COMMANDS: Final = (
    release_command,
    hold_command,
    go_on_command,
    rollback_command,
    label_command,
    labels_command,
)
