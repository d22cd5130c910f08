"""Posts messages to a Slack channel through an incoming webhook."""

from __future__ import annotations

import html
import re
from typing import Any, Final, TypedDict

from thaiyyal import ConnectionFailed, step_type
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.markup import BlockKit
from thaiyyal_kit.sockets import writing
from thaiyyal_kit.web import Answer
from thaiyyal_kit.webhooks import Webhook, checked_links, shown

chars_max: Final = 4000  # Slack may cut longer messages
blocks_max: Final = 50

Json = dict[str, Any]


class Slack(Webhook):
    """A Slack incoming webhook, which posts to one channel."""

    async def test(self) -> str:
        answer = await self.post({})  # A valid webhook reports the missing text, and posts nothing.
        if answer.status != 400 or not re.match(rb"no_text|missing_text|invalid_payload", answer.body):
            raise self.failure(answer)
        return f"{self.web.host} recognizes the webhook, {self.web.security}"

    def failure(self, answer: Answer) -> Exception:
        if answer.status >= 300:
            return self.web.failure(answer, credential="url")
        text = f"{self.web.host} does not answer as an incoming webhook of Slack does: check url"
        return ConnectionFailed(text, field="url", retryable=False)


class Posted(TypedDict):
    status: int


@step_type("slack.post")
async def post(
    *,
    text: str,
    title: str | None = None,
    facts: dict[str, Any] | None = None,
    links: dict[str, str] | None = None,
    mention: list[str] | None = None,
    connection: Slack,
) -> Posted:
    """Posts a plain text message. Markup and mentions in the text are not interpreted.

    Args:
        text: The message.
        title: A bold heading above the message.
        facts: Names and values, each shown on its own line.
        links: Labels and their URLs.
        mention: Who to notify: member IDs (U…), group IDs (S…), `here` or `channel`.
    """
    if not text.strip():
        raise invalid("text is empty: give the message")
    lines = [[_bold(title)]] if title else []
    lines += [[_plain(text)]]
    lines += [[_bold(f"{name}: "), _plain(shown(value))] for name, value in (facts or {}).items()]
    lines += [[{"type": "link", "text": label, "url": url}] for label, url in checked_links(links).items()]
    lines += [[part for who in mention for part in (_mention(who), _plain(" "))]] if mention else []
    parts = [part for line in lines for part in (_plain("\n"), *line)][1:]
    _check_size(sum(len(part.get("text", "")) for part in parts))
    block = {"type": "rich_text", "elements": [{"type": "rich_text_section", "elements": parts}]}
    return await post_blocks(text=title or text, blocks=[block], connection=connection)


@step_type("slack.post_blocks")
async def post_blocks(*, text: str, blocks: BlockKit, connection: Slack) -> Posted:
    """Posts a Block Kit message. The values of templates in its markup are escaped.

    Args:
        text: The text to show in notifications.
        blocks: The blocks, as exported by Slack's Block Kit Builder.
    """
    _check_size(len(text))
    if not 1 <= len(blocks) <= blocks_max:
        raise invalid(f"there are {len(blocks)} blocks: Slack takes 1 to {blocks_max}")
    quiet = {"mrkdwn": False, "parse": "none", "unfurl_links": False, "unfurl_media": False}
    with writing("the message"):
        answer = await connection.post({"text": html.escape(text, quote=False), "blocks": blocks, **quiet})
        if answer.status != 200 or answer.body.strip() != b"ok":
            raise connection.failure(answer)
    return {"status": answer.status}


def _check_size(chars: int) -> None:
    if chars > chars_max:
        raise invalid(
            f"the message has {chars:,} characters, but the limit is {chars_max:,}: shorten it, and link to the rest"
        )


def _plain(text: str) -> Json:
    return {"type": "text", "text": text}


def _bold(text: str) -> Json:
    return {**_plain(text), "style": {"bold": True}}


def _mention(who: str) -> Json:
    if who in ("here", "channel"):
        return {"type": "broadcast", "range": who}
    if not re.fullmatch(r"[UWS][A-Z0-9]{6,30}", who):
        raise invalid(
            f"{who!r} cannot be mentioned: give the member ID from the profile (U…), here or channel"
        )
    return {"type": "usergroup", "usergroup_id": who} if who[0] == "S" else {"type": "user", "user_id": who}
