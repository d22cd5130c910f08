"""Prints an approval and its form, and submits the answer given on the command line."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

import click
from rich.text import Text

from cli.approvals.change_request_output import escape_invisible, local_time_text
from cli.common.options import InputPairs, apply_declared_types
from cli.ui.output import note
from cli.ui.text import age_text, json_text, size_text
from thaiyyal.api.approvals.decisions import parse_approval_id
from thaiyyal.api.approvals.details import DEFAULT_CHOICES, ApprovalDetails, parse_approval_step_id
from thaiyyal.client import ApiError, Client, Execution
from thaiyyal.files import File
lazy from cli.ui.consoles import out_console

_LINES_MAX: Final = 60
"""The most lines printed for one value. `--json` shows the whole value."""
_CONVERSATION_PHRASES: Final = {
    "asked_back": "{by} asked a question",
    "replied": "{by} replied",
    "handed_on": "{by} delegated it to {to}",
    "escalated": "escalated to {to}",
    "reminded": "a reminder was sent",
}


def print_approval(approval: ApprovalDetails) -> None:
    """Print everything that an approver needs in order to answer, including the conversation so far."""
    console = out_console()
    title = escape_invisible(approval.title or f'approval "{approval.step}"')
    console.print(
        Text.assemble(
            (escape_invisible(approval.id), "bold"), f"  {approval.status.replace('_', ' ')}  {title}"
        )
    )
    for name, lines in _rows(approval):
        for index, line in enumerate(lines):
            console.print(Text(f"{'' if index else name:<10}{escape_invisible(line)}".rstrip()))
    if approval.may_reply:
        note(f"reply with: thaiyyal-node approvals reply {_shell_quote(approval.id)} TEXT")
    if approval.may_decide:
        note(f"answer with: {answer_command_text(approval)}")
    elif approval.status == "waiting" and not approval.may_reply:
        note(f"you cannot answer it: {escape_invisible(approval.why_not or 'you are not an approver')}")


def _rows(approval: ApprovalDetails) -> Iterator[tuple[str, list[str]]]:
    if approval.since:
        by = f" by {approval.workflow_id}" if approval.workflow_id else ""
        yield "asked", [f"{age_text(approval.since)}{by}"]
    if approval.status == "waiting":
        who = ", ".join(approval.approvers) or "anyone who may send signals"
        until = f", until {local_time_text(approval.until)}" if approval.until else ""
        yield "waits for", [f"{approval.needed} of {who}{until}" if approval.needed > 1 else f"{who}{until}"]
    yield "text", (approval.text or "").splitlines()
    yield "values", [line for name, value in approval.show.items() for line in _lines(name, value)]
    if approval.status == "waiting":
        yield "form", [_field_text(name, field) for name, field in approval.form.items()]
        yield "choices", [", ".join(approval.choices or DEFAULT_CHOICES)]
    for entry in approval.activity:
        what = _CONVERSATION_PHRASES.get(entry["kind"], "{by}").format(by=entry["by"], to=entry["to"])
        yield (
            "said",
            f"{what}, {age_text(entry['at'])}{': ' + entry['text'] if entry['text'] else ''}".splitlines(),
        )
    for each in approval.decisions:
        answer = each["answer"]
        given = {name: value for name, value in answer.items() if name in (*approval.form, "comment")}
        fields = [line for name, value in given.items() if value is not None for line in _lines(name, value)]
        yield "answer", [f"{each['by']} {verdict_text(answer)}, {age_text(each['at'])}", *fields]


def verdict_text(answer: Mapping[str, Any]) -> str:
    """Describe an answer: `approved`, `rejected` or, for example, `chose voucher`."""
    if answer.get("choice") is not None:
        return f"chose {answer['choice']}"
    return "approved" if answer.get("approved") else "rejected"


def _lines(name: str, value: Any) -> list[str]:
    if isinstance(value, str | File):
        text = value if isinstance(value, str) else _file_text(value)
    else:
        text = json_text(value, file=_file_text)
        text = text if len(text) <= 80 else json_text(value, indent=2, file=_file_text)
    lines = f"{name}: {text}".splitlines()
    more = len(lines) - _LINES_MAX
    return lines if more <= 0 else [*lines[:_LINES_MAX], f"… and {more} more lines: see --json"]


def _file_text(file: File) -> str:
    return f"{file.name or 'a file'} ({', '.join(filter(None, [file.type, size_text(len(file))]))})"


def _field_text(name: str, field: Mapping[str, Any]) -> str:
    when = field.get("required_when") or []
    about = [
        "file" if field.get("type") == "bytes" else field.get("type") or "any",
        field.get("format") in ("date", "datetime") and field["format"],
        field.get("choices") and f"one of {json_text(field['choices'])}",
        field.get("required") and "required",
        when and f"required when {when if isinstance(when, str) else ' or '.join(when)}",
        field.get("default") is not None and f"default {json_text(field['default'], file=_file_text)}",
    ]
    description = "; ".join(str(field[key]) for key in ("title", "description") if field.get(key))
    return f"{name} ({', '.join(map(str, filter(None, about)))}){': ' + description if description else ''}"


def answer_command_text(approval: ApprovalDetails) -> str:
    """Return the command that answers the approval, with its required fields."""
    needed = [
        name for name, field in approval.form.items() if field.get("required") and "default" not in field
    ]
    choices = "|".join(map(_shell_quote, approval.choices or DEFAULT_CHOICES))
    parts = ["thaiyyal-node approvals answer", _shell_quote(approval.id), choices]
    return " ".join([*parts, *(option_for(approval, name) for name in needed)])


def option_for(approval: ApprovalDetails, name: str) -> str:
    """Return the command-line option that sets a form field."""
    is_file = approval.form[name].get("type") == "bytes"
    return f"--file {_shell_quote(name)}=PATH" if is_file else f"--field {_shell_quote(name)}=VALUE"


def _shell_quote(word: str) -> str:
    return shlex.quote(escape_invisible(word))


class ApprovalInput(NamedTuple):
    """The fields, files and comment of an answer, as given by command-line options."""

    pairs: InputPairs | None
    files: Mapping[str, File]
    comment: str

    def fields(self, form: Mapping[str, Any]) -> dict[str, Any]:
        """Merge the options into form values. Fields declared as strings keep the exact text that was typed."""
        fields = apply_declared_types(self.pairs, {"inputs": {"comment": {"type": "string"}, **form}}) or {}
        comment = {"comment": self.comment} if self.comment else {}
        for option, given in (("--file", self.files), ("--comment", comment)):
            if (twice := next((name for name in given if name in fields), None)) is not None:
                raise click.UsageError(f"{twice!r} is given with both --field and {option}")
            fields = {**fields, **given}
        return fields


async def find_approval(client: Client, id: str) -> ApprovalDetails | None:
    """Return the approval with this id, or None if no such step has requested one."""
    try:
        return await client.approvals.details(id)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    except ApiError as error:
        if error.status != 404:
            raise
        return None


async def submit_answer(client: Client, id: str, choice: str, given: ApprovalInput) -> tuple[Execution, str]:
    """Submit an answer, and return the execution and a description of the outcome."""
    approval = await find_approval(client, id)
    if not parse_approval_step_id(id)[2] and (approval is None or approval.status != "waiting"):
        return await _answer_by_signal(client, id, choice, given)
    approval = approval or await client.approvals.details(id)  # Raises the node's own error.
    if choice not in (approval.choices or DEFAULT_CHOICES):
        raise click.UsageError(
            f"{choice!r} is not one of the choices; answer with: {answer_command_text(approval)}"
        )
    try:
        execution = await client.approvals.decide(approval, choice, given.fields(approval.form))
    except ApiError as error:
        names = dict.fromkeys(each["path"] for each in error.problems if each["path"] in approval.form)
        if names:
            error.what_to_do = (
                f"Give {' '.join(option_for(approval, name) for name in names)}. The step is still waiting."
            )
        raise
    waits = approval.needed > 1 and approval.signal in execution.raw["signal"]["waits"]
    # other items may wait for the same signal
    if waits and (now := await find_approval(client, id)) is not None:
        waits = now.status == "waiting"
    return execution, _describe_outcome(approval.payload(choice), waits=waits)


async def _answer_by_signal(
    client: Client, id: str, choice: str, given: ApprovalInput
) -> tuple[Execution, str]:
    """Treat the name in `id` as a signal name, and send the answer to any step that waits or will wait for it."""
    execution_id, signal = parse_approval_id(id)
    chosen = {"approved": choice == "approved"} if choice in DEFAULT_CHOICES else {"choice": choice}
    execution = await client.signal(execution_id, signal, {**given.fields({}), **chosen})
    return execution, _describe_outcome(chosen, waits=signal in execution.raw["signal"]["waits"])


def _describe_outcome(answer: Mapping[str, Any], *, waits: bool) -> str:
    return f"{verdict_text(answer)}{'; more approvals are needed' if waits else ''}"
