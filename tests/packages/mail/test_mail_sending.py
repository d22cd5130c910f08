"""Tests `mail.send` against Mailpit, whose own parser verifies the delivered mail."""

import asyncio
import email
import re
from contextlib import closing
from functools import partial

import pytest

from tests.packages.failures import connection_test_error, failing, is_in_doubt
from tests.packages.servers.mail import MAILPIT, mailpit
from tests.transcripts import transcribed
from thaiyyal import File
from thaiyyal.testing import Context, opened, run_step
from thaiyyal_mail import Smtp, send

pytestmark = pytest.mark.skipif(MAILPIT is None, reason="needs Mailpit")


@pytest.fixture(scope="module")
def server():
    with mailpit() as found:
        yield found


@pytest.fixture
async def sending(server):
    async with opened(Smtp(**server.fields)) as smtp:
        yield partial(run_step, send, to="ada@example.test", subject="Hello", connection=smtp)


def path_of(sent):
    return f"message/{sent['answer'].split()[-1]}"


async def test_a_mail_arrives_as_it_was_written(server, sending):
    subject, text, name = (
        "Grüße, வணக்கம் 🧵 " * 8 + "!",
        "one\n.\nFrom ü\n" + "x" * 3000,
        "Müller, Jörg " * 6 + "jr",
    )
    sent = await sending(
        to=[f"{name} <j@bücher.test>", '"Lovelace, Ada" <ada@example.test>'],
        bcc="unseen@example.test",
        subject=subject,
        text=text,
        html="<p>ü</p>",
        attachments=[File(bytes(range(256)), None, 'Maß "1".pdf'), {"name": "a.csv", "text": "a,b"}],
        in_reply_to="<1@example.test>",
    )
    got, headers = server.get(path_of(sent)), server.get(f"{path_of(sent)}/headers")
    assert (got["Subject"], got["Text"].replace("\r\n", "\n"), got["HTML"]) == (subject, text, "<p>ü</p>")
    assert [tuple(each.values()) for each in got["To"]] == [
        (name, "j@xn--bcher-kva.test"),
        ("Lovelace, Ada", "ada@example.test"),
    ]
    assert [(each["FileName"], each["ContentType"]) for each in got["Attachments"]] == [
        ('Maß "1".pdf', "application/pdf"),
        ("a.csv", "text/csv"),
    ]
    assert server.get(f"{path_of(sent)}/part/{got['Attachments'][0]['PartID']}") == bytes(range(256))
    assert (headers["References"], headers["Message-Id"]) == (["<1@example.test>"], [sent["message_id"]])
    added, _, raw = server.get(f"{path_of(sent)}/raw").partition(b"Content-Type")
    assert (b"unseen" in added, b"unseen" in raw, raw.isascii()) == (True, False, True)


async def test_attachments_that_the_html_references_are_embedded(server, sending):
    names = ["logo.png", "Maß (1).png", "tile.png", "unused.png"]
    html = """<img src="cid:logo.png"><img src='CID:Ma%C3%9F (1).png'><p style="background: url(cid:tile.png)">"""
    rest = '<img src="cid:missing.png"> cid:unused.png'
    sent = await sending(
        text="Hello", html=html + rest, attachments=[File(name.encode(), None, name) for name in names]
    )
    got = server.get(path_of(sent))
    assert [each["FileName"] for each in got["Inline"]] == names[:3]
    assert [each["FileName"] for each in got["Attachments"]] == names[3:]
    assert (got["Text"], got["HTML"].endswith(rest)) == ("Hello", True)
    mail = email.message_from_bytes(server.get(f"{path_of(sent)}/raw"))
    assert [part.get_content_subtype() for part in mail.walk()] == (
        ["mixed", "alternative", "plain", "related", "html", "png", "png", "png", "png"]
    )
    by_id = {part["Content-ID"]: part.get_payload(decode=True) for part in mail.walk()}
    urls = re.findall(r"""cid:([^"')]+)""", got["HTML"])[:3]
    assert [by_id[f"<{url}>"].decode() for url in urls] == names[:3]


async def test_no_value_adds_a_header_or_a_recipient(server, sending):
    before, more = server.get("messages")["total"], "\r\nBcc: eve@example.test"
    for wrong in (
        *(
            {name: f"a@example.test{more}"}
            for name in ("to", "cc", "bcc", "sender", "reply_to", "subject", "in_reply_to")
        ),
        *(
            {"to": to}
            for to in (
                "a@example.test, eve@example.test",
                "a@example.test, E <e@example.test>",
                "ada",
                "a@maß.test",
                [],
            )
        ),
        *({"headers": each} for each in ({"X-A": more}, {"X-A: b\nX-C": "d"}, {"bcc": "eve@example.test"})),
        {"subject": "a\u2028Bcc: eve@example.test"},
        {"attachments": [File(b"a", None, more)]},
        {"attachments": ["report.pdf"]},
    ):
        with failing("invalid_data"):
            await sending(**wrong)
    assert server.get("messages")["total"] == before
    coded = "=?utf-8?q?a=0D=0AX-Added:_1?="
    sent = await sending(
        subject=coded, to=f"{coded} <a@example.test>", attachments=[File(b"a", "a/b\nX-Added: 1", coded)]
    )
    assert b"\nX-Added" not in server.get(f"{path_of(sent)}/raw")


async def test_one_refused_recipient_stops_the_mail_unless_the_step_says_otherwise(server, sending):
    before, to = server.get("messages")["total"], ["ada@example.test", "bob@example.invalid"]
    with failing("refused", "bob@example.invalid .550"):
        await sending(to=to)
    with failing("refused", "552"):
        await sending(attachments=[b"x" * 2_000_000])
    assert server.get("messages")["total"] == before
    sent = await sending(to=to, partial=True)
    assert (sent["accepted"], list(sent["refused"])) == (to[:1], to[1:])


async def test_attempts_of_a_step_have_one_message_id(sending):
    sent = await asyncio.gather(*(sending(ctx=Context(idempotency_key=key)) for key in "aabbc"))
    assert len({each["message_id"] for each in sent}) == 3


async def test_connection_errors_name_their_field(server):
    for name, value in (("password", "wrong"), ("ca", None), ("tls", "off"), ("sender", "shop")):
        assert (await connection_test_error(Smtp(**server.fields | {name: value}))).field == name
    assert (await connection_test_error(Smtp(**server.fields, starttls=False))).field == "port"


async def test_implicit_tls_works():
    with mailpit("--smtp-require-tls") as server:
        async with opened(Smtp(**server.fields, starttls=False)) as smtp:
            assert await smtp.test() == transcribed("127.0.0.1")


@pytest.mark.parametrize(
    ("last_words", "code"), [(b"", "outcome_unknown"), (b"451 later\r\n", "unavailable")]
)
async def test_only_a_mail_without_a_server_reply_is_in_doubt(last_words, code):
    async def serve(reader, writer):
        with closing(writer):
            writer.write(b"220 here\r\n")
            while (line := await reader.readline()) and line != b"DATA\r\n":
                writer.write(b"250 ok\r\n")
            if line:
                writer.write(b"354 go on\r\n")
                await reader.readuntil(b"\r\n.\r\n")
                writer.write(last_words)

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        fields = {"host": "127.0.0.1", "port": server.sockets[0].getsockname()[1], "sender": "a@example.test"}
        assert (await connection_test_error(Smtp(**fields))).field == "tls"
        async with opened(Smtp(**fields, tls="off")) as smtp:
            with failing(code) as caught:
                await run_step(send, to="b@example.test", subject="a", connection=smtp)
    assert is_in_doubt("mail.send", caught.value) == (code == "outcome_unknown")


async def test_a_deferred_recipient_fails_the_step_before_anything_is_sent():
    commands = []

    async def serve(reader, writer):
        with closing(writer):
            writer.write(b"220 here\r\n")
            while line := await reader.readline():
                commands.append(line)
                writer.write(b"450 greylisted\r\n" if b"grey@" in line else b"250 ok\r\n")

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        fields = {"host": "127.0.0.1", "port": server.sockets[0].getsockname()[1], "sender": "a@example.test"}
        async with opened(Smtp(**fields, tls="off")) as smtp:
            to = ["b@example.test", "grey@example.test"]
            with failing("unavailable", "grey@example.test") as caught:
                await run_step(send, to=to, subject="a", partial=True, connection=smtp)
    assert caught.value.retryable
    assert b"DATA\r\n" not in commands


async def test_an_attached_text_has_its_charset_and_the_name_that_it_was_read_by(server, sending):
    of_s3 = {"key": "out/a.csv", "file": None, "text": "ä", "size": 2, "next": None}
    sent = await sending(attachments=[of_s3, File(b"\xe4", "text/csv; charset=windows-1252", "b.csv")])
    raw = server.get(f"{path_of(sent)}/raw")
    for expected in (b'filename="a.csv"', b"text/csv; charset=utf-8", b"text/csv; charset=windows-1252"):
        assert expected in raw


async def test_a_parameter_stays_text_in_html(server, sending):
    given = {"name": '<a href="x">%(n)s', "n": 0, "note": None}
    sent = await sending(html="<p>%(name)s %(n)s%(note)s 5%</p>", parameters=given)
    assert server.get(path_of(sent))["HTML"] == "<p>&lt;a href=&quot;x&quot;&gt;%(n)s 0 5%</p>"
    for html, named in (("%(b)s", "b"), (None, "html"), ("%(a)s" * 10_000, "24 MiB")):
        with failing("invalid_data", check=transcribed(named)):
            await sending(html=html, parameters={"a": "x" * 1_000_000})
