"""Tests Slack messages against Slack's own SDK, and the HTTP client that five packages share."""

import socket
import ssl

import pytest
from slack_sdk.models.blocks import Block, RichTextElementParts

from tests.packages.failures import connection_test_error, failing, is_in_doubt
from tests.packages.servers.certificates import certificates
from tests.packages.servers.scripted import scripted
from tests.transcripts import transcribed
from thaiyyal.testing import opened, run_step
from thaiyyal_kit.tls import SAID
from thaiyyal_slack import Slack, chars_max, post, post_blocks

TOKEN = "TheTokenOfTheWebhook1234"
PARTS = {kind.type: kind for kind in vars(RichTextElementParts).values() if hasattr(kind, "type")}


@pytest.fixture
async def hook():
    async with scripted() as server:
        yield server


@pytest.fixture
async def slack(hook):
    async with opened(Slack(url=f"{hook.url}/services/T1/B1/{TOKEN}")) as connection:
        yield connection


def parts_of(message):
    (block,) = message["blocks"]
    assert Block.parse(block).to_dict() == block
    parts = block["elements"][0]["elements"]
    for part in parts:
        assert PARTS[part["type"]](**{name: part[name] for name in part.keys() - {"type"}}).to_dict() == part
    return parts


async def test_a_message_has_its_title_facts_links_and_mentions(hook, slack):
    fields = {
        "title": "Order",
        "facts": {"Sum": 12.5, "Note": ""},
        "links": {"Open": "https://example.test/1"},
    }
    await run_step(post, text="வணக்கம்", mention=["U0123ABCD", "S0123ABCD", "here"], connection=slack, **fields)
    shown = "".join(part.get("text", f"[{part['type']}]") for part in parts_of(hook.last))
    assert shown == "Order\nவணக்கம்\nSum: 12.5\nNote: –\nOpen\n[user] [usergroup] [broadcast] "


async def test_user_text_cannot_mention_anyone(hook, slack):
    text = "<!channel> *a* & <@U0123ABCD>"
    await run_step(post, text=text, connection=slack)
    assert parts_of(hook.last) == [{"type": "text", "text": text}]
    assert hook.last["text"] == "&lt;!channel&gt; *a* &amp; &lt;@U0123ABCD&gt;"


async def test_what_slack_would_cut_or_refuse_is_not_sent(hook, slack):
    for wrong in (
        {"text": "x" * (chars_max + 1)},
        {"text": " "},
        {"mention": ["ada"]},
        {"links": {"a": "file:x"}},
    ):
        with failing("invalid_data"):
            await run_step(post, connection=slack, **{"text": "a", **wrong})
    with failing("invalid_data"):
        await run_step(post_blocks, text="a", blocks=[{"type": "divider"}] * 51, connection=slack)
    await run_step(post, text="x" * chars_max, connection=slack)
    assert len(hook.requests) == 1


@pytest.mark.parametrize(
    ("status", "code"),
    [
        (200, "connection_failed"),
        (307, "connection_failed"),
        (400, "refused"),
        (404, "connection_failed"),
        (429, "rate_limited"),
        (499, "refused"),
        (500, "outcome_unknown"),
        (None, "outcome_unknown"),
    ],
)
async def test_a_failure_hides_the_webhook_token_and_is_not_resent(hook, slack, status, code):
    hook.status, hook.body, hook.headers = status, f"Cannot POST /{TOKEN}", {"location": f"{hook.url}/other"}
    with failing(code) as caught:
        await run_step(post, text="a", connection=slack)
    assert TOKEN not in caught.value.message
    assert is_in_doubt("slack.post", caught.value) == (status not in (400, 404, 429))
    assert len(hook.requests) == 1


async def test_the_connection_test_posts_no_message(hook, slack):
    hook.status, hook.body = 400, "no_text"
    assert await slack.test() == transcribed("127.0.0.1")
    assert hook.last == {}
    hook.status, hook.body = 403, "invalid_token"
    assert (await connection_test_error(Slack(url=hook.url))).field == "url"


async def test_the_checked_address_is_dialled_and_the_certificate_is_that_of_the_name(tmp_path, monkeypatch):
    (made := certificates(("hooks.localhost",))).write(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "certificate.pem", tmp_path / "key.pem")

    async def reach(self, host, port):
        return ["127.0.0.1"]

    monkeypatch.setattr(Slack, "reach", reach)
    async with scripted(400, "no_text", tls) as hook:
        monkeypatch.delattr(socket, "getaddrinfo")
        url = f"https://hooks.localhost:{hook.port}"
        for fields in ({"ca": made.ca}, {"tls": "unverified"}):
            async with opened(Slack(url=url, **fields)) as slack:
                assert (await slack.test()).endswith(SAID[fields.get("tls", "verify")])
        assert (await connection_test_error(Slack(url=url))).field == "ca"
        assert (
            await connection_test_error(Slack(url=url.replace("hooks", "other"), ca=made.ca))
        ).field == "ca"


async def test_a_write_to_a_silent_port_is_in_doubt_but_one_to_a_closed_port_is_not():
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        async with opened(Slack(url=f"http://127.0.0.1:{server.getsockname()[1]}", timeout_s=1)) as slack:
            with failing("connection_failed", "connection refused"):
                await run_step(post, text="a", connection=slack)
            server.listen()
            with failing("outcome_unknown", "timeout_s"):
                await run_step(post, text="a", connection=slack)
