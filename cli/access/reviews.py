"""The `access review` command, which lists everyone's access and asks whether to keep or revoke it."""

from __future__ import annotations

import json
import re
import sys
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import IO, Any, Final

import click

from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import DurationParam, json_option, node_option
from cli.ui.output import note, print_json, print_table
from cli.ui.text import age_text, one_line
from node.language.loading.source import SourceInvalid, decode_text

Entry = Mapping[str, Any]
_KEEP, _REVOKE, _UNDECIDED = "keep", "revoke", "?"
_FILE_BYTES_MAX: Final = 16 * 1024 * 1024
_LINE_CHARS_MAX: Final = 2_000
"""The number of characters of a form line that are searched for an id."""
_HEAD: Final = re.compile(r"#\s*Tenant (\S+)\.\s")
_ANSWER: Final = re.compile(r"(?:(keep)|revoke)\s+(?!#)(\S.*)", re.IGNORECASE)
"""A decision in a form."""
_QUOTED: Final = re.compile(r'("(?:[^"\\]|\\["\\])*")(?:\s+#.*)?')
_ID_END: Final = re.compile(r"(?<=\S)\s+#|$")
_REVOCATION_MESSAGES: Final = {
    "token": "is revoked",
    "grant": "is revoked",
    "signer": "no longer has any signing keys",
    "person": "is denied all access {where} by a new rule. Copy the rule to your rules file (`thaiyyal-node access "
    "rules show{option}`), and disable the login at your SSO provider",
}


@click.command("review")
@click.option(
    "--list",
    "only_lists",
    is_flag=True,
    help="List entries without prompting. This is the default without a terminal.",
)
@click.option(
    "--due",
    metavar="AGE",
    type=DurationParam(days_max=3650),
    help="Only entries that were not reviewed within this time, such as 80d.",
)
@click.option("--keep", metavar="ID", multiple=True, help="Keep this entry's access. May be repeated.")
@click.option("--revoke", metavar="ID", multiple=True, help="Revoke this entry's access. May be repeated.")
@click.option("--form", is_flag=True, help="Print a form to fill in and submit with --answers.")
@click.option(
    "--answers",
    metavar="FILE",
    type=click.File("rb"),
    help="Submit a file of `keep ID` and `revoke ID` lines.",
)
@change_request_options
@node_option
@json_option
def review(
    only_lists: bool,
    due: float | None,
    keep: tuple[str, ...],
    revoke: tuple[str, ...],
    form: bool,
    answers: IO[bytes] | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Review who has access, and keep or revoke each entry.

    The review covers the tenant's tokens, temporary grants, users and signers, and shows when each was last used.
    Revocation takes effect immediately. Each decision is recorded in the audit log and appears as evidence in
    `thaiyyal-node audit compliance report`.

    \b
    Examples:
      thaiyyal-node access review --due 80d
      thaiyyal-node access review --keep jwt:ann --revoke token:4f1c09a2b7de
    """
    is_answered = bool(keep or revoke or answers)
    if is_answered + form + only_lists > 1:
        raise click.UsageError("choose one: --list, --form, or decisions (--keep, --revoke, --answers)")
    found = call_node(addresses, lambda client: client.compliance.review())
    chosen = _read_form(answers, found["tenant"], found["entries"]) if answers is not None else []
    chosen += [(_KEEP, id) for id in keep] + [(_REVOKE, id) for id in revoke]
    entries = [entry for entry in found["entries"] if due is None or _is_due(entry, due)]
    if is_answered:
        _send(addresses, _resolve_decisions(chosen, found["entries"]), found["entries"], as_json=as_json)
        return
    if as_json:
        print_json({**found, "entries": entries})
        return
    if not entries:
        note(f"tenant {found['tenant']} has nothing to review")
    elif form:
        click.echo(f"# Tenant {found['tenant']}. Replace each {_UNDECIDED} with {_KEEP} or {_REVOKE}.")
        for entry in entries:
            click.echo(
                f"{_UNDECIDED} {_quote_id(entry['id'])}  # {one_line(_describe_entry(entry))}; "
                f"last used: {_last_used_text(entry)}"
            )
    elif only_lists or not _has_terminal():
        _print(entries)
    else:
        _send(addresses, _prompt_for_decisions(entries), entries, as_json=False)
    if not found["has_all_people"]:
        note("the audit log is too long to search for all users; your SSO provider has the complete list")
    if others := found["other_tenants"]:
        named = ", ".join(others[:10]) + (" …" if len(others) > 10 else "")
        note(f"review these other tenants separately, by setting THAIYYAL_TENANT: {named}")


def _has_terminal() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty()


def _is_due(entry: Entry, age_s: float) -> bool:
    last = entry["review"]
    if last is None or not last["is_kept"]:
        return True
    return datetime.fromisoformat(last["at"]) < datetime.now(UTC) - timedelta(seconds=age_s)


def _role(entry: Entry) -> str:
    if entry["kind"] == "signer":
        return "signs workflows"
    where = " everywhere" if entry["tenant"] == "*" else ""
    only = f" for {', '.join(entry['workflows'])}" if entry["workflows"] else ""
    return f"{entry['role'] or 'unknown role'}{where}{only}"


def _last_used_text(entry: Entry) -> str:
    return (
        age_text(entry["used_at"])
        if entry["used_at"]
        else "unknown"
        if entry["kind"] == "signer"
        else "never"
    )


def _last_review_text(entry: Entry) -> str:
    last = entry["review"]
    if last is None:
        return "never"
    return f"{'confirmed' if last['is_kept'] else 'revoked'} {last['at'][:10]} by {last['by']}"


def _describe_entry(entry: Entry) -> str:
    until = f" until {entry['until'][:10]}" if entry["until"] else ""
    by = f", granted by {entry['given_by']}" if entry["given_by"] else ""
    groups = f", in {', '.join(entry['groups'])}" if entry["groups"] else ""
    return f"{entry['who']}: {_role(entry)}{until}{by}{groups}"


def _print(entries: Iterable[Entry]) -> None:
    print_table(
        ("ID", "WHO", "ROLE", "UNTIL", "LAST USED", "REVIEWED"),
        [
            (
                each["id"],
                each["who"],
                _role(each),
                (each["until"] or "")[:10],
                _last_used_text(each),
                _last_review_text(each),
            )
            for each in entries
        ],
        drops=("UNTIL",),
    )


def _prompt_for_decisions(entries: Sequence[Entry]) -> dict[str, str]:
    """Prompt for a decision on each entry, and return the decisions by id without sending them."""
    answers = {}
    for place, entry in enumerate(entries, 1):
        click.echo(one_line(f"{place}/{len(entries)}  {entry['id']}  {_describe_entry(entry)}"))
        click.echo(f"  permissions: {', '.join(entry['may']) or ('none' if entry['role'] else 'unknown')}")
        click.echo(one_line(f"  last used: {_last_used_text(entry)}; reviewed: {_last_review_text(entry)}"))
        if entry["is_own"]:
            click.echo("  this is your own login, so another admin must review it")
            continue
        keys = click.Choice(["k", "r", "t", "s", "q"], case_sensitive=False)  # `t` is the old key for `r`.
        key = click.prompt("  [k]eep, [r]evoke, [s]kip, [q]uit and submit", type=keys, show_choices=False)
        if key == "q":
            break
        if key != "s":
            answers[entry["id"]] = _KEEP if key == "k" else _REVOKE
    revoked = [id for id, answer in answers.items() if answer == _REVOKE]
    if revoked and not click.confirm(one_line(f"Revoke {', '.join(revoked)}?")):
        return {id: answer for id, answer in answers.items() if answer == _KEEP}
    return answers


def _quote_id(id: str) -> str:
    """Quote an id for the form if necessary, because a login name can contain any character."""
    return json.dumps(id, ensure_ascii=False) if "#" in id or id != id.strip() else id


def _read_form(file: IO[bytes], tenant: str, entries: Iterable[Entry]) -> list[tuple[str, str]]:
    """Parse a completed form into (decision, id) pairs. Raises `exits.Stop` if it is invalid."""
    known: dict[str, list[str]] = {}  # An editor may change the Unicode normalization.
    for entry in entries:
        known.setdefault(unicodedata.normalize("NFC", entry["id"]), []).append(entry["id"])
    found = []
    for number, whole in enumerate(_decode_form(file).splitlines(), 1):
        line, place = whole.strip()[:_LINE_CHARS_MAX], f"{file.name}, line {number}"
        if (head := _HEAD.match(line)) and head[1] != tenant:
            text = f"{file.name} is a form for tenant {head[1]}, not {tenant}; set THAIYYAL_TENANT={head[1]}"
            raise exits.Stop(text, exits.USAGE)
        if not line or line[0] == "#" or (line[0] == _UNDECIDED and not _ANSWER.match(line[1:].lstrip())):
            continue
        if (answer := _ANSWER.fullmatch(line)) is None:
            raise exits.Stop(f"{place}: the line must start with `{_KEEP} ID` or `{_REVOKE} ID`", exits.USAGE)
        ids = _candidate_ids(answer[2], known)
        if len(ids) > 1:
            text = f"{place} may mean {ids[0]!r} or {ids[1]!r}: put the id in double quotes"
            raise exits.Stop(text, exits.USAGE)
        found.append((_KEEP if answer[1] else _REVOKE, ids[0]))
    return found


def _decode_form(file: IO[bytes]) -> str:
    """Read a form as text."""
    content = file.read(_FILE_BYTES_MAX + 1)
    if len(content) > _FILE_BYTES_MAX:
        raise exits.Stop(f"{file.name} is larger than {_FILE_BYTES_MAX} bytes", exits.USAGE)
    try:
        return decode_text(content)
    except SourceInvalid as error:
        raise exits.Stop(f"{file.name}: {error.message}", exits.USAGE) from None


def _candidate_ids(text: str, known: Mapping[str, list[str]]) -> list[str]:
    """Return the ids that `text` may refer to, ignoring a trailing comment. The list is never empty."""
    if (quoted := _QUOTED.fullmatch(text)) is not None:
        return [json.loads(quoted[1], strict=False)]
    prefixes = [text[: end.start()] for end in _ID_END.finditer(text)]
    return [id for each in prefixes for id in known.get(unicodedata.normalize("NFC", each), ())] or prefixes[
        :1
    ]


def _resolve_decisions(chosen: Iterable[tuple[str, str]], entries: Iterable[Entry]) -> dict[str, str]:
    """Return the decisions by entry id. A token may be given by the id that `access tokens list` shows.

    Raises `exits.Stop` for invalid decisions, before anything is sent.
    """
    known = {entry["id"] for entry in entries}
    answers: dict[str, str] = {}
    for answer, given in chosen:
        id = f"token:{given}" if f"token:{given}" in known else given
        if id not in known and answer == _KEEP:
            text = f"{given!r} is not in the review, so nothing was submitted; see `thaiyyal-node access review --list`"
            raise exits.Stop(text, exits.USAGE)
        if answers.setdefault(id, answer) != answer:
            raise exits.Stop(f"{given!r} has two decisions, keep and revoke; choose one", exits.USAGE)
    return answers


def _send(
    addresses: list[str], answers: Mapping[str, str], entries: Sequence[Entry], *, as_json: bool
) -> None:
    keep = [id for id, answer in answers.items() if answer == _KEEP]
    revoked = [id for id, answer in answers.items() if answer == _REVOKE]
    call_node(addresses, lambda client: client.compliance.submit_review(confirm=keep, revoke=revoked))
    unanswered = [entry["id"] for entry in entries if entry["id"] not in answers]
    if as_json:
        print_json({"kept": keep, "taken_away": revoked, "not_answered": unanswered})
        return
    for entry in entries:
        if answers.get(entry["id"]) == _REVOKE:
            tenant = entry["tenant"]
            where, option = ("in all tenants", " --everywhere") if tenant == "*" else (f"in {tenant}", "")
            click.echo(
                f"{one_line(entry['id'])} {_REVOCATION_MESSAGES[entry['kind']].format(where=where, option=option)}"
            )
    click.echo(f"confirmed: {len(keep)}, revoked: {len(revoked)}, undecided: {len(unanswered)}")
