"""Steps that act on one mail, identified by the `id` from the trigger."""

from __future__ import annotations

import imaplib
import re
from collections.abc import Callable
from contextlib import suppress
from typing import TypedDict

from thaiyyal import StepContext, StepFailed, step_type
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.effects import before_write, no_effect
from thaiyyal_kit.files import file_bytes_max
from thaiyyal_kit.keys import repeating
from thaiyyal_kit.sockets import excerpt, writing
from thaiyyal_mail.imap import Imap, Mail, Place, Session, checked_folder


class Marked(TypedDict):
    id: str


class Moved(TypedDict):
    folder: str


@step_type("mail.read", effect="read")
async def read(*, mail: str, connection: Imap) -> Mail:
    """Reads an email, even one that was too large for the trigger. It is not marked as read.

    Args:
        mail: The `id` of the email.
    """

    def work(session: Session, place: Place) -> Mail:
        if (head := session.head(place)) is None:
            raise _gone(place)
        if (whole := session.whole(place, head, file_bytes_max)) is None:
            text = f"the mail {place} has more than {file_bytes_max >> 20} MiB: open it in a mail program"
            raise StepFailed(text, code="result_too_large", retryable=False)
        return whole

    return await _on(connection, mail, work, readonly=True)


@step_type("mail.mark", repeatable=True)
async def mark(
    *,
    mail: str,
    seen: bool | None = None,
    flagged: bool | None = None,
    answered: bool | None = None,
    connection: Imap,
    ctx: StepContext,
) -> Marked:
    """Sets or clears the flags of an email. Flags that you omit are unchanged.

    Args:
        mail: The `id` of the email.
        seen: Whether it is shown as read.
        flagged: Whether it has a flag or star.
        answered: Whether it is shown as answered.
    """
    marks = {rb"\Seen": seen, rb"\Flagged": flagged, rb"\Answered": answered}
    if set(marks.values()) == {None}:
        raise invalid("no flag is given: set seen, flagged or answered")

    def work(session: Session, place: Place) -> None:
        for flag, is_set in marks.items():
            if is_set is not None:
                (session.client.add_flags if is_set else session.client.remove_flags)(
                    [place.uid], [flag], silent=True
                )

    with repeating("the marking", ctx):
        await _on(connection, mail, work, readonly=False)
    return {"id": mail}


@step_type("mail.move")
async def move(*, mail: str, to: str, connection: Imap) -> Moved:
    """Moves an email to another folder. Its `id` is no longer valid afterwards.

    Args:
        mail: The `id` of the email.
        to: The destination folder, which is created if necessary.
    """
    checked_folder(to)

    def work(session: Session, place: Place) -> None:
        client = session.client
        if to == place.folder or to.upper() == place.folder.upper() == "INBOX":
            return  # The mail would arrive again, and trigger the same workflow forever.
        if not client.has_capability("MOVE"):
            text = f"{connection.host} cannot move mail (IMAP MOVE): mark it instead"
            raise StepFailed(text, code="refused", retryable=False)
        if not client.folder_exists(to):
            # Another step may have created the folder. For any other cause, the move reports the error.
            with suppress(imaplib.IMAP4.error):
                client.create_folder(to)
                client.subscribe_folder(to)
        client.move([place.uid], to)

    with writing("the move"):
        try:
            await _on(connection, mail, work, readonly=False)
        except StepFailed as error:
            if error.code == "refused":
                no_effect(error)
            raise
    return {"folder": to}


async def _on[T](connection: Imap, mail: str, work: Callable[[Session, Place], T], *, readonly: bool) -> T:
    named = re.fullmatch(r"(.+):([0-9]{1,20}):([1-9][0-9]{0,9})", mail)
    if named is None:
        raise invalid(
            f"{excerpt(mail)!r} is not an email ID: use the id from mail.received, not the message_id"
        )
    place = Place(named[1], int(named[2]), int(named[3]))
    async with connection.turns, connection.session() as session:
        with before_write():
            folder = await session.run(session.select, place.folder, readonly)
            if folder[b"UIDVALIDITY"] != place.validity or not await session.run(
                session.client.search, ["UID", place.uid]
            ):
                raise _gone(place)
        return await session.run(work, session, place)


def _gone(place: Place) -> StepFailed:
    text = f"the mail {place} no longer exists: it was moved or deleted, or its folder was recreated"
    return StepFailed(text, code="not_found", retryable=False)
