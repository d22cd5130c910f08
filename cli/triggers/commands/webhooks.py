"""Start workflows from HTTP requests, and inspect their deliveries.

\b
You can create a webhook without a file, and then export it as one:
  thaiyyal-node webhooks set paid --workflow order
  thaiyyal-node webhooks show paid > paid.json
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Any, get_args

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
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
from cli.triggers.arguments import (
    add_file_location,
    call_with_advice,
    full_url,
    start_problem,
    webhook_argument,
)
from cli.triggers.schedule_output import action_text, pause_text
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.paging import note_next_page
from cli.ui.statuses import status_text
from cli.ui.text import age_text, one_line
from node.features.triggers.webhooks.settings import METHODS, with_default_secret
from thaiyyal.api.executions.starts import ConflictRule
from thaiyyal.api.triggers.webhooks import Webhook
from thaiyyal.api.workflows.names import format_pinned_name
from thaiyyal.client import ApiError, Client, Execution

SECTION = "Build"
ORDER = 25

_SECRET_VALUE = re.compile(r"(whsec|shpss)_.+|[0-9a-fA-F]{32,}")

command = CommandGroup()


@command.command("set")
@webhook_argument
@click.argument("file", required=False, shell_complete=complete_file_path)
@click.option(
    "--workflow", metavar="ID", help="The registered workflow to start: ID, ID@VERSION or ID@LABEL."
)
@click.option(
    "--method",
    "methods",
    multiple=True,
    type=click.Choice(METHODS, case_sensitive=False),
    help="An allowed HTTP method. May be repeated.  [default: POST]",
)
@click.option(
    "--input",
    "-i",
    "pairs",
    metavar="NAME=VALUE",
    multiple=True,
    callback=parse_pairs,
    help="A workflow input, such as id='{{ request.body.id }}'.  [default: the body's fields]",
)
@click.option(
    "--signature",
    metavar="PROVIDER",
    help="Verify this provider's signatures, such as github, stripe, slack, shopify, bitbucket or twilio.",
)
@click.option("--secret", metavar="NAME", help="The name of the signing secret.  [default: hook_NAME]")
@click.option(
    "--cors-origin",
    "cors_origins",
    metavar="ORIGIN",
    multiple=True,
    help="Allow calls from web pages at this origin, or * for any. May be repeated.",
)
@click.option(
    "--deduplicate-by",
    metavar="EXPRESSION",
    help="The ID of a delivery, such as body.update_id. Each ID runs once.",
)
@click.option("--retry-failed", is_flag=True, help="Retry a failed execution when its delivery is repeated.")
@click.option(
    "--status", type=int, help="The status of the immediate response.  [default: 202, or 200 for Slack]"
)
@click.option("--wait-for-result", is_flag=True, help="Respond with the workflow's result.")
@click.option(
    "--on-conflict",
    type=click.Choice(get_args(ConflictRule)),
    help="What to do if the workflow's business key is in use.  [default: queue]",
)
@click.option("--signal", metavar="NAME", help="Send this signal instead of starting the workflow.")
@click.option(
    "--signal-key", metavar="EXPRESSION", help="The receiver's business key, such as request.body.order_id."
)
@click.option("--signal-payload", metavar="EXPRESSION", help="The signal's value.  [default: request.body]")
@click.option(
    "--signal-start", is_flag=True, help="Start the workflow if no execution can receive the signal."
)
@click.option(
    "--if-revision",
    type=int,
    help="Update only if the webhook is at this revision. With 0, only create a new one.",
)
@change_request_options
@node_option
@json_option
def set_command(
    name: str,
    file: str | None,
    pairs: InputPairs | None,
    if_revision: int | None,
    addresses: list[str],
    as_json: bool,
    **options: Any,
) -> None:
    """Create or replace a webhook, and print its URL.

    FILE is JSON or YAML in the format that `show` prints, or `-` for standard input. It has more settings than the
    options, such as custom signatures and concurrency limits. Replacing a webhook does not change its URL.

    \b
    Examples:
      thaiyyal-node webhooks set paid --workflow order --method POST
      thaiyyal-node webhooks set paid paid.json
    """
    definition: dict[str, Any] = {key: value for key, value in options.items() if value or type(value) is int}
    fields = {"signal": "name", "signal_key": "key", "signal_payload": "payload", "signal_start": "start"}
    if signal := {field: definition.pop(option) for option, field in fields.items() if option in definition}:
        if not {"name", "key"} <= signal.keys():
            raise click.UsageError("to send a signal, give both --signal NAME and --signal-key EXPRESSION")
        definition["signal"] = signal
    if _SECRET_VALUE.fullmatch(definition.get("secret", "")):
        raise click.UsageError(
            "--secret takes the name of a secret, not its value. Store the value with "
            f"`thaiyyal-node secrets set {with_default_secret({'signed': ''}, name)['secret']}`, and omit --secret"
        )
    source = None
    if file is not None:
        if definition or pairs is not None:
            raise click.UsageError("give a FILE or options, not both: make your changes in the file")
        source = read_object(file, "a webhook must be a JSON object")
        definition = source.value
        if "nodes" in definition or "when" in definition:
            kind = "workflow" if "nodes" in definition else "schedule"
            text = f'{file} is a {kind}, not a webhook. A webhook looks like this: {{"workflow": "order"}}'
            raise exits.Stop(text, exits.NOT_OK)
    elif "workflow" not in definition:
        raise click.UsageError("give a FILE, or --workflow ID")

    async def request(client: Client) -> tuple[Webhook, str]:
        if pairs:
            definition["inputs"] = await apply_registered_types(client, definition["workflow"], None, pairs)
        revision = (
            if_revision
            if file is not None
            else await _unchanged_revision(client, name, definition, if_revision)
        )
        webhook = await client.webhooks.put(name, definition, if_revision=revision)
        return webhook, await start_problem(client, webhook.definition)

    try:
        webhook, problem = call_with_advice(addresses, request)
    except ApiError as refusal:
        if file is not None and source is not None:
            add_file_location(refusal, file, source)
        raise
    if as_json:
        print_json(webhook.raw)
        return
    _print_status(webhook, problem)
    if "signature" not in webhook.definition:
        action = "send the signal" if "signal" in webhook.definition else "start the workflow"
        note(f"anyone who knows this URL can {action}:")
    click.echo(full_url(webhook.url or "", addresses))


async def _unchanged_revision(
    client: Client, name: str, definition: dict[str, Any], if_revision: int | None
) -> int | None:
    """Return the revision to replace. Options that omit a setting must not remove it, least of all a signature."""
    try:
        old = await client.webhooks.get(name)
    except ApiError as refusal:
        if refusal.code != "not_found":
            raise
        return if_revision
    lost = old.definition.keys() - definition.keys() - {"version"}
    if "signature" in definition:
        lost.discard("secret")
    if old.definition.get("methods") == ["POST"]:
        lost.discard("methods")
    if lost:
        raise exits.Stop(
            f"these options would remove settings of {name}: {', '.join(sorted(lost))}. Give them again, or edit the "
            f"output of `thaiyyal-node webhooks show {name}` and pass it as FILE",
            exits.NOT_OK,
        )
    if "secret" in old.definition:
        definition.setdefault("secret", old.definition["secret"])
    return old.revision if if_revision is None else if_revision


def _workflow_of(webhook: Webhook) -> str:
    return format_pinned_name(webhook.definition["workflow"], webhook.definition.get("version"))


def _methods_of(webhook: Webhook) -> str:
    return ", ".join(webhook.definition.get("methods", ["POST"]))


def _print_status(webhook: Webhook, problem: str) -> None:
    action = f"{action_text(webhook.definition)} {_workflow_of(webhook)}"
    note(f"{webhook.name} {action} on {_methods_of(webhook)} (revision {webhook.revision})")
    if webhook.paused is not None:
        note(f"{pause_text(webhook.paused)}; deliveries in the backlog: {webhook.backlog}")
    if problem:
        hint = (
            "; map them with --input NAME='{{ request.body.FIELD }}'" if "required inputs" in problem else ""
        )
        note(f"the workflow cannot start: {problem}{hint}")


@command.command("list")
@click.option(
    "--limit",
    type=click.IntRange(1, 500),
    default=100,
    show_default=True,
    help="Show at most this many webhooks.",
)
@cursor_option
@node_option
@json_option
def list_command(limit: int, cursor: str | None, addresses: list[str], as_json: bool) -> None:
    """List webhooks with their latest execution.

    \b
    Example:
      thaiyyal-node webhooks list
    """
    found, more = call_with_advice(addresses, lambda client: client.webhooks.list(limit=limit, cursor=cursor))
    note_next_page(more)
    if as_json:
        print_json({"items": [each.raw for each in found], "cursor": more})
        return
    if not found:
        note("no webhooks yet; create one with: thaiyyal-node webhooks set NAME --workflow ID")
        return
    rows = [
        (
            each.name,
            _workflow_of(each),
            _methods_of(each),
            signature if isinstance(signature := each.definition.get("signature", "none"), str) else "custom",
            "paused" if each.paused else "active",
            f"{each.last_run.status or 'started'} {age_text(each.last_run.time)}" if each.last_run else "",
        )
        for each in found
    ]
    print_table(("WEBHOOK", "WORKFLOW", "METHODS", "SIGNATURE", "STATE", "LAST"), rows)


@command.command("show")
@webhook_argument
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show a webhook's URL, and print its definition for `set`.

    \b
    Example:
      thaiyyal-node webhooks show paid > paid.json
    """

    async def request(client: Client) -> tuple[Webhook, str]:
        webhook = await client.webhooks.get(name)
        return webhook, await start_problem(client, webhook.definition)

    webhook, problem = call_with_advice(addresses, request)
    if not as_json:
        _print_status(webhook, problem)
        if webhook.url is not None:
            note(f"URL: {full_url(webhook.url, addresses)}")
    print_json(webhook.raw if as_json else webhook.definition)


@command.command("deliveries")
@webhook_argument
@click.argument("delivery_id", metavar="[DELIVERY]", required=False)
@node_option
@json_option
def deliveries_command(name: str, delivery_id: str | None, addresses: list[str], as_json: bool) -> None:
    """List the last 50 deliveries, or print one with its request and response.

    \b
    Example:
      thaiyyal-node webhooks deliveries paid
    """
    if delivery_id is not None:
        print_json(
            call_with_advice(addresses, lambda client: client.webhooks.delivery(name, delivery_id)).raw
        )
        return
    found = call_with_advice(addresses, lambda client: client.webhooks.deliveries(name))
    if as_json:
        print_json({"items": [each.raw for each in found]})
    elif not found:
        note(f"no deliveries yet; `thaiyyal-node webhooks show {name}` shows the URL")
    else:
        rows = [
            (
                each.id,
                age_text(each.received_at),
                each.method or "",
                str(each.response["status"]) if each.response else "",
                status_text(each.execution_status or ""),
                each.execution_id or one_line(each.error or ""),
            )
            for each in found
        ]
        print_table(("DELIVERY", "RECEIVED", "METHOD", "RESPONSE", "STATUS", "EXECUTION OR ERROR"), rows)


@command.command("resend")
@webhook_argument
@click.argument("delivery_id", metavar="DELIVERY")
@yes_option
@change_request_options
@node_option
@json_option
def resend_command(name: str, delivery_id: str, yes: bool, addresses: list[str], as_json: bool) -> None:
    """Start a new execution with the request of a recent delivery, and print its id.

    If the new execution may repeat a write, you must confirm that, or pass --yes. To continue a failed execution
    instead, use `executions retry`.

    \b
    Example:
      thaiyyal-node webhooks resend paid 019b84f0c2a17d3e5f608a41
    """

    def send(is_confirmed: bool) -> Execution:
        return call_with_advice(
            addresses, lambda client: client.webhooks.resend(name, delivery_id, repeat_writes=is_confirmed)
        )

    execution = with_consent(send, yes)
    if as_json:
        print_json(execution.raw)
    else:
        click.echo(execution.id)


@command.command("pause")
@webhook_argument
@click.option("--reason", default="", metavar="TEXT", help="The reason, which other users see.")
@change_request_options
@node_option
@json_option
def pause_command(name: str, reason: str, addresses: list[str], as_json: bool) -> None:
    """Pause a webhook. New deliveries are stored in a backlog until `resume`.

    \b
    Example:
      thaiyyal-node webhooks pause paid --reason "database upgrade"
    """
    webhook = _change(addresses, name, lambda client: client.schedules.pause(name, reason=reason))
    text = f"{name} is paused; resume it with: thaiyyal-node webhooks resume {name}"
    report_result(text, webhook.raw, as_json=as_json)


@command.command("resume")
@webhook_argument
@change_request_options
@node_option
@json_option
def resume_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Resume a webhook, and run its backlog.

    \b
    Example:
      thaiyyal-node webhooks resume paid
    """
    webhook = _change(addresses, name, lambda client: client.schedules.resume(name))
    report_result(f"{name} is resumed", webhook.raw, as_json=as_json)


@command.command("rotate-url")
@webhook_argument
@change_request_options
@node_option
@json_option
def rotate_url_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Generate a new URL for a webhook. The old URL stops working.

    \b
    Example:
      thaiyyal-node webhooks rotate-url paid
    """
    webhook = _change(addresses, name, lambda client: client.schedules.rotate_url(name))
    if as_json:
        print_json(webhook.raw)
    else:
        click.echo(full_url(webhook.url or "", addresses))


def _change(addresses: list[str], name: str, change: Callable[[Client], Awaitable[object]]) -> Webhook:
    """Change a webhook through the routes of schedules, after checking that the name is that of a webhook."""

    async def request(client: Client) -> Webhook:
        await client.webhooks.get(name)
        await change(client)
        return await client.webhooks.get(name)

    return call_with_advice(addresses, request)


@command.command("delete")
@webhook_argument
@click.option("--force", is_flag=True, help="Delete it even if acknowledged deliveries are still queued.")
@change_request_options
@node_option
@json_option
def delete_command(name: str, force: bool, addresses: list[str], as_json: bool) -> None:
    """Delete a webhook and its deliveries. Its URL stops working.

    Running executions continue. A webhook with queued deliveries needs --force, which cancels them.

    \b
    Example:
      thaiyyal-node webhooks delete paid
    """
    call_with_advice(addresses, lambda client: client.webhooks.delete(name, force=force))
    report_result("deleted", {"deleted": name}, as_json=as_json)
