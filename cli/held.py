"""`--wait` and `--urgent`: what a command does when others have to agree to its call."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final

import click

from cli.agreements import due_text, tell_waits, way_back
from cli.options import Command
from cli.output import note
from thaiyyal.client import WaitsForAgreement, WhenHeld
from thaiyyal.decisions import Decision

_WHEN: Final = "cli.held.when"
"""Of the context: what the options say."""
_reason_chars_max: Final = 1000
"""A node takes no more; it would say so when the call waits already."""


def held_options_with(wait_help: str) -> Callable[[Command], Command]:
    """As `held_options`, for a command that has more to say about `--wait`."""

    def add(command: Command) -> Command:
        urgent = click.option(
            "--urgent",
            metavar="REASON",
            expose_value=False,
            callback=_keep_urgent,
            help="Where others have to agree, and the rule says @urgent: go ahead before they do.",
        )
        wait = click.option("--wait", is_flag=True, expose_value=False, callback=_keep_wait, help=wait_help)
        return wait(urgent(command))

    return add


def held_options(command: Command) -> Command:
    """For every command that changes something. `ask` goes by them."""
    return held_options_with("Where others have to agree: wait for that, and go on.")(command)


run_options: Final = held_options_with(
    "Where others have to agree: wait for that, and go on; with --no-wait only until it is started."
)


def changes_something() -> bool:
    """Has the present command these options?"""
    context = click.get_current_context(silent=True)
    return context is not None and _WHEN in context.meta


def when_held() -> WhenHeld:
    """What the options of the present command say."""
    context = click.get_current_context(silent=True)
    found: WhenHeld | None = None if context is None else context.meta.get(_WHEN)
    return found or WhenHeld()


def _keep_wait(context: click.Context, parameter: click.Parameter, wait: bool) -> None:
    _keep(context, wait=wait)


def _keep_urgent(context: click.Context, parameter: click.Parameter, reason: str | None) -> None:
    if reason is not None and (not reason.strip() or reason.startswith("--")):
        raise click.BadParameter("say what cannot wait, such as --urgent INC-812; all admins see it")
    if reason is not None and len(reason) > _reason_chars_max:
        raise click.BadParameter(f"a reason has at most {_reason_chars_max} characters")
    _keep(context, urgent=reason)


def _keep(context: click.Context, **said: Any) -> None:
    context.meta[_WHEN] = replace(context.meta.get(_WHEN, WhenHeld()), **said)


@contextmanager
def told_waits() -> Iterator[WhenHeld]:
    """For a client that says what it waits for; and how to come back to it, when it is broken off."""
    open_requests: dict[str, WaitsForAgreement] = {}

    def on_wait(held: WaitsForAgreement) -> None:
        open_requests[held.request] = held
        tell_waits(held)

    def on_end(decision: Decision) -> None:
        open_requests.pop(decision.id, None)
        if decision.urgent and decision.waits_for and not decision.has_ended:
            note(f"{decision.id}: {due_text(decision)}")

    try:
        yield replace(when_held(), on_wait=on_wait, on_end=on_end)
    except BaseException:
        for held in open_requests.values():
            note(way_back(held))
        raise
