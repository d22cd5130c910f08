"""Routes under /v1/links for the signed links that steps create with `link("paid")`.

A link is given to a payment service or put in an email, for example. It sends one signal to one execution, and reveals
nothing. The link of an approval with `"link": true` leads to the approval's page (`approval_page.py`).

A GET never changes anything, because email scanners, chat previews and browsers open URLs automatically. It returns a
page with a button that sends a POST.
"""

from __future__ import annotations

import hmac
from typing import Final

from msgspec.structs import replace

from node.api.auth.request_guard import FAILED_LOGINS_PER_S_MAX
from node.api.call import Call
from node.api.connections import error_reply
from node.api.openapi.schema import TEXT, query
from node.api.requests.signal_digest import signal_digest
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import AnyReply, Reply
from node.api.router import Route
from node.api.senders.deliveries import read_delivery
from node.api.senders.parsing import TooManyFormFields, header_map
from node.api.shared.queries import SendSignalToStep
from node.api.shared.rounded_decimals import refuse_rounded_decimals
from node.authorization.caller import LINK, Caller, acting_as, set_caller
from node.authorization.permissions import Permission
from node.coordinator.leader.operations.approvals import ApprovalRequestView
from node.coordinator.state.audit.audit_records import CLUSTER
from node.errors import (
    Conflict,
    NotFound,
    OutsideRegion,
    Overloaded,
    RequestInvalid,
    ThaiyyalError,
    WrongPartition,
)
from node.features.approvals.signed_links import approval_page, pages
from node.features.approvals.signed_links.queries import (
    FindLinkedCall,
    GetApprovalLinkTarget,
    GetSignalLinkTarget,
    SignedLinkTarget,
)
from node.features.approvals.signed_links.routing import in_partition_of_link
from node.language import codec
from node.language.v2.steps.approval_decisions import DECISION_FORMAT_HINT
from node.language.values import Value
from node.values.signed_links import PATH, LinkClaims, verify_link_token

TAG: Final = "signed links"
TAG_ABOUT: Final = "Signed links: URLs that send a signal without a login"

SENT_PER_S_MAX: Final = 10.0
"""The rate limit for signals to one execution. Its steps wait for only a few, and each is a log entry."""
SHOWN_PER_S_MAX: Final = 100.0
"""The rate limit for the approval pages of one execution, including their images."""

_PATH: Final = f"{PATH}/{{id}}/{{signal}}/{{token}}"


@Route(
    f"GET {_PATH}",
    "showLink",
    Permission.OPEN,
    {200: ""},
    content="text/html",
    parameters=(
        query("file", TEXT, "The image or file of the approval to return, as named in the approval page."),
    ),
    problems=(404, 410, 429, 503),
)
async def show_link(call: Call) -> AnyReply:
    """Show the page of a signed link, with an approval form or a button. A GET changes nothing."""
    try:
        call = await in_partition_of_link(call)
        claims = await _verify_link(call)
        if claims.path is not None:
            call.server.rate_limiter.take(
                f"pages of {call.parameters['id']}", SHOWN_PER_S_MAX, limit="shown_per_s_max"
            )
            view = await _approval_for_link(call, claims, claims.path)
            return (
                await approval_page.show_approval(call, view)
                if view
                else approval_page.not_open_yet_reply(call)
            )
        target = await _link_target(call, claims)
        if target.takes == "nothing":
            raise _gone()
    except WrongPartition, OutsideRegion:
        raise
    except ThaiyyalError as error:
        return _error_reply(call, error)
    if target.takes == "login":
        return pages.message_page(*_ERROR_PAGES["not_an_approver"])
    return pages.decision_page() if target.takes == "decision" else pages.signal_page()


@Route(
    f"POST {_PATH}",
    "sendByLink",
    Permission.OPEN,
    any_body=True,
    problems=(400, 403, 404, 408, 410, 413, 415, 422, 429, 503),
)
async def send_by_link(call: Call) -> approval_page.LinkTaken | AnyReply:
    """Send the signal of a signed link. The signal is durable once the response arrives.

    Its value is the body, read as for a webhook, or the query parameters if there is no body. Identical requests count
    once. The link of an approval accepts one response, as JSON or as a form.
    """
    try:
        call = await in_partition_of_link(call)
        claims = await _verify_link(call)
        call.server.rate_limiter.take(
            f"links of {call.parameters['id']}", SENT_PER_S_MAX, limit="sent_per_s_max"
        )
        if claims.path is not None:
            view = await _approval_for_link(call, claims, claims.path)
            return (
                await approval_page.submit_response(call, view)
                if view
                else approval_page.not_open_yet_reply(call)
            )
        await _send(call, claims)
    except WrongPartition, OutsideRegion:
        raise
    except ThaiyyalError as error:
        return _error_reply(call, error)
    if pages.is_for_browser(call):
        return pages.message_page("Thank you", "Your response was received. You can close the page.")
    return approval_page.LinkTaken()


async def _verify_link(call: Call) -> LinkClaims:
    """Verify the link and return its claims. Raises NotFound if it is invalid."""
    id, signal, token = (call.parameters[name] for name in ("id", "signal", "token"))
    vault = call.node.vault

    def read() -> LinkClaims | None:
        key = vault.link_key()
        return None if key is None else verify_link_token(key, id, signal, token)

    if (claims := read()) is not None and not call.node.watch.has_current_access_data():
        await vault.catch_up(CLUSTER)  # The key that this node knows may have been replaced.
        claims = read()
    if claims is None:
        who = f"invalid links from {call.caller.address}"
        call.server.rate_limiter.take(who, FAILED_LOGINS_PER_S_MAX, limit="failed_logins_per_s_max")
        await vault.catch_up(CLUSTER)  # the link may use a newer key than this node knows
        if (claims := read()) is None:
            raise NotFound("this link is invalid or has expired")
    return await _with_path_of_approval(call, claims) if claims.is_from_call else claims


async def _with_path_of_approval(call: Call, claims: LinkClaims) -> LinkClaims:
    """Replace the path of the call that created a link with that of its approval."""
    step, path = claims.round or (call.parameters["signal"], claims.path or ())
    with acting_as(None):
        found = await call.call_leader(FindLinkedCall(call.parameters["id"], step, path[0]))
    if found is None:
        raise _gone()
    return replace(claims, round=(step, found)) if claims.round else replace(claims, path=found)


async def _link_target(call: Call, claims: LinkClaims) -> SignedLinkTarget:
    """Return what the link's execution currently accepts. Raises NotFound if it is no longer stored."""
    path = claims.round[1] if claims.round else None
    with acting_as(None):
        return await call.call_leader(
            GetSignalLinkTarget(call.parameters["id"], call.parameters["signal"], path)
        )


def _set_link_caller(call: Call, claims: LinkClaims, target: SignedLinkTarget | ApprovalRequestView) -> None:
    """Make the link the current caller.

    For an execution with classified data, the recipient is omitted, because the audit log cannot be erased.
    """
    who = LINK if target.is_marked else claims.subject
    set_caller(
        Caller(who, target.tenant, "", LINK, call.caller.address, call.caller.request_id, wants_masks=True)
    )


async def _approval_for_link(
    call: Call, claims: LinkClaims, path: tuple[int, ...]
) -> ApprovalRequestView | None:
    """Return the link's approval, or None if it may still open. Raises NotFound, or ApiError if it never will."""
    view = await approval_page.find_approval(call, path)
    if view is None:
        with acting_as(None):
            target = await call.call_leader(
                GetApprovalLinkTarget(call.parameters["id"], call.parameters["signal"], path)
            )
        _set_link_caller(call, claims, target)
        if target.takes != "nothing":
            return None
        view = await approval_page.find_approval(call, path)  # it may have opened meanwhile
        if view is None:
            raise _gone()
    _set_link_caller(call, claims, view)
    return view


async def _send(call: Call, claims: LinkClaims) -> None:
    target = await _link_target(call, claims)
    id, signal, token = (call.parameters[name] for name in ("id", "signal", "token"))
    headers, query = header_map(call.request.headers.items()), call.request.rel_url.raw_query_string
    body = await call.any_body()

    def read() -> tuple[bytes, str, str]:
        delivery = read_delivery(None, "POST", headers, query, body)
        value: Value = delivery.event["body"] if body else delivery.event["query"] or None
        payload = codec.encode(_decision_from_form(value) if target.takes == "decision" else value)
        signed = (
            f"id {delivery.id}".encode() if delivery.id is not None else b"%b?%b" % (body, query.encode())
        )
        content = signal_digest(signal, codec.encode(value)) if delivery.has_idempotency_key else ""
        # a keyed hash does not reveal the body
        return payload, hmac.digest(token.encode(), signed, "sha256").hex()[:32], content

    try:
        payload, digest, content = await call.server.bodies.decode(len(body), read)
    except (TooManyFormFields, codec.CodecError) as error:
        raise invalid_value("the body", str(error)) from None
    _set_link_caller(call, claims, target)
    key = f"link/{signal}/{digest}"
    try:
        await refuse_rounded_decimals(call, body, payload, signal=target.type_name or signal, execution_id=id)
        step, path = claims.round or ("", ())
        await call.call_leader(SendSignalToStep(id, signal, payload, key, step, path, digest=content))
    except (Conflict, RequestInvalid) as error:
        raise await _public_error(call, error, claims) from None


def _decision_from_form(value: Value) -> Value:
    """Convert the strings of a form to a decision: parse `approved`, and drop an empty comment."""
    if type(value) is not dict:
        return value
    value = {name: each for name, each in value.items() if (name, each) != ("comment", "")}
    approved = value.get("approved")
    return value | {"approved": approved == "true"} if approved in ("true", "false") else value


async def _public_error(call: Call, error: Conflict | RequestInvalid, claims: LinkClaims) -> ThaiyyalError:
    """Convert the rejection of a signal to an error that is safe to show without a login."""
    code = error.detail_code if isinstance(error, RequestInvalid) else error.code
    if _is_reused_key(error):
        return error
    if code == "signal_invalid" and isinstance(error, RequestInvalid):
        return ApiError(code, error.message, problems=error.problems)
    if code == "decision_invalid":
        return ApiError(code, f"this link expects an approval decision: {DECISION_FORMAT_HINT}")
    if code not in ("not_an_approver", "path_required", "not_waiting", "signal_unknown", "conflict"):
        return invalid_value("the body", "cannot be accepted")
    takes = (await _link_target(call, claims)).takes
    if takes == "login" or code in ("not_an_approver", "path_required"):
        return ApiError(
            "not_an_approver",
            "this approval requires a login",
            what_to_do="Log in to respond.",
        )
    return _gone() if takes == "nothing" else _try_later()


def _is_reused_key(error: ThaiyyalError) -> bool:
    return isinstance(error, RequestInvalid) and error.detail_code == Conflict.code


def _gone() -> ApiError:
    return ApiError("gone", "this link is no longer active")


def _try_later() -> ApiError:
    return ApiError(
        "unavailable",
        "the request cannot be processed right now",
        what_to_do="Send it again in a minute.",
        headers={"Retry-After": "60"},
    )


def _error_reply(call: Call, error: ThaiyyalError) -> Reply:
    """Return an error page for a browser, or raise the error for an API client, without internal details."""
    if isinstance(error, NotFound):
        error = ApiError("not_found", "this link is invalid or has expired", what_to_do="Ask for a new link.")
    elif isinstance(error, Overloaded):
        error = Overloaded(
            "too many requests to this link", limit=error.limit, retry_after_s=error.retry_after_s
        )
    elif not isinstance(error, ApiError) and not _is_reused_key(error):
        error = _try_later()
    if not pages.is_for_browser(call):
        raise error
    reply = error_reply(error, call.request.request_id)
    code = error.api_code if isinstance(error, ApiError) else error.code
    title, text = (
        _ERROR_PAGES.get(code)
        or _ERROR_PAGES["unavailable" if reply.status in (429, 503) else "invalid_value"]
    )
    return pages.message_page(title, text, status=reply.status, headers=reply.headers)


_ERROR_PAGES: Final = {
    "not_found": ("Link not found", "The link is invalid or has expired."),
    "gone": ("Request closed", "This link is no longer active."),
    "not_an_approver": ("Please log in", "You must log in to respond to this request."),
    "too_large": ("Submission too large", "Nothing was changed. Go back and submit less data."),
    "invalid_value": ("Invalid submission", "Nothing was changed."),
    "unavailable": ("Please try again", "The request cannot be processed right now. Try again in a minute."),
}
