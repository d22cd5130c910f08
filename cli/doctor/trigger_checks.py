"""Health checks for message triggers."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from cli.doctor.findings import HealthFinding
from cli.ui.text import abbreviate_list
from thaiyyal._transport.paging import iterate_pages
from thaiyyal.api.triggers.message_triggers import MessageTriggerStatus
from thaiyyal.client import ApiError, Client

_UNHEALTHY_STATES: Final = {"failing": "is failing", "no_node": "has no node", "held_back": "is throttled"}


async def gather(client: Client) -> dict[str, MessageTriggerStatus]:
    """Return the triggers by schedule name, or none if the caller may not list them."""
    found: dict[str, MessageTriggerStatus] = {}
    with suppress(ApiError):
        async for each in iterate_pages(client.schedules.list):
            if each.trigger is not None:
                found[each.name] = each.trigger
    return found


def findings(triggers: Mapping[str, MessageTriggerStatus]) -> list[HealthFinding]:
    """Return one warning for each kind of problem, or one `ok` finding if all triggers are healthy."""
    found = []
    for state, words in _UNHEALTHY_STATES.items():
        if names := [name for name, each in triggers.items() if each.state == state]:
            others = f" (also {abbreviate_list(names[1:])})" if names[1:] else ""
            advice = f"It resumes automatically once this is resolved. See `thaiyyal-node schedules show {names[0]}`."
            found.append(
                HealthFinding(
                    "triggers", "warn", f"{names[0]} {words}: {triggers[names[0]].why}{others}", advice
                )
            )
    if names := [name for name, each in triggers.items() if each.warnings]:
        others = f" (also {abbreviate_list(names[1:])})" if names[1:] else ""
        advice = (
            f"Fix the cause, check for missing data, and run `thaiyyal-node schedules clear-loss {names[0]}`."
        )
        text = f"{names[0]}{others} may have lost messages: {triggers[names[0]].warnings[0]}"
        found.append(HealthFinding("triggers", "warn", text, advice))
    if triggers and not found:
        found.append(
            HealthFinding(
                "triggers",
                "ok",
                abbreviate_list([f"{name} is {each.state}" for name, each in triggers.items()]),
            )
        )
    return found
