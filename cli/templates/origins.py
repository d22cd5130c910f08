"""The template origin details that `workflows list`, `workflows show` and `doctor` print."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from cli.doctor.findings import HealthFinding
from cli.ui.text import abbreviate_list, one_line
from thaiyyal.api.templates.calls import JsonObject
from thaiyyal.client import ApiError, Client


async def gather(client: Client) -> Sequence[JsonObject]:
    """Return the origins of all workflows, or none if the caller lacks permission."""
    with suppress(ApiError):
        return await client.templates.origins()
    return ()


async def origin_lines(client: Client, workflow_id: str, payload: Any) -> list[str]:
    """Return the lines that describe a workflow's template, or none if it was not created from one."""
    if isinstance(payload, dict) and "_template" in payload:
        with suppress(ApiError):
            return [one_line(state_text(await client.templates.origin(workflow_id)))]
    return []


def state_text(status: JsonObject) -> str:
    """Describe a workflow's template and its state, as a phrase that follows "ID is"."""
    origin = status["origin"]
    text = f"based on {origin['catalogue']}/{origin['name']} {origin['version']}"
    match status["state"]:
        case "withdrawn":
            return f"{text}, which is withdrawn: {status['withdrawn']}"
        case "newer":
            return f"{text}; {status['newest']['version']} is available: thaiyyal-node templates update {status['id']}"
        case "gone":
            return f"{text}, which is no longer in any catalogue"
    return text


def findings(statuses: Sequence[JsonObject]) -> list[HealthFinding]:
    """Return one `doctor` warning if the template of any workflow has been withdrawn."""
    withdrawn = [each for each in statuses if each["state"] == "withdrawn"]
    if not withdrawn:
        return []
    others = f" (also {abbreviate_list(each['id'] for each in withdrawn[1:])})" if withdrawn[1:] else ""
    text = one_line(f"{withdrawn[0]['id']} is {state_text(withdrawn[0])}{others}")
    advice = "`thaiyyal-node templates update` lists them. Replace each, or fix it and remove its `_template` field."
    return [HealthFinding("templates", "warn", text, advice)]
