"""The question of an approval on a terminal, and what is typed to answer it."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

import click
from rich.text import Text

from cli.agreements import moment_text, visible
from cli.options import Pairs, as_declared
from cli.output import age_text, json_text, note, out_console, size_text
from thaiyyal.client import ApiError, Client, Execution
from thaiyyal.decisions import signal_of
from thaiyyal.files import File
from thaiyyal.questions import YES_OR_NO, Question, place_of

_LINES_MAX: Final = 60
"""Of one value; `--json` has all of it."""
_SAID: Final = {
    "asked_back": "{by} asked back",
    "replied": "{by} replied",
    "handed_on": "{by} handed it on to {to}",
    "escalated": "it went to {to}, too",
    "reminded": "a reminder went out",
}


def print_question(question: Question) -> None:
    """All that somebody needs to answer it, and what has been said."""
    console = out_console()
    title = visible(question.title or f'approval "{question.step}"')
    console.print(
        Text.assemble((visible(question.id), "bold"), f"  {question.status.replace('_', ' ')}  {title}")
    )
    for name, lines in _rows(question):
        for place, line in enumerate(lines):
            console.print(Text(f"{'' if place else name:<10}{visible(line)}".rstrip()))
    if question.may_reply:
        note(f"reply with: thaiyyal-node decisions reply {_typed(question.id)} TEXT")
    if question.may_answer:
        note(f"answer with: {how_to_answer(question)}")
    elif question.status == "waiting" and not question.may_reply:
        note(f"you cannot answer it: {visible(question.why_not or 'others decide')}")


def _rows(question: Question) -> Iterator[tuple[str, list[str]]]:
    if question.since:
        by = f" by {question.workflow_id}" if question.workflow_id else ""
        yield "asked", [f"{age_text(question.since)}{by}"]
    if question.status == "waiting":
        who = ", ".join(question.approvers) or "whoever may send signals"
        until = f", until {moment_text(question.until)}" if question.until else ""
        yield "waits for", [f"{question.needed} of {who}{until}" if question.needed > 1 else f"{who}{until}"]
    yield "text", (question.text or "").splitlines()
    yield "values", [line for name, value in question.show.items() for line in _lines(name, value)]
    if question.status == "waiting":
        yield "form", [_field_text(name, field) for name, field in question.form.items()]
        yield "choices", [", ".join(question.choices or YES_OR_NO)]
    for said in question.talk:
        what = _SAID.get(said["kind"], "{by}").format(by=said["by"], to=said["to"])
        yield (
            "said",
            f"{what}, {age_text(said['at'])}{': ' + said['text'] if said['text'] else ''}".splitlines(),
        )
    for each in question.decisions:
        answer = each["answer"]
        given = {name: value for name, value in answer.items() if name in (*question.form, "comment")}
        fields = [line for name, value in given.items() if value is not None for line in _lines(name, value)]
        yield "answer", [f"{each['by']} {verdict_text(answer)}, {age_text(each['at'])}", *fields]


def verdict_text(answer: Mapping[str, Any]) -> str:
    """`approved`, `rejected`, `chose voucher`."""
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
        field.get("choices") and f"of {json_text(field['choices'])}",
        field.get("required") and "required",
        when and f"required when {when if isinstance(when, str) else ' or '.join(when)}",
        field.get("default") is not None and f"default {json_text(field['default'], file=_file_text)}",
    ]
    told = "; ".join(str(field[key]) for key in ("title", "description") if field.get(key))
    return f"{name} ({', '.join(map(str, filter(None, about)))}){': ' + told if told else ''}"


def how_to_answer(question: Question) -> str:
    """The command, with the fields that every answer needs."""
    needed = [
        name for name, field in question.form.items() if field.get("required") and "default" not in field
    ]
    choices = "|".join(map(_typed, question.choices or YES_OR_NO))
    parts = ["thaiyyal-node decisions answer", _typed(question.id), choices]
    return " ".join([*parts, *(option_for(question, name) for name in needed)])


def option_for(question: Question, name: str) -> str:
    """How a field of the form is given."""
    is_file = question.form[name].get("type") == "bytes"
    return f"--file {_typed(name)}=PATH" if is_file else f"--field {_typed(name)}=VALUE"


def _typed(word: str) -> str:
    return shlex.quote(visible(word))


class Given(NamedTuple):
    """What the options say of an answer."""

    pairs: Pairs | None
    files: Mapping[str, File]
    comment: str

    def fields(self, form: Mapping[str, Any]) -> dict[str, Any]:
        """What the form takes as a string stays the text that was typed."""
        fields = as_declared(self.pairs, {"inputs": {"comment": {"type": "string"}, **form}}) or {}
        comment = {"comment": self.comment} if self.comment else {}
        for option, given in (("--file", self.files), ("--comment", comment)):
            if (twice := next((name for name in given if name in fields), None)) is not None:
                raise click.UsageError(f"{twice!r} is given by --field and by {option}")
            fields = {**fields, **given}
        return fields


async def asked(client: Client, id: str) -> Question | None:
    """None: no step of this name has asked."""
    try:
        return await client.decisions.question(id)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    except ApiError as error:
        if error.status != 404:
            raise
        return None


async def answered(client: Client, id: str, choice: str, given: Given) -> tuple[Execution, str]:
    """Send an answer; with what has become of it, for people."""
    question = await asked(client, id)
    if not place_of(id)[2] and (question is None or question.status != "waiting"):
        return await _signalled(client, id, choice, given)
    question = question or await client.decisions.question(id)  # the node says what is wrong
    if choice not in (question.choices or YES_OR_NO):
        raise click.UsageError(f"{choice!r} is none of its choices; answer with: {how_to_answer(question)}")
    try:
        execution = await client.decisions.answer(question, choice, given.fields(question.form))
    except ApiError as error:
        names = dict.fromkeys(each["path"] for each in error.problems if each["path"] in question.form)
        if names:
            error.what_to_do = (
                f"Give {' '.join(option_for(question, name) for name in names)}; the step waits on."
            )
        raise
    waits = question.needed > 1 and question.signal in execution.raw["signal"]["waits"]
    if waits and (now := await asked(client, id)) is not None:  # other items may wait for the same signal
        waits = now.status == "waiting"
    return execution, _said(question.payload(choice), waits=waits)


async def _signalled(client: Client, id: str, choice: str, given: Given) -> tuple[Execution, str]:
    """The name is that of a signal: for a step that will wait, or for whichever waits for it."""
    execution_id, signal = signal_of(id)
    chosen = {"approved": choice == "approved"} if choice in YES_OR_NO else {"choice": choice}
    execution = await client.signal(execution_id, signal, {**given.fields({}), **chosen}, require_path=True)
    return execution, _said(chosen, waits=signal in execution.raw["signal"]["waits"])


def _said(answer: Mapping[str, Any], *, waits: bool) -> str:
    return f"{verdict_text(answer)}{', and waits for more decisions' if waits else ''}"
