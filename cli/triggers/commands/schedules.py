"""Start workflows on a schedule, or from events or messages.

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
from functools import partial
from typing import Any

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options, run_options
from cli.common.consent import with_consent
from cli.common.files import read_object
from cli.common.options import (
    InputPairs,
    apply_registered_types,
    complete_file_path,
    cursor_option,
    json_option,
    node_option,
    parse_pairs,
    yes_option,
)
from cli.common.time_options import last_moment_before, period_option, to_absolute
from cli.executions.progress import finish, follow
from cli.triggers.arguments import add_file_location, call_with_advice, full_url, name_argument, start_problem
from cli.triggers.backfills import backfill_command, backfills
from cli.triggers.crontab_import import import_command
from cli.triggers.message_triggers import (
    begin_command,
    clear_loss_command,
    print_dry_run,
    state_text,
    throughput_text,
    trigger_lines,
    wait_for_trigger,
)
from cli.triggers.schedule_output import (
    action_text,
    backlog_text,
    decision_rows,
    last_text,
    next_text,
    recovery_hints,
    schedule_status_lines,
    scheduled_time_rows,
    starts_text,
)
from cli.ui.execution_output import StepCount
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.paging import note_next_page
from cli.ui.text import age_text
from node.language.loading.source import WorkflowSource
from thaiyyal._transport.paging import Listing
from thaiyyal.api.triggers.schedules import Schedule, ScheduledTime, ScheduleLogEntry
from thaiyyal.api.workflows.names import format_pinned_name
from thaiyyal.client import ApiError, Client, Execution

SECTION = "Build"
ORDER = 20

command = CommandGroup()
backfills.add_command(backfill_command, "create")
command.add_command(backfills)
command.add_command(begin_command, "seek")
command.add_command(clear_loss_command, "clear-loss")
command.add_command(import_command, "import")


@command.command("set")
@name_argument
@click.argument("files", metavar="[FILE]", nargs=-1, shell_complete=complete_file_path)
@click.option(
    "--workflow",
    metavar="ID",
    help="The registered workflow to start, if no FILE is given: ID, ID@VERSION or ID@LABEL.",
)
@click.option(
    "--cron",
    metavar="FIELDS",
    help='A cron expression (minute, hour, day, month, weekday), such as "0 2 * * MON-FRI".',
)
@click.option("--every", metavar="TIME", help="Run at this interval, such as 15m, 6h, 1d, 2w or 3mo.")
@click.option(
    "--from",
    metavar="TIME",
    help="The time that --every counts from, such as 2027-01-04T08:00.  [default: now]",
)
@click.option(
    "--at", metavar="TIME", multiple=True, help="Run at this time, such as 2027-01-04T08:00. May be repeated."
)
@click.option("--zone", metavar="NAME", help="The time zone, such as Europe/Berlin.  [default: UTC]")
@click.option(
    "--input",
    "-i",
    "pairs",
    metavar="NAME=VALUE",
    multiple=True,
    callback=parse_pairs,
    help="A workflow input, as for `run`. '{{ schedule.time }}' is the scheduled time.",
)
@click.option(
    "--if-revision",
    type=int,
    help="Update only if the schedule is at this revision. With 0, only create a new schedule.",
)
@click.option(
    "--positions",
    type=click.Choice(["keep", "forget"]),
    help="When a message trigger's fields change, keep its read positions, or forget them and start over.",
)
@click.option(
    "--dry-run", is_flag=True, help="For a message trigger, only show what its next ten messages would start."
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

    \b
    Examples:
      thaiyyal-node schedules set nightly --workflow report --cron "0 2 * * *"
      thaiyyal-node schedules set nightly nightly.json
    """
    if len(files) > 1:  # The shell split unquoted cron fields and expanded their stars.
        raise click.UsageError('give only one FILE, and put a cron expression in quotes: --cron "0 2 * * *"')
    file = files[0] if files else None
    given = {field: value for field, value in when.items() if value}
    if file is None:
        if workflow is None or not given.keys() & {"cron", "every", "at"}:
            raise click.UsageError("give a FILE, or --workflow ID with --cron, --every or --at")
        if dry_run:
            raise click.UsageError("--dry-run is only for message triggers: give the FILE that defines one")
        source = None
    elif workflow is not None or given or pairs is not None:
        raise click.UsageError("give a FILE or options, not both: make your changes in the file")
    else:
        source = _read(name, file)

    async def request(client: Client) -> tuple[Schedule, str]:
        definition = source.value if source is not None else {"workflow": workflow, "when": given}
        if pairs and workflow is not None:
            definition["inputs"] = await apply_registered_types(client, workflow, None, pairs)
        made = await client.schedules.put(name, definition, if_revision=if_revision, positions=positions)
        return await wait_for_trigger(client, made), await start_problem(client, made.definition)

    try:
        if dry_run and source is not None:
            found = call_with_advice(addresses, lambda client: client.schedules.dry_run(name, source.value))
            print_dry_run(found, as_json=as_json)
            return
        schedule, why_not = call_with_advice(addresses, request)
    except ApiError as refusal:
        if file is not None and source is not None:
            add_file_location(refusal, file, source)
        raise
    if as_json:
        print_json(schedule.raw)
        return
    note(f"{_sentence(schedule)} (revision {schedule.revision})")
    for line in schedule_status_lines(schedule):
        note(line)
    if why_not:
        note(f"the workflow cannot start: {why_not}")
    if (trigger := schedule.trigger) is not None and schedule.paused is None:
        note(": ".join(filter(None, (state_text(trigger), trigger.why))))
        if "concurrency" not in schedule.definition:
            note(
                'runs start one at a time, in order; to run several at once, add "concurrency": {"max": 100}'
            )
    if schedule.next:
        if "zone" not in schedule.definition["when"]:
            note("these times are in UTC; for local times, set a time zone, such as Europe/Berlin")
        _print_scheduled_times(schedule.next)
    if "hook" in schedule.definition["when"] and "concurrency" not in schedule.definition:
        note(
            "warning: deliveries run one at a time, so one execution that waits blocks all later ones. To run them "
            f"concurrently, remove `concurrency` from the output of `thaiyyal-node webhooks show {name}`, and pass "
            "that file to `webhooks set`"
        )
    if schedule.webhook_url is not None:
        is_signed = "signed" in schedule.definition["when"]
        note(
            "POST to this URL:"
            if is_signed
            else "POST to this URL; anyone who knows it can start the workflow:"
        )
        click.echo(full_url(schedule.webhook_url, addresses))


def _read(name: str, file: str) -> WorkflowSource:
    source = read_object(file, "a schedule must be a JSON object")
    if "nodes" in source.value:
        raise exits.Stop(
            f"{file} is a workflow, not a schedule. Register it with `thaiyyal-node workflows register {file}`, then "
            f'`thaiyyal-node schedules set {name} --workflow ID --cron "0 2 * * *"`',
            exits.NOT_OK,
        )
    return source


def _sentence(schedule: Schedule) -> str:
    return f"{schedule.name} {action_text(schedule.definition)} {_workflow_ref(schedule)} {schedule.in_words}"


def _workflow_ref(schedule: Schedule) -> str:
    return format_pinned_name(schedule.definition["workflow"], schedule.definition.get("version"))


def _print_scheduled_times(scheduled_times: Sequence[ScheduledTime]) -> None:
    rows = scheduled_time_rows(scheduled_times)
    if any(detail for _, detail in rows):
        print_table(("SCHEDULED", "DETAIL"), rows)
    else:
        print_table(("SCHEDULED",), [(time,) for time, _ in rows])


@command.command("list")
@click.option(
    "--limit",
    type=click.IntRange(1, 500),
    default=100,
    show_default=True,
    help="Show at most this many schedules.",
)
@cursor_option
@node_option
@json_option
def list_command(limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """List schedules with their next run and latest outcome.

    \b
    Example:
      thaiyyal-node schedules list
    """
    found, more = call_with_advice(
        addresses, lambda client: client.schedules.list(limit=limit, cursor=cursor)
    )
    note_next_page(more)
    if as_json:
        print_json({"items": [each.raw for each in found], "cursor": more})
        return
    if not found:
        note(
            'no schedules yet; create one with: thaiyyal-node schedules set NAME --workflow ID --cron "0 2 * * *"'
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


def _next(schedule: Schedule, now: datetime) -> str:
    return starts_text(schedule.next, now) if schedule.trigger is None else state_text(schedule.trigger)


def _flow(schedule: Schedule) -> list[str]:
    if (trigger := schedule.trigger) is None:
        return []
    loss = ["may have lost messages"] if trigger.warnings else []
    if schedule.paused is not None:
        return loss
    return [*loss, throughput_text(trigger) + (f", {trigger.refused:,} rejected" if trigger.refused else "")]


@command.command("show")
@name_argument
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show a schedule's status, and print its definition for `set`.

    \b
    Example:
      thaiyyal-node schedules show nightly > nightly.json
    """

    async def request(client: Client) -> tuple[Schedule, str]:
        found = await client.schedules.get(name)
        return found, await start_problem(client, found.definition)

    schedule, why_not = call_with_advice(addresses, request)
    if as_json:
        print_json(schedule.raw)
        return
    note(_sentence(schedule))
    if why_not:
        note(f"the workflow cannot start: {why_not}")
    note(f"revision {schedule.revision}, by {schedule.changed_by} {age_text(schedule.changed_at)}")
    for line in schedule_status_lines(schedule):
        note(line)
    for line in trigger_lines(schedule.trigger) if schedule.trigger is not None else ():
        note(line)
    for id in schedule.running:
        note(f"running: {id}")
    if (others := schedule.running_total - len(schedule.running)) > 0:
        note(f"running: {others:,} more")
    if last := last_text(schedule):
        note(f"last: {last}")
    if text := next_text(schedule.next):
        note(text)
    if schedule.webhook_url is not None:
        note(f"URL: {full_url(schedule.webhook_url, addresses)}")
    print_json(schedule.definition)


@command.command("next")
@name_argument
@period_option("--since", "start", to_absolute, help="Start at this date or time.  [default: now]")
@period_option("--before", "until", to_absolute)
@click.option("--limit", type=click.IntRange(1, 500), help="Show at most this many runs.")
@node_option
@json_option
def next_command(
    name: str, start: str | None, until: str | None, limit: int | None, addresses: list[str], as_json: bool
) -> None:
    """Show a schedule's next runs.

    The list notes clock changes, closed days and moved runs. For a message trigger, it shows what the next messages
    would start.

    \b
    Example:
      thaiyyal-node schedules next nightly --limit 10
    """

    async def request(client: Client) -> tuple[Schedule, Listing[ScheduledTime]]:
        found = await client.schedules.get(name)
        if found.trigger is not None:
            return found, Listing(())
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
    if scheduled_times.truncated:
        after = datetime.fromisoformat(scheduled_times[-1].time) + timedelta(seconds=1)
        note_next_page(after.isoformat(), "--since")
    if as_json:
        print_json({"items": list(map(_object, scheduled_times)), "truncated": scheduled_times.truncated})
        return
    note(_sentence(schedule))
    if schedule.paused is not None:
        note(
            f"the schedule is paused, so these runs are skipped; to resume it: thaiyyal-node schedules resume {name}"
        )
    if scheduled_times:
        _print_scheduled_times(scheduled_times)
    elif schedule.next:
        note(f"no runs in that period; {next_text(schedule.next)}")


@command.command("log")
@name_argument
@click.option(
    "--limit",
    type=click.IntRange(1, 500),
    default=50,
    show_default=True,
    help="Show at most this many entries.",
)
@cursor_option
@node_option
@json_option
def log_command(name: str, limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """Show which runs were started, skipped or missed, and why.

    The newest entry is first. Consecutive entries with the same outcome share one line.

    \b
    Example:
      thaiyyal-node schedules log nightly
    """

    async def request(client: Client) -> tuple[Schedule, tuple[tuple[ScheduleLogEntry, ...], str | None]]:
        return await client.schedules.get(name), await client.schedules.log(name, limit=limit, cursor=cursor)

    schedule, (decisions, more) = call_with_advice(addresses, request)
    note_next_page(more)
    if as_json:
        print_json({"items": list(map(_object, decisions)), "cursor": more})
        return
    note(_sentence(schedule))
    if decisions:
        print_table(("SCHEDULED", "OUTCOME", "DETAIL"), decision_rows(decisions))
        for text in recovery_hints(schedule, decisions):
            note(text)
    elif schedule.next:
        note(f"no run has been due yet; {next_text(schedule.next)}")


def _object(item: ScheduledTime | ScheduleLogEntry) -> Mapping[str, Any]:
    """Convert an item for `--json`, omitting empty fields."""
    return {name: value for name, value in asdict(item).items() if value not in (None, "")}


@command.command("pause")
@name_argument
@click.option(
    "--reason", default="", metavar="TEXT", help="The reason, which the log shows for each skipped run."
)
@change_request_options
@node_option
@json_option
def pause_command(name: str, reason: str, addresses: list[str], as_json: bool) -> None:
    """Pause a schedule until `resume`. Running executions continue.

    Scheduled times are skipped. Webhook deliveries and events are stored, and messages stay on their server.

    \b
    Example:
      thaiyyal-node schedules pause nightly --reason "database upgrade"
    """
    schedule = call_with_advice(addresses, lambda client: client.schedules.pause(name, reason=reason))
    text = f"{name} is paused; resume it with: thaiyyal-node schedules resume {name}"
    report_result(text, schedule.raw, as_json=as_json)


@command.command("resume")
@name_argument
@change_request_options
@node_option
@json_option
def resume_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Resume a schedule from its next scheduled time, and run its backlog in order.

    \b
    Example:
      thaiyyal-node schedules resume nightly
    """
    schedule = call_with_advice(addresses, lambda client: client.schedules.resume(name))
    text = "; ".join(filter(None, (f"{name} is resumed", backlog_text(schedule), next_text(schedule.next))))
    report_result(text, schedule.raw, as_json=as_json)


@command.command("rotate-url")
@name_argument
@change_request_options
@node_option
@json_option
def new_address_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Generate a new URL for a webhook. The old URL stops working.

    \b
    Example:
      thaiyyal-node schedules rotate-url push
    """
    schedule = call_with_advice(addresses, lambda client: client.schedules.rotate_url(name))
    if as_json:
        print_json(schedule.raw)
    else:
        click.echo(full_url(schedule.webhook_url or "", addresses))


@command.command("run")
@name_argument
@click.option("--time", metavar="TIME", help="Run for this past scheduled time, as shown by `schedules log`.")
@click.option(
    "--delivery",
    metavar="ID",
    help="Run with this webhook delivery or rejected message. `schedules log` shows the ID.",
)
@click.option(
    "--key",
    metavar="TEXT",
    help="An idempotency key. Repeating the command with the same key starts no second run.",
)
@click.option("--no-wait", is_flag=True, help="Print the execution id and exit without waiting.")
@yes_option
@run_options
@node_option
@json_option
def run_command(
    name: str,
    time: str | None,
    delivery: str | None,
    key: str | None,
    no_wait: bool,
    yes: bool,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Start a run now, and show its result.

    The run covers the period since the last run. With --time, it covers the period of that scheduled time.

    \b
    Examples:
      thaiyyal-node schedules run nightly
      thaiyyal-node schedules run nightly --time 2027-01-02T02:00
    """
    count = StepCount()

    async def request(is_confirmed: bool, client: Client) -> Execution:
        execution = await client.schedules.run(
            name, time=time, delivery=delivery, key=key, repeat_writes=is_confirmed
        )
        return execution if no_wait else await follow(client, execution, count, as_json=as_json, lines=False)

    execution = with_consent(
        lambda is_confirmed: call_with_advice(addresses, partial(request, is_confirmed)), yes
    )
    if not no_wait:
        finish(execution, count, as_json=as_json)
    elif as_json:
        print_json(execution.raw)
    else:
        click.echo(execution.id)


@command.command("delete")
@name_argument
@click.option(
    "--force", is_flag=True, help="Delete it even if deliveries, events or periods are unprocessed."
)
@change_request_options
@node_option
@json_option
def delete_command(name: str, force: bool, addresses: list[str], as_json: bool) -> None:
    """Delete a schedule and its log.

    Running executions continue. Queued runs are cancelled, unless they carry a trigger's message. A schedule
    with queued deliveries or events, or with an unprocessed period of `schedule.since`, needs --force.

    \b
    Example:
      thaiyyal-node schedules delete nightly
    """
    call_with_advice(addresses, lambda client: client.schedules.delete(name, force=force))
    report_result("deleted", {"deleted": name}, as_json=as_json)
