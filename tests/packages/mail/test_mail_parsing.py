"""Tests for parsing real-world email. The corpus is the test data of CPython's `email` package."""

import email
import email.policy
import random
from base64 import b64encode

import pytest

from tests.packages.servers.mail import CORPUS
from tests.transcripts import transcribed
from thaiyyal.contract.serialization import pack, unpack
from thaiyyal_mail.composing import filled
from thaiyyal_mail.parsing import parse

needs_corpus = pytest.mark.skipif(not CORPUS, reason="needs CPython's test suite")
# Problems have no codes. A test below also asserts that this phrase occurs, so rewording it makes that test fail.
BODY_NOT_READ = "not read"


@needs_corpus
def test_the_corpus_is_read_as_pythons_newer_parser_reads_it():
    for path in CORPUS:
        ours, theirs = (
            parse(path.read_bytes()),
            email.message_from_bytes(path.read_bytes(), policy=email.policy.default),
        )
        assert ours["subject"].split() == theirs.get("subject", "").split(), path
        assert not any(BODY_NOT_READ in each for each in ours["problems"]), path
        if any(part.defects for part in theirs.walk()):
            continue
        assert not ours["problems"], path
        if (body := theirs.get_body(("plain",))) and not body.get_filename():
            assert body.get_content().replace("\r\n", "\n").strip() in ours["text"], path
        for part in theirs.walk():
            if part.get_content_maintype() in ("image", "application"):
                assert part.get_content() in ours["attachments"], path


@needs_corpus
def test_a_damaged_mail_is_still_a_value():
    chance, mails = random.Random(1), [path.read_bytes() for path in CORPUS]
    pieces = [
        b"\xff",
        b"\0",
        b"\n",
        b"\r",
        b"(" * 1500,
        b'"',
        b"*0*=",
        b"=?utf-7?q?+2AA-?=",
        b"=?hex?b?a?=",
        b"9" * 30,
    ]
    for _ in range(1000):
        raw = bytearray(chance.choice(mails))
        for _ in range(8):
            at = chance.randrange(min(len(raw), 1000))
            raw[at : at + chance.randrange(4)] = chance.choice(pieces)
        mail = parse(bytes(raw))
        assert unpack(pack(mail)) == mail


@pytest.mark.parametrize(
    ("named", "real", "text"),
    [
        ("iso-8859-1", "cp1252", "5 € für"),
        ("gb2312", "gbk", "朱镕基"),
        ("ks_c_5601-1987", "cp949", "똠방"),
        ("Shift_JIS", "cp932", "①請求"),
        ("iso-2022-jp", "iso-2022-jp", "請求"),
        ("koi8-r", "koi8-r", "счёт"),
        ("us-ascii", "utf-8", "தையல்"),
        ("unknown-8bit", "utf-8", "Grüße"),
    ],
)
def test_a_charset_means_what_mail_programs_mean_by_it(named, real, text):
    raw = text.encode(real)
    words = "\n ".join(f"=?{named}?B?{b64encode(half).decode()}?=" for half in (raw[:1], raw[1:]))
    mail = parse(f"Subject: Re: {words}\nContent-Type: text/plain; charset={named}\n\n".encode() + raw)
    assert (mail["subject"], mail["text"]) == (f"Re: {text}", text)


@pytest.mark.parametrize(
    "given", ["*=utf-8''M%C3%A4rz.pdf", '="=?utf-8?q?M=C3=A4rz.pdf?="', '="März.pdf"', '="../../März.pdf"']
)
def test_the_name_of_an_attachment_is_decoded_and_has_no_folders(given):
    (file,) = parse(f"Content-Disposition: attachment; filename{given}\n\na".encode())["attachments"]
    assert file.name == "März.pdf"


def test_an_attached_mail_stays_as_it_is_however_long_its_headers():
    inner = "Subject: Grüße\r\nContent-Type: text/plain; charset=utf-8\r\n\r\nGrüße\r\n".encode()
    inner = b"X-Long: " + b"a " * 1_000_000 + b"\r\n" + inner
    assert parse(b"Content-Type: message/rfc822\r\n\r\n" + inner)["attachments"] == [inner]


def test_a_display_name_cannot_spoof_the_address():
    mail = parse(b"From: =?utf-8?q?=3Cboss=40a.test=3E=2C?= <eve@b.test>\n\n")
    assert mail["sender"] == mail["reply_to"] == {"name": "<boss@a.test>,", "address": "eve@b.test"}


def test_a_mail_with_only_html_has_a_text():
    mail = parse(
        b"Content-Type: text/html\n\n<style>p {}</style><p>a &amp;\n <b>b</b></p><!-- c --><p>d<br>e"
    )
    assert mail["text"] == "a & b\nd\ne"


def test_a_mail_over_the_limits_keeps_its_headers_and_reports_a_problem():
    for body in (
        b"Content-Type: message/rfc822\n\n" * 2000,
        b"Content-Type: multipart/mixed; boundary=b\n\n" + b"--b\n\na\n" * 501,
        b'Content-Type: text/plain; a="' + b";" * 100_000,
        b"\n" * 1_000_001,
        b"a: b\n" * 2000,
        b"To: all:" + b"a," * 20_000,
    ):
        mail = parse(b"Subject: a\n" + body)
        assert mail["subject"] == "a"
        assert mail["problems"][0] == transcribed()
        assert body.startswith(b"To:") or BODY_NOT_READ in mail["problems"][0]


@pytest.mark.parametrize("name", ["ada@a.test", "boss@b.test", "Shop [DE]", "Ada :)", "Müller, Jörg"])
def test_a_name_that_lacks_its_quotes_does_not_hide_the_sender(name):
    mail = parse(f"From: {name} <ada@a.test>\n\n".encode())
    assert (mail["sender"], mail["problems"]) == ({"name": name, "address": "ada@a.test"}, [])


@pytest.mark.parametrize(
    "given", ["a@a.test; b@b.test;", "a@a.test, B <b@b.test>", "all: a@a.test, b@b.test;"]
)
def test_each_recipient_of_a_list_is_found(given):
    assert [each["address"] for each in parse(f"To: {given}\n\n".encode())["to"]] == ["a@a.test", "b@b.test"]


def test_an_attached_mail_in_base64_is_decoded():
    inner = b"Subject: a\r\n\r\nb\r\n"
    mail = parse(b"Content-Type: message/rfc822\nContent-Transfer-Encoding: base64\n\n" + b64encode(inner))
    assert (mail["attachments"], mail["problems"]) == ([inner], [])


@pytest.mark.parametrize("content", [b"a", b"ab"])
@pytest.mark.parametrize("footer", [b"-- \nlist", b"Bye", b"x", b"To leave, see ?id=1"])
def test_a_footer_after_base64_is_not_part_of_the_attachment(content, footer):
    head = b"Content-Type: application/pdf\nContent-Transfer-Encoding: base64\n\n"
    assert parse(head + b64encode(content) + b"\n\n" + footer)["attachments"] == [content]


def test_a_parameter_cannot_add_an_attribute():
    html = filled('<a id="b" title=%(a)s href="%(a)s">%(a)s</a>', {"a": "x y"})
    assert html == '<a id="b" title=x&#32;y href="x y">x y</a>'


def test_an_undeclared_charset_is_reported_and_not_guessed():
    mail = parse(b"Subject: a\n\n" + "счет".encode("cp1251"))
    assert (set(mail["text"]), len(mail["problems"])) == ({"\ufffd"}, 1)
