"""The parts that the commands for schedules, webhooks and calendars share: the NAME argument, and advice on errors."""

from __future__ import annotations

import re
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final

import click
from click.shell_completion import CompletionItem

from cli.common.node_calls import call_node
from cli.common.options import missing_inputs
from node.language.loading.source import WorkflowSource
from thaiyyal._transport.paging import iterate_pages
from thaiyyal.client import DEFAULT_ADDRESS, ApiError, Client, ClientError, RetrySettings

# Tab completion must not keep the user waiting.
_COMPLETION_RETRY: Final = RetrySettings(attempts_max=1, connect_timeout_s=0.5, response_timeout_s=1.0)


def _name_argument(
    fetch_names: Callable[[Client], Coroutine[Any, Any, dict[str, str]]],
) -> Callable[[Any], Any]:
    """Return a NAME argument with shell completion. `fetch_names` returns each name with its description."""

    def complete(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[CompletionItem]:
        addresses = context.params.get("addresses") or [DEFAULT_ADDRESS]
        try:
            found = call_node(addresses, fetch_names, retry=_COMPLETION_RETRY)
        except ClientError, OSError:
            return []
        return [
            CompletionItem(name, help=about) for name, about in found.items() if name.startswith(incomplete)
        ]

    return click.argument("name", shell_complete=complete)


async def _schedules(client: Client) -> dict[str, str]:
    return {each.name: each.in_words async for each in iterate_pages(client.schedules.list)}


async def _webhooks(client: Client) -> dict[str, str]:
    return {each.name: each.definition["workflow"] async for each in iterate_pages(client.webhooks.list)}


async def _calendars(client: Client) -> dict[str, str]:
    return {each.name: "" for each in await client.calendars.list()}


name_argument: Final = _name_argument(_schedules)
webhook_argument: Final = _name_argument(_webhooks)
calendar_argument: Final = _name_argument(_calendars)

_ADVICE: Final = (
    (r".*\bpositions=keep.*", "Run the command again with --positions keep or --positions forget."),
    (
        r"(?:\w+: )?no workflow '(.+)' is registered",
        "Register it first: thaiyyal-node workflows register FILE --id {0}",
    ),
    (
        r"calendar: there is no calendar '(.+)'",
        "Create it first: thaiyyal-node schedules calendars set {0} --open MON-FRI",
    ),
    (r"after: there is no schedule '.+'", "List the schedules: thaiyyal-node schedules list"),
    (r"there is no trigger '.+'", "List them: thaiyyal-node schedules list, or thaiyyal-node webhooks list"),
    (r"there is no webhook '.+'", "List the webhooks: thaiyyal-node webhooks list"),
    (
        r"'.+' is not among the last \d+ deliveries of '(.+)'",
        "List them: thaiyyal-node webhooks deliveries {0}",
    ),
    (r"there is no calendar '.+'", "List the calendars: thaiyyal-node schedules calendars list"),
)


def add_advice(refusal: ApiError) -> None:
    """Add advice to a known error, such as how to create or list a missing resource."""
    for text, advice in _ADVICE:
        if found := re.fullmatch(text, refusal.detail):
            refusal.what_to_do = advice.format(*found.groups())


def call_with_advice[T](addresses: list[str], request: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
    """Call a node like `call_node`, and add advice to known errors."""
    try:
        return call_node(addresses, request)
    except ApiError as refusal:
        add_advice(refusal)
        raise


def add_file_location(refusal: ApiError, file: str, source: WorkflowSource) -> None:
    """Prefix a validation error with FILE:LINE:COLUMN, so that an editor can jump to it."""
    if refusal.status != 400:
        return
    place = source.position_of(refusal.detail.partition(": ")[0])
    if place is not None:
        refusal.detail = f"{file}:{place.line}:{place.column}: {refusal.detail}"


def full_url(url: str, addresses: list[str]) -> str:
    """Return the full webhook URL, using the called node's address if no public URL is configured."""
    return addresses[0] + url if url.startswith("/") else url


async def start_problem(client: Client, definition: Mapping[str, Any]) -> str:
    """Return why a schedule or webhook could not start its workflow now, or "" if no problem is known.

    The node refuses such a trigger, but its workflow may have changed since.
    """
    from node.features.triggers.input_mapping import is_explicit_mapping
    from node.language import codec

    id, version = definition["workflow"], definition.get("version")
    try:
        workflow = await client.get_workflow(id, version=version)
    except ApiError as refusal:
        return refusal.detail if refusal.code == "not_found" else ""
    if "signal" in definition and not definition["signal"].get("start"):
        return ""
    when, inputs = definition.get("when", {"hook": True}), definition.get("inputs")
    is_timed = not when.keys().isdisjoint(("cron", "every", "at"))
    if not is_timed and (inputs is None or not is_explicit_mapping(codec.encode(inputs))):
        return ""  # The sender can supply any input.
    missing = missing_inputs(workflow.payload, [*(inputs or ()), *(["request"] if "hook" in when else [])])
    return f"{id} is missing required inputs: {', '.join(missing)}" if missing else ""
