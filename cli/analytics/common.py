"""Helpers that the analytics commands share: period options, freshness notes, and hints for empty results."""

from __future__ import annotations

import difflib
import shlex
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import click
from rich.text import Text

from cli.analytics.formatting import period_text
from cli.common.node_calls import call_node
from cli.common.options import option_group
from cli.common.time_options import period_option
from cli.ui.output import note
from cli.ui.text import abbreviate_list, age_text, count_text, one_line, strip_control_chars
from thaiyyal.api.analytics.queries import Analytics, JsonObject, Period
from thaiyyal.client import ApiError, ClientError
lazy from cli.ui.consoles import err_console

Gaps = Sequence[Mapping[str, str]]

_STALE_AFTER: Final = timedelta(minutes=1)
_CLI_WORDING: Final = {
    "`GET /v1/analytics/goals`": "`thaiyyal-node analytics slos list`",
    "`GET /v1/analytics/queries`": "`thaiyyal-node analytics queries list`",
    "`GET /v1/analytics/dashboards`": "`thaiyyal-node analytics dashboards list`",
    **{f"query parameter {name}:": f"--{name}:" for name in ("last", "since", "versions", "periods")},
    "query parameter until:": "--before:",
    "give its value in `params`": "give its value with --param NAME=VALUE",
}
"""Maps API wording in error messages to the equivalent commands and options."""

all_tenants_option = click.option(
    "--all-tenants", is_flag=True, help="Include all tenants. This needs a cluster-wide role."
)


def period_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the options `--last`, `--since`, `--before` and `--version` to a command."""
    options = (
        click.option("--last", metavar="DURATION", help="Length of the period, such as 90m.  [default: 7d]"),
        period_option("--since", "since"),
        period_option("--before", "until"),
        click.option(
            "--version", type=click.IntRange(1, 2**31 - 1), metavar="N", help="Filter by workflow version."
        ),
    )
    return option_group(*options)(command)


def call_analytics[T](addresses: list[str], request: Callable[[Analytics], Coroutine[Any, Any, T]]) -> T:
    """Call the analytics API, and reword its errors for the command line."""
    try:
        return call_node(addresses, lambda client: request(client.analytics))
    except ApiError as error:
        detail, error.detail = error.detail, reword_api_error(error.detail)
        error.problems = [{**p, "message": reword_api_error(str(p.get("message")))} for p in error.problems]
        if error.code == "too_large" or any(words in detail for words in _CLI_WORDING):
            error.what_to_do = ""  # The detail has better advice, and query limits cannot be raised.
        raise


def reword_api_error(detail: str) -> str:
    """Reword an API error for the CLI, and escape it, because it may quote another user's query or data."""
    for words, typed in _CLI_WORDING.items():
        detail = detail.replace(words, typed)
    return strip_control_chars(detail)


def print_freshness(complete_until: str, gaps: Gaps, *, as_json: bool = False) -> None:
    """Print how current a result is, and warn about gaps.

    JSON output contains both, but the warnings are still printed because a script may not check for gaps.
    """
    if not as_json:
        is_old = datetime.now(UTC) - datetime.fromisoformat(complete_until) > _STALE_AFTER
        note(f"complete until {complete_until}" + (f" ({age_text(complete_until)})" if is_old else ""))
    warn_of_gaps(gaps)


def warn_of_gaps(gaps: Gaps) -> None:
    """Print a warning for each period whose executions may be missing from a result."""
    for gap in gaps:
        _warn(f"this result is incomplete: {gap_text(gap)}")


def warn_of_withheld(withheld: Iterable[Mapping[str, Any]]) -> None:
    """Print a warning for each fact that is NULL in some rows because of encrypted data."""
    for text in dict.fromkeys(each["text"] for each in withheld):
        _warn(f"values are withheld: {one_line(text)}")


def _warn(text: str) -> None:
    err_console().print(Text(f"warning: {text}", style="bold yellow"))


def gap_text(gap: Mapping[str, str]) -> str:
    """Describe a gap's period and cause."""
    if "partition" in gap:
        return one_line(gap["text"])
    return one_line(
        f"executions that ended from {gap['since']} to {gap['until']} may be missing: {gap['text']}"
    )


def explain_empty_result(addresses: list[str], workflow: str, period: Period) -> None:
    """Print why a result has no executions, and what to try."""
    known = _known_workflows(addresses)
    if known is None:
        note("no executions in this period; check the workflow's name and --last")
    elif (own := known.get(workflow)) is None:
        note(one_line(unknown_workflow_text(workflow, known)))
    else:
        version = period.get("version")
        which = f" of version {version}" if version else ""
        has = f"{count_text(own['executions'], 'execution')} {period_text(own['since'], own['until'])}"
        wider = f"--since {own['since'][:10]}" + (", or leave out --version" if version else "")
        note(one_line(f"no executions{which} in this period; {workflow} has {has}: try {wider}"))


def report_if_unknown(addresses: list[str], workflow: str) -> bool:
    """Print a hint and return True if the tables have no execution of the workflow at all."""
    known = _known_workflows(addresses)
    if known is None or workflow in known:
        return False
    note(one_line(unknown_workflow_text(workflow, known)))
    return True


def _known_workflows(addresses: list[str]) -> dict[str, JsonObject] | None:
    """Return the workflows in the tables, or None on an error. A failed hint must not fail the command."""
    try:
        found = call_analytics(addresses, lambda analytics: analytics.workflows())
    except ClientError:
        return None
    return {each["workflow"]: each for each in found["workflows"]}


def unknown_workflow_text(workflow: str, known: Collection[str]) -> str:
    """Return the message for a workflow without executions, with suggestions for what was meant."""
    text = f"no execution of {workflow!r} has ended"
    name, at, pin = workflow.partition("@")
    if at and pin.isdigit() and name in known:
        return f"{text}; to select a version, write: {shlex.quote(name)} --version {pin}"
    folded = {name.casefold().removeprefix("log/"): name for name in known if name}
    if matches := difflib.get_close_matches(workflow.casefold().removeprefix("log/"), folded, n=3):
        return f"{text}; did you mean {' or '.join(repr(folded[name]) for name in matches)}?"
    if not known:
        return f"{text}, and none of any other workflow"
    return (
        f"{text}; `thaiyyal-node analytics workflows` lists the workflows with data: {abbreviate_list(known)}"
    )
