"""Serves the page for the signed link of an approval, and accepts the response that is posted to it.

While the approval is open, the link reveals its content. Afterwards it reveals only the title, the outcome and who
decided. It reveals nothing else about the execution, including the other approvers and their messages.
"""

from __future__ import annotations

import hmac
from datetime import UTC, datetime
from html import escape
from typing import Final, Literal

from msgspec import Struct
from msgspec import json as msgspec_json
from msgspec.structs import replace

from node.api.call import Call
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.senders.parsing import TooManyFormFields, begins_as_json, parse_body, parse_urlencoded
from node.api.shared.queries import GetApproval, SendSignalToStep
from node.authorization.caller import LINK, Caller, acting_as
from node.coordinator.leader.operations.approvals import ApprovalRequestView
from node.coordinator.state.executions.approval_request import DECIDED, TIMED_OUT, WAITING
from node.errors import Conflict, NotFound, Problem, RequestInvalid
from node.features.approvals.signed_links import pages
from node.features.approvals.signed_links.files import ApprovalValueReader, decrypt_shown_values, file_reply
from node.features.approvals.signed_links.form import (
    ApprovalFormData,
    controls_of,
    errors_html,
    form_html,
    humanize_name,
    initial_form_data,
    parse_response,
)
from node.features.approvals.signed_links.uploads import (
    drop_expired,
    read_multipart_form,
    restore_previous_files,
)
from node.language import codec
from node.language.v2.steps.approval_forms import CHOICE, ApprovalSpec, approval_spec_of, validate_response
from node.language.v2.steps.http_response_bodies import media_type
from node.language.values import Value
from node.values.classified_format import may_contain_classified
from node.values.json_references import with_json_references
from node.values.references import object_of

text_chars_max: Final = 200_000
"""The maximum length of an approval's text on its page."""
_UNTITLED: Final = "Your decision"


class LinkTaken(Struct, frozen=True):
    """The confirmation that a caller other than a browser receives."""

    received: Literal[True] = True


async def find_approval(call: Call, path: tuple[int, ...]) -> ApprovalRequestView | None:
    """Return the approval that the link refers to, or None if it has not opened. Its content is still encrypted."""
    opening = call.node.opening
    try:
        with acting_as(None):
            view = await (opening.call_leader or call.call_leader)(
                GetApproval(call.parameters["id"], call.parameters["signal"], path)
            )
    except NotFound:
        return None
    if not view.link:
        return None
    with acting_as(Caller(LINK, view.tenant, "", LINK, wants_masks=True)):
        title, outcome = await opening.values([view.title, view.outcome])
    return replace(view, title=view.title if may_contain_classified(view.title) else title, outcome=outcome)


def not_open_yet_reply(call: Call) -> Reply:
    """Return the page for an approval that has not opened yet. Raises ApiError for a POST from an API client.

    This can happen because the step that emails the link runs before the approval step.
    """
    is_post = call.request.method == "POST"
    if is_post and not pages.is_for_browser(call):
        text, advice = "this approval is not open yet", "Send it again in a moment."
        raise ApiError("unavailable", text, what_to_do=advice, headers={"Retry-After": "5"})
    body = pages.paragraph(
        "The workflow has not reached this approval yet. Keep the link and try again later."
    )
    again = '<p><a class="file" href="?">Check again</a></p>'
    return pages.page("Not open yet", body + again, status=503 if is_post else 200)


async def show_approval(call: Call, view: ApprovalRequestView) -> AnyReply:
    """Return the page of an approval, or one of its files."""
    if view.status != WAITING:
        return _closed_reply(call, view)
    if (place := call.request.rel_url.query.get("file")) is not None:
        return await file_reply(call, view, place)
    return await _page(call, view, initial_form_data(_form_spec(view)), {})


async def submit_response(call: Call, view: ApprovalRequestView) -> AnyReply:
    """Submit the posted response, or report its validation errors."""
    if view.status != WAITING:
        return _closed_reply(call, view)
    spec = _form_spec(view)
    form_data, response, errors = await _read_submission(call, view, spec)
    if not errors:
        try:
            await _send(call, view, response, form_data)
        except (Conflict, RequestInvalid) as error:
            now = await find_approval(call, view.path)
            if now is None or now.status != WAITING:  # someone else decided first
                return _closed_reply(call, now or view)
            if isinstance(error, RequestInvalid) and error.detail_code == "decision_invalid":
                errors = {problem.path: problem.message for problem in error.problems}
            elif not (errors := await drop_expired(call, view.tenant, form_data)):
                raise
        else:
            return _confirmation_reply(call, view, response)
    if pages.is_for_browser(call):
        return await _page(call, view, form_data, errors)
    summary = "; ".join(f"{name} {message}" for name, message in errors.items())
    problems = [Problem(name, message) for name, message in errors.items()]
    raise ApiError("decision_invalid", f"the response is invalid: {summary}", problems=problems)


def _form_spec(view: ApprovalRequestView) -> ApprovalSpec:
    spec = approval_spec_of({"form": msgspec_json.decode(view.form), "choices": view.choices, "link": True})
    assert spec is not None, "it has a link"
    return spec


async def _read_submission(
    call: Call, view: ApprovalRequestView, spec: ApprovalSpec
) -> tuple[ApprovalFormData, dict[str, Value], dict[str, str]]:
    """Read a form, JSON, or the query if there is no body. Return the form data, the response and its errors."""
    kind, controls = call.request.headers.get("Content-Type", ""), controls_of(spec)
    if media_type(kind) == "multipart/form-data":
        form_data = await read_multipart_form(call, (view.execution_id, view.step, view.path), controls)
    else:
        body = await call.any_body() or call.request.rel_url.raw_query_string.encode()
        try:
            if begins_as_json(body):
                response = await call.server.bodies.decode(
                    len(body), lambda: parse_body(body, "application/json")
                )
                problems = validate_response(spec, response)
                return ApprovalFormData(), response, {problem.path: problem.message for problem in problems}
            fields = await call.server.bodies.decode(len(body), lambda: parse_urlencoded(body, kind))
        except (TooManyFormFields, ValueError) as error:
            raise invalid_value("the body", str(error)) from None
        form_data = ApprovalFormData(
            {name: text if type(text) is list else [text] for name, text in fields.items()}
        )
        if not all(type(text) is str for texts in form_data.texts.values() for text in texts):
            raise invalid_value("the body", "a field is not valid text; send the form as UTF-8")
    restore_previous_files(call, controls, form_data)
    size = sum(len(text) for texts in form_data.texts.values() for text in texts)
    return form_data, *await call.server.bodies.decode(size, lambda: parse_response(spec, form_data))


async def _send(
    call: Call, view: ApprovalRequestView, response: dict[str, Value], form_data: ApprovalFormData
) -> None:
    try:
        fields = [(codec.encode(name), codec.encode(value)) for name, value in response.items()]
    except codec.CodecError as error:
        raise invalid_value("the body", str(error)) from None
    fields += [(codec.encode(name), file.reference.encoded()) for name, file in form_data.files.items()]
    payload = object_of(fields)
    # after a retry reopens the approval, the same response is not a duplicate
    signed = f"{view.since} ".encode() + payload
    digest = hmac.digest(call.parameters["token"].encode(), signed, "sha256").hex()[:32]
    await call.call_leader(
        SendSignalToStep(view.execution_id, view.signal, payload, f"link/{digest}", view.step, view.path)
    )


# ---- pages -----------------------------------------------------------------------------------------------------


async def _page(
    call: Call, view: ApprovalRequestView, form_data: ApprovalFormData, errors: dict[str, str]
) -> Reply:
    title, about, *values = await decrypt_shown_values(call, [view.title, view.text, *view.values])
    view = replace(view, title=title, text=about, values=values)
    spec, reader = _form_spec(view), ApprovalValueReader(call, view)
    text = str(await reader.value(view.text) or "")
    shown = [(await reader.render(place)).html for place in range(len(view.values))]
    parts = [
        f'<p class="hint">Please respond by {_format_time(view.until)}.</p>' if view.until else "",
        errors_html(spec, errors),
        pages.paragraph(text if len(text) <= text_chars_max else f"{text[:text_chars_max]}…"),
        f'<dl class="card">{"".join(shown)}</dl>' if shown else "",
        form_html(spec, form_data, errors),
    ]
    return pages.page(_title(view) or _UNTITLED, "\n".join(parts), status=422 if errors else 200)


def _confirmation_reply(call: Call, view: ApprovalRequestView, response: dict[str, Value]) -> Reply:
    if not pages.is_for_browser(call):
        return Reply(as_json(LinkTaken()))
    return pages.message_page(
        "Thank you", _title(view), f"You {_describe_outcome(response)}. You can close the page."
    )


def _closed_reply(call: Call, view: ApprovalRequestView) -> Reply:
    """Return the page for a closed approval. Raises ApiError for an API client."""
    heading, text = "Request closed", "this approval no longer accepts responses"
    outcome = codec.decode(with_json_references(view.outcome))
    if view.status == DECIDED and type(outcome) is dict:  # `skip` can set any value
        heading, text = (
            "Already decided",
            f"{_display_name(str(outcome.get('by')))} {_describe_outcome(outcome)}",
        )
    elif view.status == TIMED_OUT:
        text = "the approval timed out without a decision"
    if not pages.is_for_browser(call):
        raise ApiError("gone", text)
    is_name = heading == "Already decided" and not text.startswith("somebody, by link,")
    sentence = f"{text}." if is_name else f"{text[0].upper()}{text[1:]}."
    when = f'<p class="hint">{_format_time(view.closed_at)}</p>' if view.closed_at else ""
    return pages.page(heading, pages.paragraph(_title(view)) + pages.paragraph(sentence) + when, status=410)


def _title(view: ApprovalRequestView) -> str:
    """Return the title, or "" if it is classified. Such a title is shown only while the approval is open."""
    return "" if may_contain_classified(view.title) else str(codec.decode(view.title) or "")


def _describe_outcome(outcome: dict[str, Value]) -> str:
    if type(outcome.get(CHOICE)) is str:
        return f"chose “{humanize_name(outcome[CHOICE])}”"
    return "approved" if outcome.get("approved") else "rejected"


def _display_name(subject: str) -> str:
    """Return the readable name of a login or of a link's recipient."""
    kind, _, name = subject.partition(" (")
    if kind == "link":
        return f"{name[:-1]}, by link," if name else "somebody, by link,"
    return name[:-1] if name and kind.startswith("token:") else subject.partition(":")[2] or subject


def _format_time(timestamp: float) -> str:
    at = datetime.fromtimestamp(min(timestamp, _TIMESTAMP_MAX), UTC)
    return escape(f"{at:%a}, {at.day} {at:%b %Y, %H:%M} UTC")


_TIMESTAMP_MAX: Final = datetime(9999, 1, 1, tzinfo=UTC).timestamp()
