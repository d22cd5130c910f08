"""The link of one question: its page, and the answer that is posted to it.

Whoever has it learns what the question shows while it is open, and afterwards its title and who has decided what.
Nothing else of the execution is told: not who else may answer, and not what they have said to each other.
"""

from __future__ import annotations

import hmac
from datetime import UTC, datetime
from html import escape
from typing import Final

from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.api.problems import ApiError, invalid_value
from node.api.questions import GetQuestion, SignalTo
from node.api.replies import AnyReply, Reply, as_json
from node.api.senders.posted import PostedTooMuch, begins_as_json, fields_of, value_of
from node.api.server import Call
from node.caller import LINK, Caller, acting_as
from node.coordinator.leader.asking import QuestionView
from node.coordinator.state.asked import DECIDED, TIMED_OUT, WAITING
from node.errors import Conflict, NotFound, Problem, RequestInvalid
from node.features.links import pages
from node.features.links.files import Reader, file_reply, opened
from node.features.links.form import (
    Filled,
    answer_in,
    as_at_first,
    controls_of,
    faults_html,
    form_html,
    in_words,
)
from node.features.links.receiving import drop_expired, received, take_kept
from node.values.marked import has_marks
from node.values.names import with_names
from node.values.references import object_of
from workflow import codec
from workflow.level2.http_bodies import media_type
from workflow.level2.questions import CHOICE, Asks, asks_of, problems_of_answer
from workflow.values import Value

text_chars_max: Final = 200_000
"""Of the text of a question, on its page."""
_UNTITLED: Final = "Your decision"


async def asked(call: Call, path: tuple[int, ...]) -> QuestionView | None:
    """The question of the link that was called; None: it has not been asked. What it shows is still sealed."""
    opening = call.node.opening
    try:
        with acting_as(None):
            view = await (opening.ask or call.ask)(
                GetQuestion(call.parameters["id"], call.parameters["signal"], path)
            )
    except NotFound:
        return None
    if not view.link:
        return None
    with acting_as(Caller(LINK, view.tenant, "", LINK, wants_masks=True)):
        title, outcome = await opening.values([view.title, view.outcome])
    return replace(view, title=view.title if has_marks(view.title) else title, outcome=outcome)


def not_yet(call: Call) -> Reply:
    """The step that mails a link runs before the one that asks. Raises ApiError for a program that answers."""
    is_post = call.request.method == "POST"
    if is_post and not pages.is_for_browser(call):
        text, advice = "this is not asked yet", "Send it again in a moment."
        raise ApiError("unavailable", text, what_to_do=advice, headers={"Retry-After": "5"})
    body = pages.paragraph("The workflow has not come to this question. Keep the link: it works once it has.")
    again = '<p><a class="file" href="?">Look again</a></p>'
    return pages.page("This is not asked yet", body + again, status=503 if is_post else 200)


async def show(call: Call, view: QuestionView) -> AnyReply:
    """Its page, or one of its files."""
    if view.status != WAITING:
        return _over(call, view)
    if (place := call.request.rel_url.query.get("file")) is not None:
        return await file_reply(call, view, place)
    return await _page(call, view, as_at_first(_asks(view)), {})


async def answer(call: Call, view: QuestionView) -> AnyReply:
    """Take what is posted, or say what is wrong with it."""
    if view.status != WAITING:
        return _over(call, view)
    asks = _asks(view)
    filled, given, faults = await _posted(call, view, asks)
    if not faults:
        try:
            await _send(call, view, given, filled)
        except (Conflict, RequestInvalid) as error:
            now = await asked(call, view.path)
            if now is None or now.status != WAITING:  # somebody else was faster
                return _over(call, now or view)
            if isinstance(error, RequestInvalid) and error.detail_code == "decision_invalid":
                faults = {problem.path: problem.message for problem in error.problems}
            elif not (faults := await drop_expired(call, view.tenant, filled)):
                raise
        else:
            return _thanks(call, view, given)
    if pages.is_for_browser(call):
        return await _page(call, view, filled, faults)
    said = "; ".join(f"{name} {fault}" for name, fault in faults.items())
    problems = [Problem(name, fault) for name, fault in faults.items()]
    raise ApiError("decision_invalid", f"this is no answer: {said}", problems=problems)


def _asks(view: QuestionView) -> Asks:
    asks = asks_of({"form": msgspec_json.decode(view.form), "choices": view.choices, "link": True})
    assert asks is not None, "it has a link"
    return asks


async def _posted(
    call: Call, view: QuestionView, asks: Asks
) -> tuple[Filled, dict[str, Value], dict[str, str]]:
    """A form, JSON, or without a body the fields of the query: what is filled in, the answer, and its faults."""
    kind, controls = call.request.headers.get("Content-Type", ""), controls_of(asks)
    if media_type(kind) == "multipart/form-data":
        filled = await received(call, (view.execution_id, view.step, view.path), controls)
    else:
        body = await call.any_body() or call.request.rel_url.raw_query_string.encode()
        try:
            if begins_as_json(body):
                given = await call.server.decode(len(body), lambda: value_of(body, "application/json"))
                problems = problems_of_answer(asks, given)
                return Filled(), given, {problem.path: problem.message for problem in problems}
            fields = await call.server.decode(len(body), lambda: fields_of(body, kind))
        except (PostedTooMuch, ValueError) as error:
            raise invalid_value("the body", str(error)) from None
        filled = Filled({name: text if type(text) is list else [text] for name, text in fields.items()})
    take_kept(call, controls, filled)
    size = sum(len(text) for texts in filled.texts.values() for text in texts)
    return filled, *await call.server.decode(size, lambda: answer_in(asks, filled))


async def _send(call: Call, view: QuestionView, given: dict[str, Value], filled: Filled) -> None:
    try:
        fields = [(codec.encode(name), codec.encode(value)) for name, value in given.items()]
    except codec.CodecError as error:
        raise invalid_value("the body", str(error)) from None
    fields += [(codec.encode(name), file.reference.encoded()) for name, file in filled.files.items()]
    payload = object_of(fields)
    said = f"{view.since} ".encode() + payload  # a retry asks anew, and the same answer is no repetition then
    once = hmac.digest(call.parameters["token"].encode(), said, "sha256").hex()[:32]
    await call.ask(SignalTo(view.execution_id, view.signal, payload, f"link/{once}", view.step, view.path))


# ---- pages -----------------------------------------------------------------------------------------------------


async def _page(call: Call, view: QuestionView, filled: Filled, faults: dict[str, str]) -> Reply:
    title, about, *values = await opened(call, [view.title, view.text, *view.values])
    view = replace(view, title=title, text=about, values=values)
    asks, reader = _asks(view), Reader(call, view)
    text = str(await reader.value(view.text) or "")
    shown = [(await reader.shown(place)).html for place in range(len(view.values))]
    parts = [
        f'<p class="hint">Please answer by {_time(view.until)}.</p>' if view.until else "",
        faults_html(asks, faults),
        pages.paragraph(text if len(text) <= text_chars_max else f"{text[:text_chars_max]}…"),
        f'<dl class="card">{"".join(shown)}</dl>' if shown else "",
        form_html(asks, filled, faults),
    ]
    return pages.page(_title(view) or _UNTITLED, "\n".join(parts), status=422 if faults else 200)


def _thanks(call: Call, view: QuestionView, given: dict[str, Value]) -> Reply:
    if not pages.is_for_browser(call):
        return Reply(as_json({"received": True}))
    return pages.told("Thank you", _title(view), f"You {_verdict(given)}. You can close the page.")


def _over(call: Call, view: QuestionView) -> Reply:
    """Raises ApiError for a program."""
    heading, text = "This is over", "nobody waits for an answer any more"
    outcome = codec.decode(with_names(view.outcome))
    if view.status == DECIDED and type(outcome) is dict:  # `skip` may have given any value
        heading, text = "This is decided", f"{_who(str(outcome.get('by')))} {_verdict(outcome)}"
    elif view.status == TIMED_OUT:
        text = "nobody decided in time"
    if not pages.is_for_browser(call):
        raise ApiError("gone", text)
    sentence = f"{text[0].upper()}{text[1:]}." if text.startswith(("nobody", "somebody")) else f"{text}."
    when = f'<p class="hint">{_time(view.closed_at)}</p>' if view.closed_at else ""
    return pages.page(heading, pages.paragraph(_title(view)) + pages.paragraph(sentence) + when, status=410)


def _title(view: QuestionView) -> str:
    """A marked one is shown with the open question alone."""
    return "" if has_marks(view.title) else str(codec.decode(view.title) or "")


def _verdict(answer: dict[str, Value]) -> str:
    if type(answer.get(CHOICE)) is str:
        return f"chose “{in_words(answer[CHOICE])}”"
    return "approved" if answer.get("approved") else "rejected"


def _who(subject: str) -> str:
    """Of a login its name."""
    kind, _, name = subject.partition(" (")
    if kind == "link":
        return f"{name[:-1]}, by link," if name else "somebody, by link,"
    return name[:-1] if name and kind.startswith("token:") else subject.partition(":")[2] or subject


def _time(moment: float) -> str:
    at = datetime.fromtimestamp(min(moment, _LAST_MOMENT), UTC)
    return escape(f"{at:%a}, {at.day} {at:%b %Y, %H:%M} UTC")


_LAST_MOMENT: Final = datetime(9999, 1, 1, tzinfo=UTC).timestamp()
