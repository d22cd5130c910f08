"""The `schedules import` command, which creates schedules from a crontab."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import click

from cli.approvals.change_request_output import pending_approval_text
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.options import apply_declared_types, complete_file_path, json_option, node_option
from cli.triggers.arguments import add_advice, call_with_advice
from cli.triggers.crontab import CrontabSchedule, machine_zone, read_crontab
from cli.triggers.schedule_output import next_text
from cli.ui.output import note, print_json, print_table
from thaiyyal.api.triggers.schedules import Schedule
from thaiyyal.client import ApiError, ApprovalRequired, ChangeRequestNotExecuted, Client

_KEPT: Final = "kept"
_REFUSED: Final = "refused"
_WAITS: Final = "waits"
_DEFAULTS: Final[Mapping[str, Any]] = {"priority": 5, "tags": {}, "inputs": {}}


class _Outcome(NamedTuple):
    """The result of importing one crontab line."""

    line: int
    schedule: str
    became: str
    detail: str
    what_to_do: str = ""


@click.command()
@click.argument("file", metavar="FILE", shell_complete=complete_file_path)
@click.option("--zone", metavar="NAME", help="The time zone of the crontab.  [default: this machine's]")
@click.option("--dry-run", is_flag=True, help="Only show what would happen to each line.")
@click.option("--force", is_flag=True, help="Replace existing schedules that have the same name but differ.")
@change_request_options
@node_option
@json_option
def import_command(
    file: str, zone: str | None, dry_run: bool, force: bool, addresses: list[str], as_json: bool
) -> None:
    """Create schedules from crontab lines that run workflows.

    FILE is a crontab, or `-` for standard input. Each skipped line is shown with the reason. The crontab is not
    changed, so delete the imported lines afterwards.

    \b
    Example:
      crontab -l | thaiyyal-node schedules import -
    """
    zone = zone or machine_zone()
    if zone is None:
        raise exits.Stop("cannot determine this machine's time zone: add --zone NAME", exits.USAGE)
    crontab = read_crontab(file, zone=zone)

    async def request(client: Client) -> list[_Outcome]:
        return [
            await _import_schedule(client, found, dry_run=dry_run, force=force) for found in crontab.schedules
        ]

    outcomes = call_with_advice(addresses, request) if crontab.schedules else []
    left = [_Outcome(each.line, "", "left", each.why, each.what_to_do) for each in crontab.skipped]
    lines = sorted([*outcomes, *left])
    if as_json:
        print_json([each._asdict() for each in lines])
    else:
        print_table(("LINE", "SCHEDULE", "OUTCOME", "DETAIL"), [each[:4] for each in lines])
        advice: defaultdict[str, list[int]] = defaultdict(list)
        for each in lines:
            advice[each.what_to_do].append(each.line)
        for text, numbers in advice.items():
            if text:
                note(f"{_lines(numbers)}: {text}")
        imported = sorted(
            line
            for each, found in zip(outcomes, crontab.schedules, strict=True)
            if each.became not in (_KEPT, _REFUSED, _WAITS)
            for line in (found.line, *found.duplicate_lines)
        )
        if dry_run:
            note(f"nothing was changed{'; run again without --dry-run, and then:' if imported else ''}")
        if imported:
            note(
                f"delete {_lines(imported)} from cron on every machine, or cron will also start the workflows"
            )
        for text in crontab.notes:
            note(text)
    unclear = sum(each.is_run for each in crontab.skipped)
    missing = unclear + sum(each.became in (_KEPT, _REFUSED) for each in outcomes)
    if missing:
        text = f"{missing} of {len(outcomes) + unclear} lines that run workflows were not imported"
        raise exits.Stop(text, exits.NOT_OK)
    if waiting := sum(each.became == _WAITS for each in outcomes):
        raise exits.Stop(
            f"{waiting} of {len(outcomes)} are waiting for approval: thaiyyal-node approvals list",
            exits.WAITS,
        )


def _lines(numbers: Sequence[int]) -> str:
    return f"line{'s' if len(numbers) > 1 else ''} {', '.join(map(str, numbers))}"


async def _import_schedule(client: Client, found: CrontabSchedule, *, dry_run: bool, force: bool) -> _Outcome:
    """Create the schedule. A different schedule with the same name is replaced only with `force`."""

    def became(what: str, detail: str, what_to_do: str = "") -> _Outcome:
        return _Outcome(found.line, found.name, what, detail, what_to_do)

    id, version = found.body["workflow"], found.body.get("version")
    try:
        workflow = await client.get_workflow(id, version=version)
        definition = {**found.body}
        if "inputs" in definition:
            definition["inputs"] = apply_declared_types(definition["inputs"], workflow.payload)
        existing = await _find_schedule(client, found.name)
        if existing is not None and {**_DEFAULTS, **existing.definition} == {**_DEFAULTS, **definition}:
            return became("as it is", next_text(existing.next))
        if existing is not None and not force:
            return became(_KEPT, "a different schedule has this name", "--force replaces it")
        if dry_run:
            scheduled_times = await client.schedules.preview(definition["when"], count=1)
        else:
            revision = existing.revision if existing is not None else 0
            scheduled_times = (await client.schedules.put(found.name, definition, if_revision=revision)).next
    except ApiError as refusal:
        add_advice(refusal)
        return became(_REFUSED, refusal.detail or refusal.title, refusal.what_to_do)
    except ApprovalRequired as pending:
        return became(
            _WAITS, pending_approval_text(pending), "leave it in cron until the request is approved"
        )
    except ChangeRequestNotExecuted as ended:
        return became(_REFUSED, str(ended))
    return became("new" if existing is None else "replaced", next_text(scheduled_times))


async def _find_schedule(client: Client, name: str) -> Schedule | None:
    try:
        return await client.schedules.get(name)
    except ApiError as refusal:
        if refusal.code != "not_found":
            raise
        return None
