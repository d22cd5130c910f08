"""The routes that receive webhook deliveries (/v1/hooks).

A webhook's URL contains an unguessable token, which authenticates the sender. If the sender signs its deliveries, the
signature is verified over the raw bytes. Redeliveries are deduplicated by the sender's own delivery ID.

A user who sets up a webhook looks at the sender's dashboard, which shows our response, and at `webhooks deliveries`.
Both therefore explain errors, and rejected deliveries are stored so that they can be replayed.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from node.api.call import Call
from node.api.connections import error_reply
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import AnyReply, Reply, add_headers, as_json
from node.api.router import Route
from node.api.senders.parsing import TooManyFormFields, header_map
from node.authorization.caller import Caller, set_caller
from node.authorization.permissions import Permission
from node.errors import (
    Forbidden,
    NotFound,
    Overloaded,
    RequestInvalid,
    ThaiyyalError,
    TooLarge,
)
from node.features.triggers.definition import definition_of
from node.features.triggers.deliveries.redaction import redact_error, redact_request
from node.features.triggers.deliveries.replies import cors_headers, preflight_reply
from node.features.triggers.deliveries.responses import (
    AcceptedDelivery,
)
from node.features.triggers.deliveries.starts import record_rejected
from node.features.triggers.deliveries.verification import (
    WebhookRequest,
    authenticate_webhook,
    verify_request,
    wrong_url,
)
from node.features.triggers.deliveries.webhook_run import STORED_BODY_BYTES_MAX, WebhookRun, parse_delivery
from node.features.triggers.listeners.queries import LISTENER_NAME, TEST_CALL_BYTES_MAX, CaptureTestCall
from node.features.triggers.webhooks.settings import METHODS, WebhookSettings
from node.language import codec
from node.language.values import Value
from node.system import clocks

_PATH: Final = "/v1/hooks/{tenant}/{name}/{key}"
_RESPONSES: Final = {200: "", 202: AcceptedDelivery}
_PROBLEMS: Final = (400, 401, 403, 404, 405, 408, 413, 415, 422, 429, 502, 503, 507)


@Route(f"POST {_PATH}", "sendToHook", Permission.OPEN, _RESPONSES, any_body=True, problems=_PROBLEMS)
async def receive_webhook(call: Call) -> AnyReply:
    """Send a delivery to a webhook: JSON, a form, text or a file, optionally compressed with gzip.

    The response is 202, or the webhook's `status`, once the delivery is durably accepted. If the workflow has a
    `respond` step, or the webhook has `wait_for_result`, the response comes from the workflow, within a minute. A
    paused webhook stores the delivery and runs it after `resume`. It responds with 503 instead if its backlog is full
    or if it has `wait_for_result`. A Slack command or interaction gets an empty 200, and waits at most 2 seconds.
    """
    return await _deliver(call)


def _method_route(method: str) -> Route:
    async def receive(call: Call) -> AnyReply:
        """Send a delivery to a webhook that allows this method. It is handled like a POST request."""
        return await _deliver(call)

    name = f"{method.lower()}ToHook"
    return Route(f"{method} {_PATH}", name, Permission.OPEN, _RESPONSES, any_body=True, problems=_PROBLEMS)(
        receive
    )


receive_put, receive_patch, receive_delete = map(_method_route, ("PUT", "PATCH", "DELETE"))


@Route(f"GET {_PATH}", "askHook", Permission.OPEN, {200: ""}, content="text/plain", problems=_PROBLEMS)
async def verify_webhook_url(call: Call) -> AnyReply:
    """Respond to the challenge with which some senders verify a webhook URL.

    Any other GET request is a delivery if the webhook allows GET, and starts nothing otherwise.
    """
    return await _deliver(call)


@Route(
    f"OPTIONS {_PATH}",
    "askHookOptions",
    Permission.OPEN,
    {200: "", 204: None},
    content="text/plain",
    problems=_PROBLEMS,
)
async def verify_cloudevents_url(call: Call) -> AnyReply:
    """Respond to a CORS preflight request, or to the handshake with which CloudEvents senders verify a URL."""
    return await _deliver(call)


async def _deliver(call: Call) -> AnyReply:
    tenant, name, request = call.parameters["tenant"], call.parameters["name"], call.request
    by = Caller(f"hook:{name}", tenant, "", "hook", call.caller.address, call.caller.request_id)
    incoming = WebhookRequest(
        request.method,
        header_map(request.headers.items()),
        request.rel_url.raw_query_string,
        _public_url(call),
    )
    if name == LISTENER_NAME:
        return await _capture_test_call(call, incoming, by)
    webhook = await authenticate_webhook(call, tenant, name)
    settings = definition_of(webhook.definition).webhook
    assert settings is not None, "the leader returns only webhooks"
    set_caller(by)
    cors: dict[str, str] = {}
    lacks_body = True
    try:
        cors = cors_headers(settings, incoming.method, incoming.headers)
        incoming = await _with_body(call, settings, incoming)
        lacks_body = incoming.method not in ("POST", *settings.methods)
        reply = (
            preflight_reply(settings, incoming.method, incoming.headers)
            or await verify_request(call, tenant, settings, incoming, webhook.now)
            or await WebhookRun(call, webhook, settings, incoming, by).run()
        )
    except ThaiyyalError as error:
        shown = _hidden_rule_error() if isinstance(error, Forbidden) else error
        reply = error_reply(shown, request.request_id)
        if isinstance(error, ApiError | Forbidden | Overloaded | RequestInvalid | TooLarge):
            await _record_rejected(
                call, settings, incoming, error.message, reply.status, lacks_body=lacks_body
            )
        if not cors:
            raise shown from None
    add_headers(reply, cors)  # Also for errors, so that the calling page can read them.
    return reply


def _public_url(call: Call) -> str:
    """Return the URL that the sender has called, which some signatures cover."""
    request, public_urls = call.request, call.node.settings.public_urls
    host = request.headers.get("Host", "")
    origin = next((url for url in public_urls if url.rstrip("/").endswith(f"//{host}")), None)
    origin = origin or next(iter(public_urls), f"{request.scheme}://{host}")
    return origin.rstrip("/") + request.raw_path


async def _with_body(call: Call, settings: WebhookSettings, incoming: WebhookRequest) -> WebhookRequest:
    """Read the body. That of a POST is always read, because it may be a challenge."""
    if incoming.method == "GET" or incoming.method not in ("POST", *settings.methods):
        return incoming
    wire_body = await call.server.bodies.read(call.request, is_open=True, allows_gzip=True)
    return incoming._replace(
        body=await call.server.bodies.decompress(call.request, wire_body), wire_body=wire_body
    )


def _hidden_rule_error() -> ApiError:
    """Return the error for a start that an access rule denies. The sender must not learn about users and rules."""
    return ApiError(
        "unavailable",
        "an access rule prevents this webhook from starting its workflow",
        what_to_do="Ask the owner of the webhook to look at its log, and then send the delivery again.",
    )


async def _record_rejected(
    call: Call,
    settings: WebhookSettings,
    incoming: WebhookRequest,
    why: str,
    status: int,
    *,
    lacks_body: bool,
) -> None:
    """Log and store a rejected delivery, without the webhook's secrets."""
    tenant, name, key = (call.parameters[each] for each in ("tenant", "name", "key"))
    secrets: list[str] | None = None
    with suppress(ThaiyyalError):  # Without the secrets, the request cannot be redacted.
        secrets = list(call.node.vault.secrets(tenant, settings.secrets).values()) if settings.secrets else []

    def event() -> Value:
        if secrets is None or len(incoming.body) > STORED_BODY_BYTES_MAX:
            return None
        return redact_request(parse_delivery(settings.signed, incoming, key).event, secrets)

    why = redact_error(why, secrets or ())
    await record_rejected(
        call, tenant, name, why, event, method=incoming.method, status=status, lacks_body=lacks_body
    )


_LISTENER_SETTINGS: Final = WebhookSettings(methods=METHODS, cors_origins=("*",))


async def _capture_test_call(call: Call, incoming: WebhookRequest, by: Caller) -> AnyReply:
    """Pass a request to the user who listens for it in the editor. A provider's challenge is answered instead."""
    settings, key = _LISTENER_SETTINGS, call.parameters["key"]
    try:
        await call.call_leader(CaptureTestCall(by.tenant, key, None))
    except NotFound:
        raise wrong_url(call, "The test URL has expired. Listen for a test call again.") from None
    set_caller(by)
    incoming = await _with_body(call, settings, incoming)
    reply = preflight_reply(settings, incoming.method, incoming.headers) or await verify_request(
        call, by.tenant, settings, incoming, clocks.wall()
    )
    if reply is None:
        if len(incoming.body) > TEST_CALL_BYTES_MAX:
            raise ApiError("too_large", f"the body of a test call is limited to {TEST_CALL_BYTES_MAX} bytes")
        try:
            event = await call.server.bodies.decode(
                len(incoming.body), lambda: codec.encode(parse_delivery(None, incoming, key).event)
            )
        except (TooManyFormFields, codec.CodecError) as error:
            raise invalid_value("the body", str(error)) from None
        await call.call_leader(CaptureTestCall(by.tenant, key, event))
        reply = Reply(as_json({"message": "The test call was received. No workflow was started."}))
    add_headers(reply, cors_headers(settings, incoming.method, incoming.headers))
    return reply
