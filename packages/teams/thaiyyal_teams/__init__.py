"""Posts Adaptive Cards to a Microsoft Teams channel or chat through a webhook."""

from __future__ import annotations

import re
from typing import Any, Final, TypedDict
from urllib.parse import urljoin

from thaiyyal import ConnectionFailed, step_type
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.files import as_json
from thaiyyal_kit.markup import AdaptiveCard
from thaiyyal_kit.sockets import writing
from thaiyyal_kit.webhooks import Webhook, checked_links, shown

# A message is limited to about 28 KB. A webhook may accept a larger one, and fail later.
card_bytes_max: Final = 27_000
links_max: Final = 6  # The number of buttons that a card shows.

Json = dict[str, Any]


class Teams(Webhook):
    """A webhook of the Teams Workflows app, which posts to one channel or chat."""

    async def test(self) -> str:
        await self.web.request(
            "HEAD", urljoin(self.url, "/"), {}, b""
        )  # Calling the webhook itself would run its flow.
        return f"{self.web.host} answers, {self.web.security}; only posting a message can test the webhook itself"


class Posted(TypedDict):
    status: int


@step_type("teams.post")
async def post(
    *,
    text: str,
    title: str | None = None,
    facts: dict[str, Any] | None = None,
    links: dict[str, str] | None = None,
    mention: list[str] | None = None,
    connection: Teams,
) -> Posted:
    """Posts a plain text message. Markup and mentions in the text are not interpreted.

    Args:
        text: The message.
        title: A bold heading above the message.
        facts: Names and values, each shown on its own line.
        links: Labels and their URLs, each shown as a button.
        mention: The sign-in names of the people to notify, such as ada@example.com.
    """
    if not text.strip():
        raise invalid("text is empty: give the message")
    if len(links or ()) > links_max:
        raise invalid(f"a card can show at most {links_max} links: remove some")
    body = [_line(_runs(title, weight="Bolder", size="Medium"))] if title else []
    for paragraph in re.split(r"\n\s*\n", text.strip()):
        body += _together([_line(_runs(line or " ")) for line in paragraph.splitlines()])
    body += _together(
        [
            _line(_runs(f"{name}: ", weight="Bolder") + _runs(shown(value)))
            for name, value in (facts or {}).items()
        ]
    )
    entities = [_mention(who) for who in mention or ()]
    if entities:
        body.append({"type": "TextBlock", "wrap": True, "text": " ".join(each["text"] for each in entities)})
    card = {
        "type": "AdaptiveCard",
        "version": "1.4",
        "body": body,
        "actions": [
            {"type": "Action.OpenUrl", "title": label, "url": url}
            for label, url in checked_links(links).items()
        ],
        "msteams": {"width": "Full", "entities": entities},
    }
    return await post_card(card=card, connection=connection)


@step_type("teams.post_card")
async def post_card(*, card: AdaptiveCard, connection: Teams) -> Posted:
    """Posts an Adaptive Card. The values of templates in its Markdown are escaped.

    Args:
        card: An Adaptive Card, as exported by the Adaptive Cards Designer.
    """
    if card.get("type") != "AdaptiveCard":
        raise invalid('card has no "type": "AdaptiveCard": give the card itself, without a message around it')
    if (size := len(as_json(card, "card").encode())) > card_bytes_max:
        raise invalid(
            f"the card has {size:,} bytes, but the limit is {card_bytes_max:,}: shorten it, and link to the rest"
        )
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    with writing("the message"):
        answer = await connection.post({"type": "message", "attachments": [attachment]})
        # Connectors report errors in the body of a 200 response.
        if within := re.search(rb"returned HTTP error (\d{3})", answer.body):
            answer = answer._replace(status=int(within[1]))
        if answer.status >= 300:
            raise connection.web.failure(answer, credential="url")
    if answer.body.lstrip().startswith(b"<"):
        text = f"{connection.web.host} answers with a page: use the URL of a webhook, not of the channel"
        raise ConnectionFailed(text, field="url", retryable=False)
    return {"status": answer.status}


def _runs(text: str, **style: str) -> list[Json]:
    """Return TextRuns, which ignore Markdown. `{{DATE(…)}}` and `<at>` are split across two runs to stay literal."""
    return [
        {"type": "TextRun", "text": part, **style} for part in re.split(r"(?<=\{)(?=\{)|(?<=<)(?=at>)", text)
    ]


def _line(runs: list[Json]) -> Json:
    return {"type": "RichTextBlock", "inlines": runs}


def _together(lines: list[Json]) -> list[Json]:
    return lines[:1] + [{**line, "spacing": "None"} for line in lines[1:]]


def _mention(who: str) -> Json:
    if not re.fullmatch(r"[\w.'+#-]+@[\w.-]+", who):
        raise invalid(
            f"{who!r} cannot be mentioned: give the name that they sign in with, such as ada@example.com"
        )
    return {"type": "mention", "text": f"<at>{who}</at>", "mentioned": {"id": who, "name": who}}
