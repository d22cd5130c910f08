"""The `privacy classes` and `privacy legal-holds` commands, which control how long classified data is retained."""

from __future__ import annotations

from typing import Final

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.consent import with_consent
from cli.common.node_calls import call_node
from cli.common.options import DurationParam, cursor_option, json_option, node_option, yes_option
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.paging import note_next_page
from cli.ui.text import age_text, one_line
from thaiyyal._transport.decoding import encode
from thaiyyal.api.privacy.erasure import DataClass, LegalHold

_AS_HISTORY: Final = "history"

class_command: Final = CommandGroup(
    "classes", help="List, set or delete data classes and their retention periods."
)
hold_command: Final = CommandGroup(
    "legal-holds", help="List, set or delete legal holds, which prevent data deletion."
)


@class_command.command("list")
@node_option
@json_option
def list_classes(addresses: list[str], as_json: bool) -> None:
    """List the tenant's data classes, and which of them you may read.

    \b
    Example:
      thaiyyal-node privacy classes list
    """
    classes = call_node(addresses, lambda client: client.erasure.classes())
    if as_json:
        print_json({"items": list(map(encode, classes))})
        return
    rows = [
        (each.name, _retention_text(each.retention_s), _visibility_text(each), one_line(each.about))
        for each in classes
    ]
    print_table(("CLASS", "RETAINED", "YOU SEE", "DESCRIPTION"), rows)


@class_command.command("set")
@click.argument("name")
@click.option(
    "--keep",
    metavar="TIME",
    help="Retention period after an execution ends, such as 90d, or `history` for as long as its history.",
)
@click.option("--needs-reason/--no-reason", default=None, help="Require a reason to read the values.")
@click.option("--about", metavar="TEXT", help="Description of the class.")
@click.option(
    "--dry-run", is_flag=True, help="Show how much data would be erased, without changing anything."
)
@yes_option
@change_request_options
@node_option
@json_option
def put_class(
    name: str,
    keep: str | None,
    needs_reason: bool | None,
    about: str | None,
    dry_run: bool,
    yes: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Create or update the data class NAME.

    Omitted options keep their values. If a shorter retention period would erase data immediately, the command shows how
    much and asks for confirmation.

    \b
    Example:
      thaiyyal-node privacy classes set health --keep 90d --needs-reason
    """
    given_s = None if keep in (None, _AS_HISTORY) else DurationParam(36_500).convert(keep, None, None)
    known = {each.name: each for each in call_node(addresses, lambda client: client.erasure.classes())}
    before = known.get(name, DataClass(name, "", None, False, False, False))
    keep_s = before.retention_s if keep is None else given_s
    if dry_run:
        executions, values = call_node(
            addresses, lambda client: client.erasure.would_expire(name, retention_s=keep_s)
        )
        what = format_counts((executions, "execution"), (values, "key-value pair"))
        expiring = {"goes": {"executions": executions, "values": values}}
        report_result(f"{what} would lose data of the class {name}", expiring, as_json=as_json)
        return

    def send(is_confirmed: bool) -> DataClass:
        return call_node(
            addresses,
            lambda client: client.erasure.put_class(
                name,
                retention_s=keep_s,
                needs_reason=before.needs_reason if needs_reason is None else needs_reason,
                about=before.about if about is None else about,
                erase_expired=is_confirmed,
            ),
        )

    saved = with_consent(send, yes)
    reason = ", and reading it requires a reason" if saved.needs_reason else ""
    report_result(
        f"{saved.name} is retained {_retention_text(saved.retention_s)}{reason}",
        encode(saved),
        as_json=as_json,
    )


@class_command.command("delete")
@click.argument("name")
@change_request_options
@node_option
@json_option
def delete_class(name: str, addresses: list[str], as_json: bool) -> None:
    """Delete a data class that no registered workflow uses.

    Its values stay masked, and are retained as long as the execution history.

    \b
    Example:
      thaiyyal-node privacy classes delete health
    """
    call_node(addresses, lambda client: client.erasure.delete_class(name))
    report_result(f"deleted the class {name}", {"deleted": name}, as_json=as_json)


@hold_command.command("list")
@click.option(
    "--limit",
    type=click.IntRange(1, 500),
    default=100,
    show_default=True,
    help="Maximum number of legal holds.",
)
@cursor_option
@node_option
@json_option
def list_holds(limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """List the tenant's legal holds.

    To see the holds for one person, run `privacy erase SUBJECT --dry-run`.

    \b
    Example:
      thaiyyal-node privacy legal-holds list
    """
    holds, next_cursor = call_node(
        addresses, lambda client: client.erasure.legal_holds(limit=limit, cursor=cursor)
    )
    note_next_page(next_cursor)
    if as_json:
        print_json({"items": list(map(encode, holds)), "cursor": next_cursor})
        return
    if not holds:
        note(
            "there are no legal holds; create one with: "
            "thaiyyal-node privacy legal-holds set NAME --subject SUBJECT --why REASON"
        )
        return
    rows = [
        (each.name, _hold_target_text(each), age_text(each.at), each.by, one_line(each.why)) for each in holds
    ]
    print_table(("NAME", "COVERS", "CREATED", "BY", "REASON"), rows)


@hold_command.command("set")
@click.argument("name")
@click.option("--subject", help="Cover all data about this person, including future executions.")
@click.option(
    "--workflow", metavar="ID", help="Cover all executions of this workflow, including future ones."
)
@click.option("--execution", metavar="ID", help="Cover this execution.")
@click.option(
    "--why",
    required=True,
    metavar="REASON",
    help="Reason, such as a case number. It is stored, so omit the person's name.",
)
@change_request_options
@node_option
@json_option
def put_hold(name: str, why: str, addresses: list[str], as_json: bool, **what: str | None) -> None:
    """Place the legal hold NAME on a person, workflow or execution.

    \b
    Example:
      thaiyyal-node privacy legal-holds set case-4711 \\
          --subject ann@example.com --why "case 4711"
    """
    if sum(each is not None for each in what.values()) != 1:
        raise click.UsageError("give exactly one of --subject, --workflow and --execution")
    hold = call_node(addresses, lambda client: client.erasure.put_legal_hold(name, why=why, **what))
    text = (
        f"the legal hold {hold.name} covers {_hold_target_text(hold)}; "
        f"release it with: thaiyyal-node privacy legal-holds delete {hold.name}"
    )
    report_result(text, encode(hold), as_json=as_json)


@hold_command.command("delete")
@click.argument("name")
@change_request_options
@node_option
@json_option
def release_hold(name: str, addresses: list[str], as_json: bool) -> None:
    """Release a legal hold.

    Data that was retained only because of this hold is permanently erased.

    \b
    Example:
      thaiyyal-node privacy legal-holds delete case-4711
    """
    call_node(addresses, lambda client: client.erasure.delete_legal_hold(name))
    report_result(f"released the legal hold {name}", {"deleted": name}, as_json=as_json)


def format_counts(*counts: tuple[int, str]) -> str:
    """Format the nonzero (count, noun) pairs, such as `2 executions, 1 loop item`, or return `nothing`."""
    return ", ".join(f"{count:,} {what}{'s' * (count > 1)}" for count, what in counts if count) or "nothing"


def _retention_text(keep_s: float | None) -> str:
    if keep_s is None:
        return "as long as the history"
    units = (("d", 86_400), ("h", 3600), ("m", 60))
    unit, unit_s = next((each for each in units if keep_s % each[1] == 0), ("s", 1))
    return f"for {keep_s / unit_s:.12g}{unit}"


def _visibility_text(kind: DataClass) -> str:
    return (
        "masked values" if not kind.may_read else "values, with a reason" if kind.needs_reason else "values"
    )


def _hold_target_text(hold: LegalHold) -> str:
    return (
        "a person" if hold.kind == "subject" else one_line(f"{hold.kind} {hold.workflow or hold.execution}")
    )
