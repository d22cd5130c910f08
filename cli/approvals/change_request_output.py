"""Formats change requests, which are API calls that wait for another person's approval."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from difflib import unified_diff
from typing import Any, Final
from urllib.parse import unquote

import click

from cli.ui.text import json_text, one_line
from node.language.classification.changes import describe_classification_changes
from thaiyyal.api.approvals.decisions import ChangeRequest
lazy from thaiyyal.client import ApprovalRequired

_OPERATION_PHRASES: Final = {
    "grantRole": "requests a role",
    "putRules": "changes the rules",
    "putClusterRules": "changes the rules of all tenants",
    "newDataKey": "rotates a data key",
    "newLinkKey": "rotates the link key",
    "rollBackWorkflow": "rolls back",
    "holdRelease": "pauses the release of",
    "goOnWithRelease": "resumes the release of",
    "putWorkflowLabel": "moves a label of",
    "deleteWorkflowLabel": "deletes a label of",
    "originalSave": "registers",
    "originalDelete": "deletes",
    "originalExecute": "starts",
    "originalExecuteSaved": "starts",
}
"""Descriptions of the operations whose names are not self-explanatory."""
_REPLACEMENT_FIELDS: Final = {"registerWorkflow": "workflow", "putRules": "text", "putClusterRules": "text"}
"""The body field that replaces `before`, for operations whose body also has other fields."""
_SIGNATURE_FIELDS: Final = ("file", "signatures")
"""Body fields of a signed workflow. The node has already verified `workflow` and `signers` against them."""
_PRECONDITION_FIELDS: Final = ("if_revision", "key")
"""Body fields that are conditions for the change, not part of it."""


def pending_approval_text(error: ApprovalRequired) -> str:
    """Return a line such as `payout waits for 1 of finance: rq-17, until tomorrow 14:02`."""
    thing = error.resource.removeprefix("workflow ")
    thing = "this" if thing.startswith("the ") else thing
    until = local_time_text(error.until)
    return one_line(f"{thing} waits for {' and '.join(error.waits_for)}: {error.request}, until {until}")


def print_pending_approval(error: ApprovalRequired, *, before: str = "") -> None:
    """Print the pending approval on standard error, after the reason why `--urgent` was rejected, if any."""
    if error.not_urgent:
        click.echo(f"{before}it cannot proceed before approval: {one_line(error.not_urgent)}", err=True)
    click.echo(before + pending_approval_text(error), err=True)


def next_steps_text(error: ApprovalRequired) -> str:
    """Return instructions for the requester on how to wait for the request or withdraw it."""
    then = (
        "The request is not stored. After the approval, run the same command again within a day."
        if error.send_again
        else "It runs automatically once it is approved."
    )
    return (
        f"{then} To wait: thaiyyal-node approvals wait {error.request}\n"
        f"To withdraw it: thaiyyal-node approvals withdraw {error.request}"
    )


def still_open_text(error: ApprovalRequired) -> str:
    """Return the message for a requester who has stopped waiting for approval."""
    return f"{error.request} stays open. {next_steps_text(error)}"


def approval_due_text(decision: ChangeRequest) -> str:
    """Describe an urgent call that has been executed and still needs approval."""
    return f"executed, but still needs the approval of {required_approvers_text(decision)}"


def required_approvers_text(decision: ChangeRequest) -> str:
    """Return a phrase such as `1 of finance, until tomorrow 14:02`."""
    return one_line(f"{' and '.join(decision.waits_for)}, until {local_time_text(decision.until)}")


def created_resource_text(decision: ChangeRequest) -> str:
    """Name the resource that the caller's own request created (`execution 0001a2…`), or return "" if unknown."""
    body = (decision.response or {}).get("body")
    if not isinstance(body, dict):
        return ""
    if "id" not in body:
        return f"revision {body['revision']}" if "revision" in body else ""
    if "workflow_id" in body and "status" in body:
        return f"execution {body['id']}"
    return f"{body['id']} version {body['version']}" if "version" in body else str(body["id"])


def local_time_text(time: str, now: datetime | None = None) -> str:
    """Format a timestamp in local time: `14:02`, `tomorrow 14:02` or `Fri 2026-12-25 14:02`."""
    moment, today = datetime.fromisoformat(time).astimezone(), (now or datetime.now(UTC)).astimezone().date()
    if moment.date() == today:
        return f"{moment:%H:%M}"
    return f"tomorrow {moment:%H:%M}" if moment.date() == today + timedelta(1) else f"{moment:%a %F %H:%M}"


def describe_change_request(decision: ChangeRequest) -> str:
    """Return a summary such as `ann registers payout`. Logins other than SSO keep their type prefix."""
    name = decision.by.removeprefix("jwt:")
    return f"{decision.by if ':' in name else name} {_describe_action(decision)}"


def _describe_action(decision: ChangeRequest) -> str:
    operation, thing = decision.operation, decision.resource
    kind, _, name = thing.partition(" ")
    shown = name if kind == "workflow" else thing
    if operation in _OPERATION_PHRASES:
        return _OPERATION_PHRASES[operation] if kind == "the" else f"{_OPERATION_PHRASES[operation]} {shown}"
    verb, *nouns = re.findall("[A-Z]?[a-z]+", operation)
    verb = f"{verb[:-1]}ies" if verb.endswith("ry") else f"{verb}s"
    noun = " ".join(nouns).lower()
    if noun == kind:
        return f"{verb} {shown}"
    action = " ".join(filter(None, (verb, noun, _name_in_path(decision))))
    return action if kind == "the" else f"{action} of {shown}"


def change_text(decision: ChangeRequest) -> str:
    """Summarize the change, such as `1 step changed`, for a request that was fetched with its body.

    The result is empty if the operation's name already describes the change.
    """
    body, before = _request_body(decision), decision.raw.get("before")
    if decision.operation == "grantRole":
        return _role_text(body) if body else ""
    if decision.operation == "registerWorkflow" and isinstance(body.get("workflow"), dict):
        return "" if _lacks_previous_value(decision) else _steps_changed(before or {}, body["workflow"])
    if move := decision.raw.get("move"):
        steps = f", {_steps_changed(move['before'] or {}, move['after'])}" if move["after"] else ""
        return _move_text(move) + steps
    return "dry run only" if body.get("dry_run") is True else ""


def _move_text(move: Mapping[str, Any]) -> str:
    """Describe a label move, such as `live from version 7 to version 8`."""
    old, new = (f"version {move[end]}" if move[end] else "nothing" for end in ("from_version", "to_version"))
    return f"{move['label']} from {old} to {new}"


def _role_text(body: Mapping[str, Any]) -> str:
    """Describe a requested grant: its role, grantee, workflows, duration and reason."""
    text = str(body.get("role"))
    if body.get("who"):
        text += f" for {body['who']}"
    if isinstance(body.get("workflows"), list) and body["workflows"]:
        text += f" in {', '.join(map(str, body['workflows']))}"
    if isinstance(seconds := body.get("for_s"), int | float):
        size, unit = next((each for each in _UNITS if seconds >= each[0]), (1, "s"))
        text += f", {round(seconds / size, 1):g} {unit}"
    return f"{text}, for {body.get('reason')}"


_UNITS: Final = ((86400, "d"), (3600, "h"), (60, "min"))


def _name_in_path(decision: ChangeRequest) -> str:
    """Return the execution, schedule or key that the request path names.

    The request's `thing` lacks it, because a policy sees only the workflow or the tenant.
    """
    parts = decision.raw.get("request", {}).get("path", "").partition("?")[0].split("/")
    index = 4 if parts[2:3] in (["access"], ["cluster"], ["encryption"]) else 3
    name = unquote(parts[index]) if parts[1:2] == ["v1"] and len(parts) > index else ""
    return "" if name == decision.resource.partition(" ")[2] else name


def _steps_changed(before: Mapping[str, Any], after: Mapping[str, Any]) -> str:
    if not before:
        return "new"
    old, new = _steps_of(before), _steps_of(after)
    counts = {
        "added": len(new.keys() - old.keys()),
        "removed": len(old.keys() - new.keys()),
        "changed": sum(new[id] != old[id] for id in new.keys() & old.keys()),
    }
    parts = [f"{count} step{'' if count == 1 else 's'} {what}" for what, count in counts.items() if count]
    text = ", ".join(parts) or "no step changes"
    return (
        f"changes the data classification; {text}" if describe_classification_changes(before, after) else text
    )


def _steps_of(workflow: Mapping[str, Any]) -> dict[str, Any]:
    """Return the steps by id. A pending definition has not been validated, so it may have any shape."""
    steps = workflow.get("nodes")
    if not isinstance(steps, list):
        return {}
    return {str(step.get("id")): step for step in steps if isinstance(step, dict)}


def _lacks_previous_value(decision: ChangeRequest) -> bool:
    """Return whether the value that the request was to replace is no longer known.

    It remains known for a workflow that was registered as urgent.
    """
    return decision.has_ended or (decision.was_done and decision.raw.get("before") is None)


def _request_body(decision: ChangeRequest) -> Mapping[str, Any]:
    body = decision.raw.get("request", {}).get("body")
    return body if isinstance(body, dict) else {}


def change_request_diff(decision: ChangeRequest) -> Iterable[str]:
    """Return a unified diff from the current to the proposed value, or else the request body as sent.

    Invisible and control characters are escaped.
    """
    return map(escape_invisible, _difference(decision))


def _difference(decision: ChangeRequest) -> Iterable[str]:
    request, before = decision.raw.get("request", {}), decision.raw.get("before")
    after, field = request.get("body"), _REPLACEMENT_FIELDS.get(decision.operation)
    if _lacks_previous_value(decision):
        return _lines(after.get(field, after) if isinstance(after, dict) else after)
    if move := decision.raw.get("move"):
        header_lines = [f"{name}: {json_text(value)}" for name, value in _request_body(decision).items()]
        header_lines += [
            _move_text(move),
            *[f"! {line}" for line in describe_classification_changes(move["before"], move["after"])],
        ]
        return [*header_lines, *_diff_lines(decision.resource, decision.id, move["before"], move["after"])]
    if field is not None and isinstance(after, dict) and field in after:
        others = {
            name: value
            for name, value in after.items()
            if name not in (field, "check_callers", *_SIGNATURE_FIELDS) and value
        }
        header_lines = [f"{name}: {json_text(value)}" for name, value in others.items()]
        if field == "workflow":
            header_lines += [f"! {line}" for line in describe_classification_changes(before, after[field])]
        return [*header_lines, *_diff_lines(decision.resource, decision.id, before, after[field])]
    if before is None or request.get("method") not in ("PUT", "DELETE"):
        return _lines(after)
    if isinstance(after, dict) and isinstance(before, dict):
        before, after = _align_fields(before, after)
    return _diff_lines(request["path"], decision.id, before, after)


def _align_fields(
    before: Mapping[str, Any], after: Mapping[str, Any]
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return both mappings with their fields in the same order."""
    names = [name for name in {**before, **after} if name in before or name not in _PRECONDITION_FIELDS]
    return dict(before), {name: after[name] for name in names if name in after}


def _diff_lines(what: str, request: str, before: Any, after: Any) -> list[str]:
    lines = list(unified_diff(_lines(before), _lines(after), what, request, lineterm=""))
    return lines or ["no difference from the current state"]


def _lines(value: Any) -> list[str]:
    """Split a value into lines, using only the line breaks that a node recognizes."""
    if value is None or value in ("", {}):
        return []
    text = value if isinstance(value, str) else json_text(value, indent=2)
    return re.split(r"\r\n|\r|\n", text.rstrip("\r\n"))


def escape_invisible(text: str) -> str:
    """Escape control, bidirectional and invisible characters, so that approvers see exactly what they approve."""
    return "".join(
        ascii(each)[1:-1] if each != "\t" and unicodedata.category(each) in _INVISIBLE_CATEGORIES else each
        for each in text
    )


_INVISIBLE_CATEGORIES: Final = frozenset({"Cc", "Cf", "Cs", "Zl", "Zp"})
