"""The routes that receive events (/v1/events) and webhook deliveries (/v1/hooks).

A webhook's URL contains an unguessable token, which authenticates the sender. If the sender signs its deliveries, the
signature is verified over the raw bytes. Redeliveries are deduplicated by the sender's own delivery ID.

A user who sets up a webhook looks at the sender's dashboard, which shows our response, and at `schedules log`. Both
therefore explain errors, and rejected deliveries are stored so that they can be replayed.
"""

from __future__ import annotations

import contextlib
import hmac
import re
from collections.abc import Callable
from functools import partial
from hashlib import sha256
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from node.api.change_requests.body_classification import input_subject_digests
from node.api.change_requests.capture import BodyClassification
from node.api.connections import error_reply
from node.api.ids import new_execution_id
from node.api.openapi.schema import CREATE_PROBLEMS
from node.api.responses.json_types import render
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.render import value_json
from node.api.responses.replies import AnyReply, Reply, as_json, header_lines
from node.api.router import Route
from node.api.senders import slack
from node.api.senders.challenges import challenge_reply
from node.api.senders.cloud_events import CloudEvent, EventInvalid, read_events
from node.api.senders.deliveries import ParsedDelivery, read_delivery
from node.api.senders.parsing import TooManyFormFields, header_map
from node.api.senders.signatures import SignatureInvalid, SignatureScheme, check_scheme, verify_signature
from node.api.server import Call
from node.authorization.permissions import Permission
from node.caller import Caller, set_caller
from node.cluster.payloads.queries import GetInputClassification
from node.coordinator.interface.leader import LIMIT as CLIENTS_WAITING
from node.coordinator.interface.views import TERMINAL, ExecutionView, StartRequest
from node.errors import (
    Conflict,
    Forbidden,
    NotFound,
    Overloaded,
    Problem,
    RequestInvalid,
    ThaiyyalError,
    TooLarge,
    Unavailable,
)
from node.features.triggers.definition import INPUTS_BYTES_MAX, definition_of, secret_names
from node.features.triggers.deliveries.queries import (
    EventMatch,
    FindSchedulesByEvent,
    GetWebhook,
    RecordRejectedDelivery,
    WebhookView,
)
from node.features.triggers.deliveries.responses import (
    AcceptedDelivery,
    AcceptedEvent,
    AcceptedEvents,
    EventOutcome,
)
from node.features.triggers.rows import RunClaim
from node.features.triggers.run_lifecycle import PAUSED_PREFIX
from node.features.triggers.run_requests import run_request
from node.language import codec
from node.language.values import Bytes, Value
from node.telemetry.trace_ids import current_trace
from node.values.classified_format import DataClasses, merge_classes
from node.values.data_subjects import merge_digests as of_all
from node.values.json_references import has_json_references, with_json_references

EVENTS_MAX: Final = 100
RESULT_WAIT_S: Final = 60.0
"""The time that a webhook with `answer` waits for its workflow. Senders time out after 3 to 60 s."""
WRONG_PER_S_MAX: Final = 5.0
"""The rate limit for invalid webhook URLs per client address, like that for failed logins."""
START_BATCH_MAX: Final = 100
START_BATCH_BYTES_MAX: Final = 8 * 1024 * 1024
"""The size limit of a batch of starts for the leader, assuming that each contains the whole request body."""
STORED_BODY_BYTES_MAX: Final = 2 * INPUTS_BYTES_MAX
"""The largest body that is stored for replay. JSON with whitespace is about twice the size of its value."""
REFUSED_PER_S_MAX: Final = 1.0
"""The rate limit for storing a schedule's rejected deliveries, because each one is a log entry."""
PAUSED_RETRY_S: Final = 60
"""The `Retry-After` of a paused schedule. Only a person can resume it, so an immediate retry is pointless."""


def _paused_error(why: str) -> ApiError:
    """Return the 503 of a paused schedule. The sender does not learn who paused it, or for what reason."""
    return ApiError(
        "unavailable",
        f"the schedule is paused, and {why}",
        headers={"Retry-After": str(PAUSED_RETRY_S)},
        what_to_do="Send it again after an operator has run `thaiyyal-node schedules resume NAME`.",
    )


def _check_stored(result: ExecutionView | ThaiyyalError) -> None:
    """Raise an error with status 503 if a paused schedule did not store a delivery or event."""
    if not isinstance(result, Conflict | Overloaded) or not result.message.startswith(PAUSED_PREFIX):
        return
    if isinstance(result, Overloaded):
        raise _paused_error("its backlog is full")
    # Below feature level 20, the leader skips the delivery and logs that. An ApiError would be logged a second time.
    text = (
        "the schedule is paused, and cannot store a backlog until all nodes are upgraded; send it again later"
    )
    raise Unavailable(text, retry_after_s=PAUSED_RETRY_S)


# ---- events ------------------------------------------------------------------------------------------------------


async def _parse_and_match_events(call: Call, body: bytes) -> tuple[list[CloudEvent], list[EventMatch]]:
    """Return the events in a request body and the schedules that they start. Raises `ApiError`."""
    headers = header_map(call.request.headers.items())
    try:
        events = await call.server.bodies.decode(
            len(body), partial(read_events, headers, body, batch_max=EVENTS_MAX)
        )
    except EventInvalid as error:
        problem = Problem(path=error.path, message=error.message)
        raise ApiError("invalid_value", str(error), problems=[problem]) from None
    found = await call.call_leader(
        FindSchedulesByEvent(call.caller.tenant, [(event.type, event.source) for event in events])
    )
    return events, found


async def _classify_events(call: Call, body: bytes) -> BodyClassification:
    """Classify the whole body with the data classes and subjects of all inputs that are derived from it."""
    if not call.node.opening.may_have_marks(call.caller.tenant, or_unheard=True):
        return BodyClassification()
    events, found = await _parse_and_match_events(call, body)
    classes: DataClasses = ()
    subjects = b""
    for each in found:
        schedule = definition_of(each.definition).body
        with contextlib.suppress(NotFound, RequestInvalid):  # Only this run will be rejected.
            if (
                classification := await call.call_leader(
                    GetInputClassification(call.caller.tenant, None, schedule.workflow, schedule.version)
                )
            ) is None:
                continue
            classes = merge_classes(classes, *classification.inputs.values())
            build = partial(_event_start_request, call.caller, each, events[each.event], new_execution_id())
            if isinstance(request := await call.server.bodies.decode(len(body), build), StartRequest):
                subjects = of_all(subjects, await input_subject_digests(call, classification, request.inputs))
    return BodyClassification({(): classes}, subjects)


@Route(
    "POST /v1/events",
    "sendEvents",
    Permission.START,
    statuses=(202,),
    any_body=True,
    problems=CREATE_PROBLEMS,
    classify_body=_classify_events,
)
async def send_events(call: Call) -> AcceptedEvents:
    """Send CloudEvents 1.0 in binary or structured mode, or in a batch of up to 100.

    Each schedule with a matching `"when": {"event": …}` starts a run. Events with the same `source` and `id` are
    deduplicated. A paused schedule stores the event and runs it after `resume`. If its backlog is full, the response is
    503.
    """
    body = await call.any_body()
    events, found = await _parse_and_match_events(call, body)
    runs_by_event: list[list[EventOutcome]] = [[] for _ in events]
    batch_size = min(max(START_BATCH_BYTES_MAX // (len(body) or 1), 1), START_BATCH_MAX)
    refusal: ApiError | None = None
    for first in range(0, len(found), batch_size):
        batch = found[first : first + batch_size]
        size = len(body) * len(batch)
        try:
            outcomes = await _start_by_events(call, [(each, events[each.event]) for each in batch], size)
        except ApiError as error:  # One paused or broken schedule must not block the others.
            refusal = refusal or error
            continue
        for each, outcome in zip(batch, outcomes, strict=True):
            if each.is_seen:
                runs_by_event[each.event].append(outcome)
    if refusal is not None:
        raise refusal
    return [
        AcceptedEvent(event.id, event.source, runs) for event, runs in zip(events, runs_by_event, strict=True)
    ]


async def _start_by_events(
    call: Call, found: list[tuple[EventMatch, CloudEvent]], size: int
) -> list[EventOutcome]:
    """Start a run for each event and return the outcomes.

    Raises an error if the sender must retry. The runs that have started are then deduplicated.
    """
    ids = [new_execution_id() for _ in found]

    def build() -> list[StartRequest | ThaiyyalError]:
        return [
            _event_start_request(call.caller, one, event, id)
            for (one, event), id in zip(found, ids, strict=True)
        ]

    requests = await call.server.bodies.decode(size, build)
    started = iter(
        await call.node.engine.start([each for each in requests if isinstance(each, StartRequest)])
    )
    results = [next(started) if isinstance(each, StartRequest) else each for each in requests]
    outcomes = []
    for (one, event), result in zip(found, results, strict=True):
        _check_stored(result)
        if isinstance(result, ExecutionView):
            outcome = EventOutcome(one.name, result.id, repeated=result.deduplicated)
        elif _is_duplicate(result):
            outcome = EventOutcome(one.name, None, repeated=True)
        elif isinstance(result, Conflict):  # The run was skipped and logged.
            outcome = EventOutcome(one.name, None, reason=result.message)
        elif isinstance(result, RequestInvalid | NotFound):
            await _record_rejected(call, call.caller.tenant, one.name, result.message, event.as_value)
            if isinstance(result, NotFound):  # The text names no workflow, because the sender may not see it.
                raise ApiError(
                    "unavailable",
                    "the workflow of a schedule for this event is missing",
                    what_to_do="Register the workflow or delete the schedule, and then send the event again.",
                )
            outcome = EventOutcome(one.name, None, reason=result.message)
        else:
            raise result
        outcomes.append(outcome)
    return outcomes


def _event_start_request(
    by: Caller, found: EventMatch, event: CloudEvent, id: str
) -> StartRequest | ThaiyyalError:
    sent_id = f"{event.source}\n{event.id}"  # Neither can contain a line break.
    try:
        return _start_request(by.tenant, found.name, found, event.as_value(), sent_id, by=by, id=id)
    except RequestInvalid as error:
        return error


def _is_duplicate(result: ExecutionView | ThaiyyalError) -> bool:
    """Return whether the delivery already started a run when the schedule had a different workflow."""
    return isinstance(result, RequestInvalid) and result.detail_code == Conflict.code


_UNSCHEDULED_CLAIM: Final = RunClaim(None, None)


def _start_request(
    tenant: str,
    name: str,
    found: WebhookView | EventMatch,
    event: Any,
    sent_id: str | None,
    *,
    by: Caller,
    id: str,
    claim: RunClaim = _UNSCHEDULED_CLAIM,
) -> StartRequest:
    """Build the start request for a delivery or event. It can be called from any thread.

    `sent_id` is the sender's ID, which is used for deduplication. Raises `RequestInvalid`.
    """
    definition = definition_of(found.definition)
    request = run_request(
        tenant,
        name,
        definition,
        found.inputs or b"",
        time=found.now,
        since=min(found.since, found.now),
        claim=claim,
        deadline=found.now + definition.finish_within_s if definition.finish_within_s else 0.0,
        event=event,
        key=f"{name}/{sha256(sent_id.encode('utf-8', 'replace')).hexdigest()[:40]}" if sent_id else None,
        by=by,
        id=id,
    )
    # With a constant digest, the same ID is a duplicate even if the content differs.
    return replace(request, digest=b"sent", trace=current_trace.get())


# ---- webhooks ----------------------------------------------------------------------------------------------


_PATH: Final = "/v1/hooks/{tenant}/{name}/{key}"
_PROBLEMS: Final = (400, 401, 404, 408, 413, 415, 422, 429, 502, 503, 507)


@Route(
    f"POST {_PATH}",
    "sendToHook",
    Permission.OPEN,
    {200: "", 202: AcceptedDelivery},
    any_body=True,
    problems=_PROBLEMS,
)
async def receive_webhook(call: Call) -> AnyReply:
    """Send a delivery to a webhook: JSON, a form, text or a file.

    The response is 202 once the delivery is durably accepted. With `"answer": true`, it is the workflow's result if the
    workflow ends within a minute. A paused schedule stores the delivery and runs it after `resume`. It responds with
    503 instead if its backlog is full or if it has `"answer": true`. A Slack command or interaction gets an empty 200
    instead of 202, and waits at most 2 seconds for the result.
    """
    return await _deliver(call)


@Route(f"GET {_PATH}", "askHook", Permission.OPEN, {200: ""}, content="text/plain", problems=_PROBLEMS)
async def verify_webhook_url(call: Call) -> AnyReply:
    """Respond to the challenge with which some senders verify a webhook URL. GET never starts a run."""
    return await _deliver(call)


@Route(
    f"OPTIONS {_PATH}", "askHookOptions", Permission.OPEN, {200: ""}, content="text/plain", problems=_PROBLEMS
)
async def verify_cloudevents_url(call: Call) -> AnyReply:
    """Respond to the handshake with which CloudEvents senders verify a webhook URL."""
    return await _deliver(call)


class WebhookRequest(NamedTuple):
    """An HTTP request to a webhook URL."""

    method: str
    headers: dict[str, str]
    query: str
    body: bytes


async def _deliver(call: Call) -> AnyReply:
    tenant, name = call.parameters["tenant"], call.parameters["name"]
    webhook = await _authenticate_webhook(call, tenant, name)
    request, caller = call.request, call.caller
    by = Caller(f"hook:{name}", tenant, "", "hook", caller.address, caller.request_id)
    set_caller(by)
    query = request.rel_url.raw_query_string
    incoming = WebhookRequest(request.method, header_map(request.headers.items()), query, b"")
    try:
        if incoming.method == "POST":
            incoming = incoming._replace(body=await call.any_body())
        reply = await _verify_request(call, webhook, incoming, by)
        return await _start_run(call, webhook, incoming, by) if reply is None else reply
    except (ApiError, Forbidden, Overloaded, RequestInvalid, TooLarge) as error:
        await _record_rejected(
            call,
            tenant,
            name,
            error.message,
            partial(_rejected_event, webhook, incoming, call.parameters["key"]),
        )
        if isinstance(error, Forbidden):  # The sender must not learn the names of users and rules.
            raise ApiError(
                "unavailable",
                "an access rule prevents this webhook from starting its workflow",
                what_to_do="Ask the owner of the webhook to look at its log, and then send the delivery again.",
            ) from None
        raise


def _rejected_event(webhook: WebhookView, incoming: WebhookRequest, key: str) -> Value:
    """Return the event to store for a rejected delivery, or None if it is too large. Raises `TooManyFormFields`."""
    if len(incoming.body) > STORED_BODY_BYTES_MAX:
        return None
    return _parse_delivery(definition_of(webhook.definition).body.when.get("signed"), incoming, key).event


def _parse_delivery(scheme: SignatureScheme | None, incoming: WebhookRequest, key: str) -> ParsedDelivery:
    """Parse a delivery, and redact the URL's secret token in it. Raises `TooManyFormFields`.

    Some proxies repeat the URL in a header, and GitHub repeats it in the body. Anyone who can read a run's inputs could
    otherwise start more runs.
    """
    headers = {name: value.replace(key, _REDACTED) for name, value in incoming.headers.items()}
    body = incoming.body.replace(key.encode(), _REDACTED.encode())
    return read_delivery(scheme, incoming.method, headers, incoming.query, body)


_REDACTED: Final = "***"


async def _authenticate_webhook(call: Call, tenant: str, name: str) -> WebhookView:
    """Return the webhook if the URL's token is correct.

    Raises the same 404 error whichever part of the URL is wrong, and `Overloaded` after too many wrong URLs.
    """
    try:
        webhook = await call.call_leader(GetWebhook(tenant, name))
        key = call.parameters["key"].encode("utf-8", "replace")
        if hmac.compare_digest(codec.decode(webhook.key).encode(), key):
            return webhook
    except NotFound:
        pass
    rate_key = f"requests to unknown webhook URLs from {call.caller.address}"
    call.server.rate_limiter.take(rate_key, WRONG_PER_S_MAX, limit="wrong_per_s_max")
    raise ApiError(
        "not_found",
        "there is no webhook at this URL",
        what_to_do="Copy the URL again from `thaiyyal-node schedules show NAME`.",
    )


async def _verify_request(
    call: Call, webhook: WebhookView, incoming: WebhookRequest, by: Caller
) -> AnyReply | None:
    """Return None for an authentic delivery, or the response to a verification request. Raises `ApiError`."""
    when = definition_of(webhook.definition).body.when
    try:
        try:
            return _verify_with_secrets(
                when.get("signed"), await _signing_secrets(call, by.tenant, when), incoming, webhook.now
            )
        except SignatureInvalid:  # A node without a replica may have an outdated secret.
            await call.node.vault.catch_up(by.tenant)
            return _verify_with_secrets(
                when.get("signed"), await _signing_secrets(call, by.tenant, when), incoming, webhook.now
            )
    except TooManyFormFields as error:
        raise invalid_value("the query", str(error)) from None
    except SignatureInvalid as error:
        raise ApiError("signature_invalid", str(error)) from None


def _verify_with_secrets(
    scheme: SignatureScheme | None, secrets: list[str], incoming: WebhookRequest, now: float
) -> Reply | None:
    """Do `_verify_request` with the given secrets. Raises `TooManyFormFields`, `SignatureInvalid` or `ApiError`."""
    result = challenge_reply(scheme, secrets, *incoming, now)
    if result is not None:
        return result
    if incoming.method != "POST":
        if incoming.method in ("GET", "HEAD") and not incoming.query:  # A person or sender tests the URL.
            return Reply(b"This address is right. Send to it by POST.\n", content_type=_TEXT)
        raise ApiError("method_not_allowed", "send the request with POST", headers={"Allow": "POST"})
    if scheme is not None:
        verify_signature(scheme, secrets, incoming.headers, incoming.body, now)
    return None


async def _signing_secrets(call: Call, tenant: str, when: dict[str, Any]) -> list[str]:
    """Return the secrets that deliveries may be signed with. Raises a 503 error if none is available."""
    names, vault = secret_names(when), call.node.vault
    if not names:
        return []
    found = vault.secrets(tenant, names)
    if len(found) < len(names):
        await vault.catch_up(tenant)
        found = vault.secrets(tenant, names)
    if not found:
        text = (
            f"the secret {names[0]!r} no longer exists; create it with: thaiyyal-node secrets set {names[0]}"
        )
        raise ApiError("unavailable", text)
    return [found[name] for name in names if name in found]


async def check_secrets(call: Call, when: dict[str, Any]) -> None:
    """Check that a signed webhook's secrets exist and fit its signature scheme, before it is saved.

    Raises `ApiError` or `Unavailable`.
    """
    tenant, names, vault = call.caller.tenant, secret_names(when), call.node.vault
    if not names:
        return
    await vault.catch_up(tenant)
    found = vault.secrets(tenant, names)
    for name in names:
        if name in vault.links(tenant):
            text = (
                f"the secret {name!r} is linked to an external store, so only steps can read it; store its "
                f"value with: thaiyyal-node secrets set {name}"
            )
            raise invalid_value("when.secret", text)
        if name not in found:
            text = f"there is no secret {name!r}; create it first: thaiyyal-node secrets set {name}"
            raise invalid_value("when.secret", text)
    try:
        check_scheme(when["signed"], list(found.values()))
    except ValueError as error:
        raise invalid_value("when.secret", str(error)) from None


async def _start_run(call: Call, webhook: WebhookView, incoming: WebhookRequest, by: Caller) -> AnyReply:
    when = definition_of(webhook.definition).body.when
    if webhook.is_paused and when.get("answer"):
        # Many of these senders repeat a delivery after a 202, without an ID. Each stored copy would run.
        raise _paused_error("cannot respond with the result of its workflow")
    encryptor = await call.node.opening.encryptor_for_new(by.tenant)
    id = new_execution_id()
    name, delivery = call.parameters["name"], id[2:]

    def build() -> StartRequest:
        """Do all the work that grows with the size of the body, including freeing the parsed value."""
        read = _parse_delivery(when.get("signed"), incoming, call.parameters["key"])
        stored = (
            codec.encode(read.event)
            if len(incoming.body) <= STORED_BODY_BYTES_MAX and not webhook.is_marked
            else b""
        )
        if len(stored) > INPUTS_BYTES_MAX:
            stored = b""
        if stored and encryptor is not None:
            stored = encryptor.encrypt(stored)
        claim = RunClaim(None, None, delivery=delivery, event=stored)
        request = _start_request(by.tenant, name, webhook, read.event, read.id, by=by, id=id, claim=claim)
        return replace(request, is_literal=True)

    try:
        request = await call.server.bodies.decode(len(incoming.body), build)
    except (TooManyFormFields, codec.CodecError) as error:
        raise invalid_value("the body", str(error)) from None
    result_wait_s = slack.RESPONSE_WAIT_S if slack.is_from_slack(incoming.headers) else RESULT_WAIT_S
    wait_s = result_wait_s if when.get("answer") else 0.0
    [result] = await call.node.engine.start([request], wait_s=wait_s)
    if isinstance(result, Overloaded) and result.limit == CLIENTS_WAITING:
        wait_s = 0.0  # Too many clients are waiting. Start without waiting, so that the delivery is not lost.
        [result] = await call.node.engine.start([request])
    _check_stored(result)
    if isinstance(result, Conflict):  # The run was skipped and logged, so the sender must not retry.
        return _accepted_reply(incoming, delivery, None)
    if _is_duplicate(result):
        return _accepted_reply(incoming, None, None, repeated=True)
    if isinstance(result, NotFound):  # A 404 would look like a wrong URL.
        raise ApiError("unavailable", result.message)
    if isinstance(result, ThaiyyalError):
        raise result
    if wait_s and result.status in TERMINAL and not has_json_references(result.final_output or b""):
        return _result_reply(call, result)  # Only without payload references, which a sender could not fetch.
    first = result.starter.delivery if result.starter is not None else delivery
    return _accepted_reply(incoming, first, result.id, repeated=result.deduplicated)


def _accepted_reply(
    incoming: WebhookRequest, delivery: str | None, execution_id: str | None, *, repeated: bool = False
) -> Reply:
    if slack.is_interactive(incoming.headers):
        return slack.acknowledgement(is_skipped=execution_id is None and not repeated)
    return Reply(as_json(render(AcceptedDelivery(delivery, execution_id, repeated))), status=202)


_TEXT: Final = "text/plain; charset=utf-8"
_MEDIA_TYPE: Final = re.compile(r"[\w.+-]{1,100}/[\w.+-]{1,100}(?:; ?charset=[\w-]{1,40})?", re.ASCII)
_SANDBOX: Final = header_lines({"Content-Security-Policy": "sandbox"})
"""The header that stops an HTML result from running with this server's origin."""


def _result_reply(call: Call, view: ExecutionView) -> Reply:
    """Return a workflow's result: a string as text, a file with its media type, and anything else as JSON."""
    if view.status != "completed":
        error = ApiError("workflow_failed", f"execution {view.id} ended with the status {view.status}")
        return error_reply(error, call.request.request_id)
    encoded = view.final_output or codec.encode(None)
    value: Value = codec.decode(with_json_references(encoded))
    if value is None:
        return Reply(b"", content_type=_TEXT)
    if type(value) is str:
        return Reply(value.encode("utf-8", "replace"), content_type=_TEXT)
    if type(value) is Bytes:
        is_type = value.type is not None and _MEDIA_TYPE.fullmatch(value.type)
        kind = str(value.type) if is_type else "application/octet-stream"
        return Reply(value.data, content_type=kind, headers=_SANDBOX)
    return Reply(value_json(encoded) + b"\n")


async def _record_rejected(call: Call, tenant: str, name: str, why: str, event: Callable[[], Value]) -> None:
    """Log and store a rejected delivery, so that the schedule's owner can see and replay it."""
    try:
        call.server.rate_limiter.take(
            f"rejected deliveries to {tenant}/{name}", REFUSED_PER_S_MAX, limit="refused_per_s_max"
        )
        stored: bytes | None = None
        with contextlib.suppress(TooManyFormFields, codec.CodecError):
            value = event()
            stored = codec.encode(value) if value is not None else None
        if stored is not None and len(stored) > INPUTS_BYTES_MAX:
            stored = None
        await call.call_leader(RecordRejectedDelivery(tenant, name, new_execution_id()[2:], stored, why))
    except ThaiyyalError:
        pass  # The sender gets the original error in any case.
