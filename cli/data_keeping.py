"""`data class` and `data hold`: how long marked data is kept."""

from __future__ import annotations

from dataclasses import asdict
from typing import Final

import click

from cli.held import held_options
from cli.hints import again
from cli.options import Duration, Group, confirm, json_option, node_option, yes_option
from cli.output import age_text, note, one_line, print_json, print_table, tell
from cli.questions import ask
from thaiyyal.erasure import DataClass, Hold

_AS_HISTORY: Final = "history"

class_command: Final = Group("class", help="Classes of data, and how long each is kept: list, put, delete.")
hold_command: Final = Group("hold", help="Keep data from erasure, retention and purge: list, put, release.")


@class_command.command("list")
@node_option
@json_option
def list_classes(addresses: list[str], as_json: bool) -> None:
    """The classes of the tenant, and which of them you may see."""
    classes = ask(addresses, lambda client: client.erasure.classes())
    if as_json:
        print_json({"items": list(map(asdict, classes))})
        return
    rows = [(each.name, _kept(each.keep_s), _seen(each), one_line(each.about)) for each in classes]
    print_table(("CLASS", "KEPT", "YOU SEE", "ABOUT"), rows)


@class_command.command("put")
@click.argument("name")
@click.option(
    "--keep", metavar="TIME", help="After an execution's end, such as 90d; `history`: as long as that."
)
@click.option("--needs-reason/--no-reason", default=None, help="It opens only for who says why.")
@click.option("--about", metavar="TEXT", help="What belongs to it.")
@click.option("--dry-run", is_flag=True, help="Only say how much would go.")
@yes_option
@held_options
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
    """Make the class NAME, or change it; what is not given stays as it is.

    Where a shorter time erases something at once, it says how much and asks first.
    """
    given_s = None if keep in (None, _AS_HISTORY) else Duration(36_500).convert(keep, None, None)
    known = {each.name: each for each in ask(addresses, lambda client: client.erasure.classes())}
    before = known.get(name, DataClass(name, "", None, False, False, False))
    keep_s = before.keep_s if keep is None else given_s
    if dry_run or keep_s != before.keep_s:
        executions, values = ask(addresses, lambda client: client.erasure.would_expire(name, keep_s=keep_s))
        what = counted((executions, "execution"), (values, "kept value"))
        if dry_run:
            goes = {"goes": {"executions": executions, "values": values}}
            tell(f"{what} would lose data of the class {name}", goes, as_json=as_json)
            return
        if executions or values:
            note(f"{what} will lose data of the class {name}, for good")
            confirm(f"Keep {name} {_kept(keep_s)}?", yes)
    kept = ask(
        addresses,
        lambda client: client.erasure.put_class(
            name,
            keep_s=keep_s,
            needs_reason=before.needs_reason if needs_reason is None else needs_reason,
            about=before.about if about is None else about,
        ),
    )
    reason = ", and opens only with a reason" if kept.needs_reason else ""
    tell(f"{kept.name} is kept {_kept(kept.keep_s)}{reason}", asdict(kept), as_json=as_json)


@class_command.command("delete")
@click.argument("name")
@held_options
@node_option
def delete_class(name: str, addresses: list[str]) -> None:
    """Delete a class that no registered workflow uses; its values stay masked, for as long as the history."""
    ask(addresses, lambda client: client.erasure.delete_class(name))
    note(f"the class {name} is deleted")


@hold_command.command("list")
@click.option("--limit", type=click.IntRange(1, 500), default=100, show_default=True)
@click.option("--cursor", help="Where the page before ended.")
@node_option
@json_option
def list_holds(limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """The holds of the tenant. Those of one person: `data erase SUBJECT --dry-run`."""
    holds, left = ask(addresses, lambda client: client.erasure.holds(limit=limit, cursor=cursor))
    if as_json:
        print_json({"items": list(map(asdict, holds)), "cursor": left})
        return
    if not holds:
        note("no holds; make one with: thaiyyal-node data hold put NAME --subject SUBJECT --why REASON")
        return
    rows = [(each.name, _held(each), age_text(each.at), each.by, one_line(each.why)) for each in holds]
    print_table(("HOLD", "FOR", "MADE", "BY", "ABOUT"), rows)
    if left is not None:
        note(f"more: {again('--cursor', left)}")


@hold_command.command("put")
@click.argument("name")
@click.option("--subject", help="All that is about this person, later executions too.")
@click.option("--workflow", metavar="ID", help="All executions of this workflow, later ones too.")
@click.option("--execution", metavar="ID", help="This execution.")
@click.option(
    "--why", required=True, metavar="REASON", help="It is kept: a case number, not the person's name."
)
@held_options
@node_option
@json_option
def put_hold(name: str, why: str, addresses: list[str], as_json: bool, **what: str | None) -> None:
    """Make the hold NAME, for a person, a workflow or an execution."""
    if sum(each is not None for each in what.values()) != 1:
        raise click.UsageError("give one of --subject, --workflow and --execution")
    hold = ask(addresses, lambda client: client.erasure.hold(name, why=why, **what))
    text = f"{hold.name} holds {_held(hold)}, until: thaiyyal-node data hold release {hold.name}"
    tell(text, asdict(hold), as_json=as_json)


@hold_command.command("release")
@click.argument("name")
@held_options
@node_option
def release_hold(name: str, addresses: list[str]) -> None:
    """End a hold: what only it has kept goes for good."""
    ask(addresses, lambda client: client.erasure.release(name))
    note(f"the hold {name} is released")


def counted(*counts: tuple[int, str]) -> str:
    """`2 executions, 1 kept value`, or `nothing`."""
    return ", ".join(f"{count:,} {what}{'s' * (count > 1)}" for count, what in counts if count) or "nothing"


def _kept(keep_s: float | None) -> str:
    if keep_s is None:
        return "as long as the history"
    units = (("d", 86_400), ("h", 3600), ("m", 60))
    unit, unit_s = next((each for each in units if keep_s % each[1] == 0), ("s", 1))
    return f"for {keep_s / unit_s:.12g}{unit}"


def _seen(kind: DataClass) -> str:
    return "a mask" if not kind.may_read else "values, with a reason" if kind.needs_reason else "values"


def _held(hold: Hold) -> str:
    return (
        "a person" if hold.kind == "subject" else one_line(f"{hold.kind} {hold.workflow or hold.execution}")
    )
