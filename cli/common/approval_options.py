"""The `--wait` and `--urgent` options, which control what a command does when its call needs approval."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final

import click

from cli.ui.output import note
lazy from cli.approvals.change_request_output import (
    approval_due_text,
    print_pending_approval,
    still_open_text,
)
lazy from thaiyyal.api.approvals.decisions import ChangeRequest
lazy from thaiyyal.client import ApprovalOptions, ApprovalRequired

_APPROVAL_SETTINGS_KEY: Final = "cli.common.approval_options.when"
"""The key under which the click context stores the values of these options."""
_reason_chars_max: Final = 1000
"""The node's limit. It is checked here because the node would check it only after the call is pending."""


def change_request_options_with[Command: Callable[..., Any]](wait_help: str) -> Callable[[Command], Command]:
    """Return a variant of `change_request_options` with custom help text for `--wait`."""

    def add(command: Command) -> Command:
        urgent = click.option(
            "--urgent",
            metavar="REASON",
            expose_value=False,
            callback=_store_urgent,
            help="Proceed before the change request is approved, if the rule allows it (@urgent).",
        )
        wait = click.option("--wait", is_flag=True, expose_value=False, callback=_store_wait, help=wait_help)
        return wait(urgent(command))

    return add


def change_request_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add `--wait` and `--urgent` to a command that changes something. `call_node` applies them."""
    return change_request_options_with("If this needs approval, wait for it and then continue.")(command)


run_options: Final = change_request_options_with(
    "If this needs approval, wait for it. With --no-wait, wait only until the execution starts."
)


def is_mutating_command() -> bool:
    """Return whether the current command has `--wait` and `--urgent`."""
    context = click.get_current_context(silent=True)
    return context is not None and _APPROVAL_SETTINGS_KEY in context.meta


def current_approval_settings() -> ApprovalOptions:
    """Return the current command's `--wait` and `--urgent` settings."""
    context = click.get_current_context(silent=True)
    return ApprovalOptions(**({} if context is None else context.meta.get(_APPROVAL_SETTINGS_KEY, {})))


def _store_wait(context: click.Context, parameter: click.Parameter, wait: bool) -> None:
    _store(context, wait=wait)


def _store_urgent(context: click.Context, parameter: click.Parameter, reason: str | None) -> None:
    if reason is not None and (not reason.strip() or reason.startswith("--")):
        raise click.BadParameter("give a reason, such as --urgent INC-812; all admins can see it")
    if reason is not None and len(reason) > _reason_chars_max:
        raise click.BadParameter(f"the reason can have at most {_reason_chars_max} characters")
    _store(context, urgent=reason)


def _store(context: click.Context, **changes: Any) -> None:
    context.meta.setdefault(_APPROVAL_SETTINGS_KEY, {}).update(changes)


@contextmanager
def reporting_approval_waits() -> Iterator[ApprovalOptions]:
    """Yield client settings that print each wait for approval.

    If the block is interrupted, print how to resume waiting for each open request.
    """
    open_requests: dict[str, ApprovalRequired] = {}

    def on_wait(pending: ApprovalRequired) -> None:
        open_requests[pending.request] = pending
        print_pending_approval(pending)

    def on_end(decision: ChangeRequest) -> None:
        open_requests.pop(decision.id, None)
        if decision.urgent and decision.waits_for and not decision.has_ended:
            note(f"{decision.id}: {approval_due_text(decision)}")

    try:
        yield replace(current_approval_settings(), on_wait=on_wait, on_end=on_end)
    except BaseException:
        for pending in open_requests.values():
            note(still_open_text(pending))
        raise
