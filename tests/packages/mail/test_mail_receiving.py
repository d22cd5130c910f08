"""Tests the `mail.received` trigger and the IMAP steps against Dovecot."""

import asyncio
import uuid
from contextlib import closing
from datetime import UTC, datetime
from functools import partial

import pytest
from imapclient import IMAPClient

from tests.packages.failures import connection_test_error, failing
from tests.packages.servers.mail import CORPUS, DOVECOT, PASSWORD, USER, dovecot
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal import TriggerContext
from thaiyyal.testing import Context, opened, reading, run_step
from thaiyyal_mail import Imap, arrivals, folders, mark, move, read, received
from thaiyyal_mail.parsing import parse

pytestmark = pytest.mark.skipif(not DOVECOT.exists(), reason="needs Dovecot")


@pytest.fixture(scope="module")
def server():
    with dovecot() as found:
        yield found


@pytest.fixture(scope="module")
def person(server):
    with IMAPClient("127.0.0.1", server.plain_port, ssl=False) as client:
        client.plain_login(USER, PASSWORD)
        yield client


@pytest.fixture
def folder(person):
    person.create_folder(name := f'Aufträge: "{uuid.uuid4().hex}"')
    return name


@pytest.fixture
def deliver(person, folder):
    def append(subject, body="text", sender="ada@example.test", at=None):
        person.append(folder, f"From: {sender}\r\nSubject: {subject}\r\n\r\n{body}".encode(), msg_time=at)

    return append


@pytest.fixture
async def imap(server):
    async with opened(Imap(**server.fields)) as connection:
        yield connection


@pytest.fixture
def mails(imap, folder):
    return partial(
        reading, received, connection=imap, folder=folder, every_s=0.1, ctx=TriggerContext(begin="earliest")
    )


def subjects(events):
    return [each.value["subject"] for each in events]


async def test_each_mail_comes_once_whenever_the_trigger_is_stopped(mails, deliver):
    deliver("old")
    async with mails(ctx=TriggerContext()) as first:
        with pytest.raises(TimeoutError):
            await first.take(timeout_s=0.3)
        await until(lambda: first.position is not None, every_s=0.02)
    for subject in "abc":
        deliver(subject)
    async with mails(position=first.position) as second:
        a, b = await second.take(2)
    async with mails(position=b.position) as third:
        (c,) = await third.take()
        deliver("d")
        (d,) = await third.take()
    assert (subjects([a, b, c, d]), a.behind) == ([*"abcd"], 2)


async def test_a_renumbered_folder_stops_the_trigger(mails, deliver, person, folder, imap):
    deliver("a", at=datetime(2020, 1, 1, tzinfo=UTC))
    async with mails() as first:
        (a,) = await first.take()
    person.delete_folder(folder)
    person.create_folder(folder)
    for subject in "bc":
        deliver(subject)
    async with mails(position=a.position) as second:
        with failing("position_lost", "UIDVALIDITY.*2020-01-01T00:00:00"):
            await second.take()
    with failing("not_found"):
        await run_step(move, mail=a.value["id"], to="Trash", connection=imap)


async def test_it_starts_at_a_time_and_picks_up_mail_that_is_moved_in_later(mails, deliver):
    for hour in (11, 9, 10):
        deliver(hour, at=datetime(2020, 1, 1, hour, tzinfo=UTC))
    async with mails(ctx=TriggerContext(begin="2020-01-01T12:00+02:00")) as first:
        (one,) = await first.take()
    deliver("moved", at=datetime(2010, 1, 1, tzinfo=UTC))
    async with mails(position=one.position) as second:
        assert subjects([one, *await second.take(2)]) == ["11", "10", "moved"]


async def test_only_matching_mails_are_delivered(mails, deliver):
    deliver("Bill 1", sender="eve@notexample.test")
    deliver("Bill 2", sender='"a@example.test" <eve@other.test>')
    deliver("Hello")
    deliver("=?utf-8?q?=42ILL_3?=")
    async with mails(sender="@Example.test", subject="bill") as found:
        assert subjects(await found.take()) == ["BILL 3"]


@pytest.mark.skipif(not CORPUS, reason="needs CPython's test suite")
async def test_the_corpus_is_delivered_in_order_across_several_polls(mails, person, folder, monkeypatch):
    monkeypatch.setattr(arrivals, "uids_max", 10)
    person.multiappend(folder, [path.read_bytes() for path in CORPUS])
    async with mails() as found:
        events = await found.take(len(CORPUS))
    assert [each.value["text"] for each in events] == [parse(path.read_bytes())["text"] for path in CORPUS]


async def test_huge_or_unreadable_mails_block_no_others(server, mails, deliver, imap, monkeypatch):
    before = set(server.maildir.rglob("*,S=*"))
    deliver("unreadable")
    (file,) = set(server.maildir.rglob("*,S=*")) - before
    file.chmod(0)
    deliver("huge", body := "x" * arrivals.event_bytes_max)
    deliver("sound")
    async with mails() as found:
        unreadable, huge, sound = (each.value for each in await found.take(3))
    assert unreadable["problems"][0].partition(" (")[0] == transcribed()  # The rest comes from the server.
    assert (huge["subject"], huge["text"], sound["text"], sound["problems"]) == ("huge", "", "text", [])
    assert "mail.read" in huge["problems"][0]
    assert (await run_step(read, mail=huge["id"], connection=imap))["text"] == body
    monkeypatch.setattr(folders, "file_bytes_max", len(body))
    with failing("result_too_large"):
        await run_step(read, mail=huge["id"], connection=imap)


async def test_an_unreadable_mail_does_not_pass_a_filter(server, mails, deliver):
    before = set(server.maildir.rglob("*,S=*"))
    deliver("unreadable", sender="eve@other.test")
    (file,) = set(server.maildir.rglob("*,S=*")) - before
    file.chmod(0)
    deliver("sound")
    async with mails(sender="@example.test") as found:
        assert [bool(each.problem) for each in await found.take(2)] == [True, False]


async def test_a_mail_stays_unseen_until_a_step_flags_it_and_can_be_moved(
    mails, deliver, person, folder, imap
):
    deliver("a")
    async with mails() as found:
        (event,) = await found.take()
    step = partial(run_step, mail=event.value["id"], connection=imap)
    await step(move, to=folder)
    assert await step(read) == event.value
    assert person.folder_status(folder)[b"UNSEEN"] == 1
    await step(mark, seen=True, flagged=False)
    await step(move, to="Erledigt ✓")
    assert person.folder_status("Erledigt ✓", ["MESSAGES", "UNSEEN"]) == {b"MESSAGES": 1, b"UNSEEN": 0}
    with failing("not_found"):
        await step(mark, seen=False)
    for wrong in ({"mail": "<1@example.test>"}, {"mail": "INBOX:1:1:*"}, {"to": "a\r\nb"}):
        with failing("invalid_data"):
            await step(move, **{"to": "a", **wrong})


async def test_connection_errors_name_their_field(server, mails):
    for name, value in (("password", "wrong"), ("ca", None), ("port", server.plain_port)):
        assert (await connection_test_error(Imap(**server.fields | {name: value}))).field == name
    async with opened(Imap(**server.fields | {"port": server.plain_port}, starttls=True)) as imap:
        assert await imap.test() == transcribed("127.0.0.1", "INBOX")
    async with mails(folder="Inbx") as found:
        with failing("not_found", "INBOX"):
            await found.take()
    for wrong in ({"position": "7"}, {"ctx": TriggerContext(begin="yesterday")}, {"every_s": 0}):
        async with mails(**wrong) as found:
            with failing("invalid_data"):
                await found.take()


async def test_retrying_a_flag_on_a_missing_mail_leaves_the_earlier_attempt_in_doubt(imap):
    with failing("connection_failed", check=transcribed()):
        await run_step(mark, mail="INBOX:1:1", seen=True, connection=imap, ctx=Context(attempt=2))


@pytest.mark.parametrize(
    ("refusal", "is_temporary"),
    [
        ("[ALERT] Too many simultaneous connections. (Failure)", True),
        ("[LIMIT] Maximum number of connections from user+IP exceeded", True),
        ("[INUSE] Mailbox is locked", True),
        ("[UNAVAILABLE] Temporary authentication failure.", True),
        ("[AUTHENTICATIONFAILED] Invalid credentials (Failure)", False),
        ("[ALERT] Application-specific password required (Failure)", False),
    ],
)
async def test_a_busy_mailbox_is_not_reported_as_a_wrong_password(refusal, is_temporary):
    async def serve(reader, writer):
        with closing(writer):
            writer.write(b"* OK here\r\n")
            while line := await reader.readline():
                tag, command = line.decode().split()[:2]
                reply = (
                    f"{tag} NO {refusal}"
                    if command == "LOGIN"
                    else f"* CAPABILITY IMAP4rev1\r\n{tag} OK done"
                )
                writer.write(f"{reply}\r\n".encode())

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as listening:
        port = listening.sockets[0].getsockname()[1]
        error = await connection_test_error(
            Imap(host="127.0.0.1", port=port, user="a", password="b", tls="off")
        )
    assert (error.retryable, error.field == "password") == (is_temporary, not is_temporary)
