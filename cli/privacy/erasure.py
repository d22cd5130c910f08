"""The `privacy erase`, `privacy erasures` and `privacy scrub` commands."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import click

from cli.audit.ca_certificates import ca_option, read_authorities
from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import (
    change_request_options,
    change_request_options_with,
    current_approval_settings,
)
from cli.common.files import read_text
from cli.common.node_calls import call_node
from cli.common.options import (
    always_json_option,
    confirm,
    cursor_option,
    json_option,
    node_option,
    yes_option,
)
from cli.privacy.retention import class_command, format_counts, hold_command
from cli.ui import wait_notices
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.paging import note_next_page
from cli.ui.text import age_text, one_line
from thaiyyal._transport.decoding import encode
from thaiyyal.api.privacy.erasure import Erasure, ErasureCounts, ErasurePreview, Scrub
from thaiyyal.client import Client

_MANUAL_WAIT_KINDS: Final = frozenset({"holds", "shared", "disk", "away"})
"""The kinds of wait that end only when a person acts."""


@click.command("erase")
@click.argument("subject")
@click.option(
    "--why", metavar="REASON", help="Reason, such as a case number. It is stored, so omit the person's name."
)
@click.option(
    "--now", is_flag=True, help="Terminate live executions, scrub the disks now, and wait until that is done."
)
@click.option("--shared", is_flag=True, help="Also erase data that is shared with other data subjects.")
@click.option("--dry-run", is_flag=True, help="Show what would be erased, without erasing it.")
@yes_option
@change_request_options_with("Wait until the erasure is done, including any required approvals.")
@node_option
@json_option
def erase_command(
    subject: str,
    why: str | None,
    now: bool,
    shared: bool,
    dry_run: bool,
    yes: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Permanently erase all classified data about a person.

    Data of ended executions that is not under legal hold becomes unreadable within seconds, and is removed from the
    voters' disks within a day. The command shows what will be erased, and you must confirm that or pass --yes. With
    --now, the exit status is 7 if the erasure is waiting for someone to act.

    \b
    Examples:
      thaiyyal-node privacy erase ann@example.com --dry-run
      thaiyyal-node privacy erase ann@example.com --why "case 4711"
    """
    if dry_run:
        preview = call_node(addresses, lambda client: client.erasure.preview(subject))
        if as_json:
            print_json(encode(preview))
        else:
            _print_lines([*_preview_lines(preview), f"approvers see this subject as {preview.fingerprint}"])
        return
    if why is None:
        raise click.UsageError('give a reason, such as --why "request of 3 March", or use --dry-run')
    if not yes:
        preview = call_node(addresses, lambda client: client.erasure.preview(subject))
        _print_lines(_preview_lines(preview), err=True)
        if shared or not preview.shared:  # Otherwise the node refuses it.
            confirm("Permanently erase this data?", yes)
    to_the_end = current_approval_settings().wait

    def should_stop(erasure: Erasure) -> bool:
        if erasure.ended_at or to_the_end:
            return bool(erasure.ended_at)
        return _needs_manual_action(erasure) if now else erasure.status != "erasing"

    async def erase(client: Client) -> Erasure:
        requested = await client.erasure.erase(subject, why=why, now=now, shared=shared)
        return await _poll_until(requested.id, lambda: client.erasure.get(requested.id), should_stop)

    erasure = call_node(addresses, erase)
    _show(erasure, as_json=as_json)
    if erasure.status == "withdrawn":
        sys.exit(exits.NOT_OK)
    if now and erasure.status != "done":
        sys.exit(exits.WAITS)


erasures_command: Final = CommandGroup(
    "erasures", help="Track, expedite or withdraw erasures, and print or verify their receipts."
)


@erasures_command.command("list")
@click.option("--open", "only_open", is_flag=True, help="Only erasures that have not ended.")
@click.option(
    "--limit", type=click.IntRange(1, 500), default=50, show_default=True, help="Maximum number of erasures."
)
@cursor_option
@node_option
@json_option
def list_command(
    only_open: bool, limit: int, cursor: str | None, addresses: list[str], as_json: bool
) -> None:
    """List erasures, newest first, and what each is waiting for.

    \b
    Example:
      thaiyyal-node privacy erasures list --open
    """
    found, next_cursor = call_node(
        addresses, lambda client: client.erasure.list(only_open=only_open, limit=limit, cursor=cursor)
    )
    note_next_page(next_cursor)
    if as_json:
        print_json({"items": list(map(encode, found)), "cursor": next_cursor})
        return
    if not found:
        note("no open erasures" if only_open else "no erasures")
        return
    rows = [
        (
            each.id,
            _status(each),
            age_text(each.requested_at),
            one_line(each.why),
            "; ".join(_waits(each)) or f"erased: {_counts(each.erased)}",
        )
        for each in found
    ]
    print_table(("ID", "STATUS", "REQUESTED", "REASON", "DETAIL"), rows)


@erasures_command.command("show")
@click.argument("erasure_id", metavar="ID")
@node_option
@json_option
def show_command(erasure_id: str, addresses: list[str], as_json: bool) -> None:
    """Show what an erasure has erased and what it is waiting for.

    \b
    Example:
      thaiyyal-node privacy erasures show ID
    """
    _show(call_node(addresses, lambda client: client.erasure.get(erasure_id)), as_json=as_json)


@erasures_command.command("withdraw")
@click.argument("erasure_id", metavar="ID")
@change_request_options
@node_option
@json_option
def withdraw_command(erasure_id: str, addresses: list[str], as_json: bool) -> None:
    """Withdraw an erasure that has not erased anything yet.

    \b
    Example:
      thaiyyal-node privacy erasures withdraw ID
    """
    erasure = call_node(addresses, lambda client: client.erasure.withdraw(erasure_id))
    report_result(f"{erasure.id} is withdrawn", encode(erasure), as_json=as_json)


@erasures_command.command("expedite")
@click.argument("erasure_id", metavar="ID")
@yes_option
@change_request_options
@node_option
@json_option
def expedite_command(erasure_id: str, yes: bool, addresses: list[str], as_json: bool) -> None:
    """Terminate the executions that an erasure is waiting for, and erase their data now.

    \b
    Example:
      thaiyyal-node privacy erasures expedite ID
    """
    confirm(
        f"Terminate the executions that {erasure_id} is waiting for, and permanently erase their data?", yes
    )
    erasure = call_node(addresses, lambda client: client.erasure.expedite(erasure_id))
    report_result(f"{erasure.id} no longer waits for executions", encode(erasure), as_json=as_json)


@erasures_command.command("receipt")
@click.argument("erasure_id", metavar="ID")
@node_option
@always_json_option
def receipt_command(erasure_id: str, addresses: list[str]) -> None:
    """Print the signed receipt of a completed erasure as JSON.

    \b
    Example:
      thaiyyal-node privacy erasures receipt ID > receipt.json
    """
    erasure = call_node(addresses, lambda client: client.erasure.get(erasure_id))
    if erasure.receipt is None:
        text = "; it ".join([f"{erasure.id} has no receipt: it is {erasure.status}", *_waits(erasure)])
        raise exits.Stop(text, exits.NOT_OK)
    print_json(erasure.receipt)


@erasures_command.command("verify")
@click.argument("file", metavar="FILE")
@ca_option
@json_option
def verify_command(file: str, authorities: tuple[Path, ...], as_json: bool) -> None:
    """Verify an erasure receipt offline.

    The exit status is 1 if the cluster did not sign the receipt, or if it has been changed.

    \b
    Example:
      thaiyyal-node privacy erasures verify receipt.json --ca ca.crt
    """
    from node.features.privacy.erasure.receipts import verify_receipt
    from node.identity.chain_signatures import SignedHeadInvalid

    try:
        found = verify_receipt(read_text(file).encode(), read_authorities(authorities))
    except SignedHeadInvalid as error:
        if as_json:
            print_json({"sound": False, "problem": str(error)})
            sys.exit(exits.NOT_OK)
        raise exits.Stop(f"{file} is not sound: {one_line(str(error))}", exits.NOT_OK) from None
    receipt, head = found.receipt, found.seal.head
    if as_json:
        print_json({"sound": True, "receipt": receipt, "cluster": head.cluster, "sealed_by": head.node})
        return
    _print_lines(
        [
            f"{file} is sound: {receipt['id']} of tenant {receipt['tenant']}, done at {receipt['done_at']}",
            f"signed by node {head.node} of cluster {head.cluster}",
        ]
    )


@click.command("scrub")
@change_request_options
@node_option
@json_option
def scrub_command(addresses: list[str], as_json: bool) -> None:
    """Scrub the voters' disks now, without waiting for the daily scrub.

    A scrub removes old copies of data that was erased, has expired or was re-encrypted. The exit status is 7 if a voter
    is unreachable or its disk is too full. That voter scrubs as soon as it can.

    \b
    Example:
      thaiyyal-node privacy scrub
    """
    last = call_node(addresses, run_scrub)
    report_result(scrub_text(last), encode(last), as_json=as_json)
    if last.waits_for:
        sys.exit(exits.WAITS)


COMMANDS: Final = [class_command, hold_command, erase_command, erasures_command, scrub_command]


async def run_scrub(client: Client) -> Scrub:
    """Start a scrub, and wait until it is done or needs manual action."""
    await client.erasure.scrub()
    return await _poll_until(
        "the scrub", client.erasure.last_scrub, lambda last: not last.waits_for or _needs_manual_action(last)
    )


def scrub_text(last: Scrub) -> str:
    """Describe the progress of a scrub."""
    return "; ".join(_waits(last)) or "all voters have scrubbed their disks"


async def _poll_until[T: (Erasure, Scrub)](
    name: str, fetch: Callable[[], Awaitable[T]], should_stop: Callable[[T], bool]
) -> T:
    waited_s, reported = 0.0, list[str]()
    while not should_stop(found := await fetch()):
        if waited_s > wait_notices.DELAY_S and _waits(found) != reported:
            reported = _waits(found)
            _print_lines([f"{name} {each}" for each in reported], err=True)
        pause_s = min(0.1 + waited_s / 20, 10.0)
        await asyncio.sleep(pause_s)
        waited_s += pause_s
    return found


def _needs_manual_action(found: Erasure | Scrub) -> bool:
    return bool(found.waits_for) and all(each.kind in _MANUAL_WAIT_KINDS for each in found.waits_for)


def _show(erasure: Erasure, *, as_json: bool) -> None:
    if as_json:
        print_json(encode(erasure))
        return
    lines = [
        f"{erasure.id} is {_status(erasure)}: {erasure.why} ({erasure.by}, {age_text(erasure.requested_at)})"
    ]
    lines += _count_lines(
        "erased" if erasure.erased_at or erasure.ended_at else "erased so far", erasure.erased
    )
    if erasure.terminated:
        lines.append(f"terminated: {format_counts((erasure.terminated, 'execution'))}")
    if erasure.receipt is not None and (removed := erasure.receipt["receipt"]["removed"]):
        lines.append(
            f"destroy the disks of these nodes, which were removed before their scrub: {', '.join(removed)}"
        )
    running = [
        f"- execution {id}" for each in erasure.waits_for if each.kind == "executions" for id in each.names
    ]
    _print_lines(lines + _waits(erasure) + running)
    if erasure.erased_at and not (erasure.erased.executions or erasure.erased.items or erasure.erased.values):
        note(
            "no classified data has this subject, or it was already erased; search for it with: "
            "thaiyyal-node privacy find SUBJECT --search"
        )
    if erasure.receipt is not None:
        note(f"print the receipt with: thaiyyal-node privacy erasures receipt {erasure.id}")


def _preview_lines(preview: ErasurePreview) -> list[str]:
    lines = _count_lines("to erase", preview.found)
    if preview.live:
        lines.append(
            f"live: {format_counts((preview.live, 'execution'))}; the erasure waits for them, or --now terminates them"
        )
    if preview.on_legal_hold:
        lines.append(
            f"under legal hold: {preview.on_legal_hold:,} of them, by {', '.join(preview.legal_holds)}"
        )
    if preview.shared:
        lines.append(
            f"shared with other data subjects, whose data in them is also erased (--shared): {preview.found.shared:,}"
        )
    for each in preview.shared:
        lines.append(
            f"- key-value pair {each['key']}"
            if each["key"]
            else f"- {each['execution']} {each['workflow_id'] or ''}"
        )
    return lines


def _count_lines(verb: str, counts: ErasureCounts) -> list[str]:
    lines = [f"{verb}: {_counts(counts)}" + (f" ({', '.join(counts.classes)})" if counts.classes else "")]
    if counts.hosts:
        lines.append(
            f"sent to: {', '.join(counts.hosts)}{' and more' * counts.more_hosts}; you must notify these recipients"
        )
    return lines


def _counts(counts: ErasureCounts) -> str:
    return format_counts(
        (counts.executions, "execution"), (counts.items, "loop item"), (counts.values, "key-value pair")
    )


def _status(erasure: Erasure) -> str:
    return f"{erasure.status}, overdue" if erasure.overdue else erasure.status


def _waits(found: Erasure | Scrub) -> list[str]:
    return [f"waits for {each.text}" for each in found.waits_for]


def _print_lines(lines: list[str], *, err: bool = False) -> None:
    for line in lines:
        click.echo(one_line(line), err=err)
