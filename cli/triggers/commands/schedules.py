"""Start workflows on a schedule, or from webhooks, events or messages.

\b
You can create a schedule without a file, and then export it as one:
  thaiyyal-node schedules set nightly --workflow report --cron "0 2 * * *"
  thaiyyal-node schedules show nightly > nightly.json

All dates and times, in arguments and in output, are in the schedule's time zone.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime, timedelta
from typing import Any

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options, run_options
from cli.common.files import print_source_warnings, read_object
from cli.common.options import (
    InputPairs,
    apply_registered_types,
    complete_file_path,
    cursor_option,
    json_option,
    missing_inputs,
    node_option,
    parse_pairs,
)
from cli.common.time_options import last_moment_before, period_option, to_absolute
from cli.executions.progress import finish, follow
from cli.triggers.arguments import call_with_advice, name_argument
from cli.triggers.backfills import backfill_command, backfills
from cli.triggers.crontab_import import import_command
from cli.triggers.message_triggers import (
    begin_command,
    print_dry_run,
    state_text,
    throughput_text,
    trigger_lines,
    wait_for_trigger,
)
from cli.triggers.schedule_output import (
    backlog_text,
    decision_rows,
    last_text,
    next_text,
    recovery_hints,
    schedule_status_lines,
    scheduled_time_rows,
    starts_text,
)
from cli.ui.hints import repeat_command_with
from cli.ui.output import StepCount, age_text, note, print_json, print_table, report_result
from node.language.loading.source import WorkflowSource
from thaiyyal.api.triggers.schedules import Schedule, ScheduledTime, ScheduleLogEntry
from thaiyyal.api.workflows.names import format_pinned_name
from thaiyyal.client import ApiError, Client, Execution

SECTION = "Build"
ORDER = 20

command = CommandGroup()
backfills.add_command(backfill_command, "create")
command.add_command(backfills)
command.add_command(begin_command, "seek")
command.add_command(import_command, "import")


@command.command("set")
@name_argument
@click.argument("files", metavar="[FILE]", nargs=-1, shell_complete=complete_file_path)
@click.option(
    "--workflow",
    metavar="ID",
    help="Without a file: the registered workflow that it starts; also ID@VERSION, ID@LABEL.",
)
@click.option("--cron", metavar="FIELDS", help='Minute, hour, day, month, weekday: "0 2 * * MON-FRI".')
@click.option("--every", metavar="TIME", help="15m, 6h, 1d, 2w, 3mo.")
@click.option("--from", metavar="TIME", help="With --every: counted from 2027-01-04T08:00; else from now.")
@click.option("--at", metavar="TIME", multiple=True, help="2027-01-04T08:00; may be repeated.")
@click.option("--zone", metavar="NAME", help="On whose clocks: Europe/Berlin.  [default: UTC]")
@click.option(
    "--input",
    "-i",
    "pairs",
    metavar="NAME=VALUE",
    multiple=True,
    callback=parse_pairs,
    help="An input, as for `run`; '{{ schedule.time }}' is the due time.",
)
@click.option("--if-revision", type=int, help="Only in place of this revision; 0: only a new one.")
@click.option(
    "--positions",
    type=click.Choice(["keep", "forget"]),
    help="Where fields of a trigger change: it reads the same messages, or begins anew.",
)
@click.option(
    "--dry-run", is_flag=True, help="Of a trigger: only show what its next ten messages would start."
)
@change_request_options
@node_option
@json_option
def put_command(
    name: str,
    files: tuple[str, ...],
    workflow: str | None,
    pairs: InputPairs | None,
    if_revision: int | None,
    positions: str | None,
    dry_run: bool,
    addresses: list[str],
    as_json: bool,
    **when: Any,
) -> None:
    """Create or update a schedule, and show its next runs.

    FILE is JSON or YAML in the format that `show` prints, or `-` for standard input. No runs are started for past
    times.
    """
    if len(files) > 1:  # The shell split unquoted cron fields and expanded their stars.
        raise click.UsageError(
            'give one FILE; the fields of --cron are one text, in quotes: --cron "0 2 * * *"'
        )
    file = files[0] if files else None
    given = {field: value for field, value in when.items() if value}
    if file is None:
        if workflow is None or not given.keys() & {"cron", "every", "at"}:
            raise click.UsageError("give a FILE, or --workflow ID with --cron, --every or --at")
        if dry_run:
            raise click.UsageError("--dry-run tries the messages of a trigger: give the FILE that names it")
        source = None
    elif workflow is not None or given or pairs is not None:
        raise click.UsageError(
            "give a FILE or options, not both: write into the file what you want to change"
        )
    else:
        source = _read(name, file)

    async def request(client: Client) -> tuple[Schedule, str]:
        definition = source.value if source is not None else {"workflow": workflow, "when": given}
        if pairs and workflow is not None:
            definition["inputs"] = await apply_registered_types(client, workflow, None, pairs)
        made = await client.schedules.put(name, definition, if_revision=if_revision, positions=positions)
        return await wait_for_trigger(client, made), await _start_problem(client, made.definition)

    try:
        if dry_run and source is not None:
            found = call_with_advice(addresses, lambda client: client.schedules.dry_run(name, source.value))
            print_dry_run(found, as_json=as_json)
            return
        schedule, why_not = call_with_advice(addresses, request)
    except ApiError as refusal:
        if file is not None and source is not None:
            _add_file_location(refusal, file, source)
        raise
    if as_json:
        print_json(schedule.raw)
        return
    note(f"{_sentence(schedule)} (revision {schedule.revision})")
    for line in schedule_status_lines(schedule):
        note(line)
    if why_not:
        note(f"it cannot start: {why_not}")
    if (trigger := schedule.trigger) is not None and schedule.paused is None:
        note(": ".join(filter(None, (state_text(trigger), trigger.why))))
        if "concurrency" not in schedule.definition:
            note('one run at a time, in order; for more write "concurrency": {"max": 100}')
    if schedule.next:
        if "zone" not in schedule.definition["when"]:
            note("these times are UTC; for the clocks of a place give a zone, such as Europe/Berlin")
        _print_scheduled_times(schedule.next)
    if schedule.address is not None:
        is_signed = "signed" in schedule.definition["when"]
        note("post there:" if is_signed else "post there; who knows this address can start it:")
        click.echo(_webhook_url(schedule.address, addresses))


async def _start_problem(client: Client, definition: Mapping[str, Any]) -> str:
    """Return why the schedule could not start its workflow as it is now, or "" if no problem is known."""
    id, version = definition["workflow"], definition.get("version")
    try:
        workflow = await client.get_workflow(id, version=version)
    except ApiError as refusal:
        return refusal.detail if refusal.code == "not_found" else ""
    if "inputs" not in definition and any("." in name for name in definition["when"]):
        return ""  # The inputs come from each message.
    missing = missing_inputs(workflow.payload, definition.get("inputs", {}))
    return f"{id} needs inputs that are not given: {', '.join(missing)}" if missing else ""


def _read(name: str, file: str) -> WorkflowSource:
    source = read_object(file, "a schedule is a JSON object")
    print_source_warnings(file, source)
    if "nodes" in source.value:
        raise exits.Stop(
            f"{file} is a workflow, not a schedule. Register it with `thaiyyal-node workflows register {file}`, then "
            f'`thaiyyal-node schedules set {name} --workflow ID --cron "0 2 * * *"`',
            exits.NOT_OK,
        )
    return source


def _add_file_location(refusal: ApiError, file: str, source: WorkflowSource) -> None:
    """Prefix a validation error with FILE:LINE:COLUMN, so that an editor can jump to it."""
    if refusal.status != 400:
        return
    place = source.position_of(refusal.detail.partition(": ")[0])
    if place is not None:
        refusal.detail = f"{file}:{place.line}:{place.column}: {refusal.detail}"


def _sentence(schedule: Schedule) -> str:
    return f"{schedule.name} starts {_workflow_ref(schedule)} {schedule.in_words}"


def _workflow_ref(schedule: Schedule) -> str:
    return format_pinned_name(schedule.definition["workflow"], schedule.definition.get("version"))


def _print_scheduled_times(scheduled_times: Sequence[ScheduledTime]) -> None:
    rows = scheduled_time_rows(scheduled_times)
    if any(detail for _, detail in rows):
        print_table(("DUE", "DETAIL"), rows)
    else:
        print_table(("DUE",), [(time,) for time, _ in rows])


def _webhook_url(url: str, addresses: list[str]) -> str:
    """Return the full webhook URL, using the called node's address if no public URL is configured."""
    return addresses[0] + url if url.startswith("/") else url


@command.command("list")
@click.option("--limit", type=click.IntRange(1, 500), default=100, show_default=True)
@cursor_option
@node_option
@json_option
def list_command(limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """List schedules with their next run and latest outcome."""
    found, more = call_with_advice(
        addresses, lambda client: client.schedules.list(limit=limit, cursor=cursor)
    )
    if as_json:
        print_json({"items": [each.raw for each in found], "cursor": more})
        return
    if not found:
        note(
            'no schedules yet; make one with: thaiyyal-node schedules set NAME --workflow ID --cron "0 2 * * *"'
        )
        return
    now = datetime.now(UTC)
    print_table(
        ("SCHEDULE", "WORKFLOW", "NEXT", "LAST", "DETAIL"),
        [
            (
                each.name,
                _workflow_ref(each),
                "paused" if each.paused else _next(each, now),
                last_text(each),
                "; ".join([*schedule_status_lines(each), *_flow(each), each.in_words]),
            )
            for each in found
        ],
        drops=("WORKFLOW",),
    )
    if more:
        note(f"more: {repeat_command_with('--cursor', more)}")


def _next(schedule: Schedule, now: datetime) -> str:
    return starts_text(schedule.next, now) if schedule.trigger is None else state_text(schedule.trigger)


def _flow(schedule: Schedule) -> list[str]:
    if (trigger := schedule.trigger) is None or schedule.paused is not None:
        return []
    return [throughput_text(trigger) + (f", {trigger.refused:,} refused" if trigger.refused else "")]


@command.command("show")
@name_argument
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show a schedule's status, and print its definition for `put`."""

    async def request(client: Client) -> tuple[Schedule, str]:
        found = await client.schedules.get(name)
        return found, await _start_problem(client, found.definition)

    schedule, why_not = call_with_advice(addresses, request)
    if as_json:
        print_json(schedule.raw)
        return
    note(_sentence(schedule))
    if why_not:
        note(f"it cannot start: {why_not}")
    note(f"revision {schedule.revision}, by {schedule.changed_by} {age_text(schedule.changed_at)}")
    for line in schedule_status_lines(schedule):
        note(line)
    for line in trigger_lines(schedule.trigger) if schedule.trigger is not None else ():
        note(line)
    for id in schedule.running:
        note(f"under way: {id}")
    if last := last_text(schedule):
        note(f"last: {last}")
    if text := next_text(schedule.next):
        note(text)
    if schedule.address is not None:
        note(f"address: {_webhook_url(schedule.address, addresses)}")
    print_json(schedule.definition)


@command.command("next")
@name_argument
@period_option("--since", "start", to_absolute, help="Start at this date or time.  [default: now]")
@period_option("--before", "until", to_absolute)
@click.option("--limit", type=click.IntRange(1, 500), help="At most so many.")
@node_option
@json_option
def next_command(
    name: str, start: str | None, until: str | None, limit: int | None, addresses: list[str], as_json: bool
) -> None:
    """Show a schedule's next runs.

    The list notes clock changes, closed days and moved runs. For a message trigger, it shows what the next messages
    would start.
    """

    async def request(client: Client) -> tuple[Schedule, tuple[ScheduledTime, ...]]:
        found = await client.schedules.get(name)
        if found.trigger is not None:
            return found, ()
        last = until and last_moment_before(until, found.zone)
        return found, await client.schedules.next(name, start=start, until=last, limit=limit)

    schedule, scheduled_times = call_with_advice(addresses, request)
    if schedule.trigger is not None:
        count = min(limit or 10, 100)
        found = call_with_advice(
            addresses, lambda client: client.schedules.dry_run(name, at=start, count=count)
        )
        print_dry_run(found, as_json=as_json)
        return
    if as_json:
        print_json({"items": list(map(_object, scheduled_times))})
        return
    note(_sentence(schedule))
    if schedule.paused is not None:
        note(f"it is paused, so these are skipped until: thaiyyal-node schedules resume {name}")
    if scheduled_times:
        _print_scheduled_times(scheduled_times)
    elif schedule.next:
        note(f"not in that time; {next_text(schedule.next)}")
    if until is not None and len(scheduled_times) == (limit or 500):
        after = datetime.fromisoformat(scheduled_times[-1].time) + timedelta(seconds=1)
        note(f"there may be more: {repeat_command_with('--since', after.isoformat())}")


@command.command("log")
@name_argument
@click.option("--limit", type=click.IntRange(1, 500), default=50, show_default=True)
@cursor_option
@node_option
@json_option
def log_command(name: str, limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """Show which runs were started, skipped or missed, and why.

    The newest entry is first. Consecutive entries with the same outcome share one line.
    """

    async def request(client: Client) -> tuple[Schedule, tuple[tuple[ScheduleLogEntry, ...], str | None]]:
        return await client.schedules.get(name), await client.schedules.log(name, limit=limit, cursor=cursor)

    schedule, (decisions, more) = call_with_advice(addresses, request)
    if as_json:
        print_json({"items": list(map(_object, decisions)), "cursor": more})
        return
    note(_sentence(schedule))
    if decisions:
        print_table(("DUE", "BECAME", "DETAIL"), decision_rows(decisions))
        for text in recovery_hints(schedule, decisions):
            note(text)
    elif schedule.next:
        note(f"it was not due yet; {next_text(schedule.next)}")
    if more:
        note(f"more: {repeat_command_with('--cursor', more)}")


def _object(item: ScheduledTime | ScheduleLogEntry) -> Mapping[str, Any]:
    """Convert an item for `--json`, omitting empty fields."""
    return {name: value for name, value in asdict(item).items() if value not in (None, "")}


@command.command("pause")
@name_argument
@click.option("--reason", default="", metavar="TEXT", help="Shown with each due time that is skipped.")
@change_request_options
@node_option
@json_option
def pause_command(name: str, reason: str, addresses: list[str], as_json: bool) -> None:
    """Pause a schedule until `resume`. Running executions continue.

    Scheduled times are skipped. Webhook deliveries and events are stored, and messages stay on their server.
    """
    schedule = call_with_advice(addresses, lambda client: client.schedules.pause(name, reason=reason))
    text = f"{name} is paused; go on with: thaiyyal-node schedules resume {name}"
    report_result(text, schedule.raw, as_json=as_json)


@command.command("resume")
@name_argument
@change_request_options
@node_option
@json_option
def resume_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Resume a schedule from its next scheduled time, and run its backlog in order."""
    schedule = call_with_advice(addresses, lambda client: client.schedules.resume(name))
    text = "; ".join(filter(None, (f"{name} goes on", backlog_text(schedule), next_text(schedule.next))))
    report_result(text, schedule.raw, as_json=as_json)


@command.command("rotate-url")
@name_argument
@change_request_options
@node_option
@json_option
def new_address_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Generate a new URL for a webhook. The old URL stops working."""
    schedule = call_with_advice(addresses, lambda client: client.schedules.rotate_url(name))
    if as_json:
        print_json(schedule.raw)
    else:
        click.echo(_webhook_url(schedule.address or "", addresses))


@command.command("run")
@name_argument
@click.option("--time", metavar="TIME", help="For this due time of the past, as `log` shows it.")
@click.option(
    "--delivery",
    metavar="ID",
    help="With what its hook was sent, or a refused message, by the ID in the log.",
)
@click.option("--key", metavar="TEXT", help="Idempotency key: the same key starts nothing twice.")
@click.option("--no-wait", is_flag=True, help="Print the execution's id and end at once.")
@run_options
@node_option
@json_option
def run_command(
    name: str,
    time: str | None,
    delivery: str | None,
    key: str | None,
    no_wait: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Start a run now, and show its result.

    The run covers the period since the last run. With --time, it covers the period of that scheduled time.
    """
    count = StepCount()

    async def request(client: Client) -> Execution:
        execution = await client.schedules.run(name, time=time, delivery=delivery, key=key)
        return execution if no_wait else await follow(client, execution, count, as_json=as_json, lines=False)

    execution = call_with_advice(addresses, request)
    if not no_wait:
        finish(execution, count, as_json=as_json)
    elif as_json:
        print_json(execution.raw)
    else:
        click.echo(execution.id)


@command.command("delete")
@name_argument
@change_request_options
@node_option
def delete_command(name: str, addresses: list[str]) -> None:
    """Delete a schedule and its log.

    Running executions continue. Queued runs are cancelled, unless they carry a trigger's message.
    """
    call_with_advice(addresses, lambda client: client.schedules.delete(name))
    note("deleted")
