"""Starts the execution for a verified webhook delivery, and waits for its response if it has one."""

from __future__ import annotations

import asyncio
import contextlib
import json
from hashlib import sha256
from typing import Final

from msgspec.structs import replace

from node.api.call import Call
from node.api.connections import error_reply
from node.api.ids import new_execution_id
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import Reply
from node.api.senders import slack, twilio
from node.api.senders.deliveries import ParsedDelivery, id_in_0_23, read_delivery
from node.api.senders.parsing import TooManyFormFields
from node.api.senders.signatures import SignatureScheme
from node.api.shared.rounded_decimals import refuse_rounded_start
from node.authorization.caller import Caller
from node.coordinator.engine import TERMINAL, ExecutionView, StartRequest
from node.coordinator.idempotency import content_digest, is_content_digest
from node.coordinator.leader.admission.waiting_clients import LIMIT as CLIENTS_WAITING
from node.errors import (
    Conflict,
    NotFound,
    Overloaded,
    RequestInvalid,
    ThaiyyalError,
)
from node.features.triggers.definition import INPUTS_BYTES_MAX, definition_of
from node.features.triggers.deliveries.queries import (
    AwaitDeliveryOutcome,
    DeliveryOutcome,
    RecordDeliveryResponse,
    RetryDelivery,
    WebhookView,
)
from node.features.triggers.deliveries.redaction import REDACTED
from node.features.triggers.deliveries.replies import accepted_reply, result_reply, step_reply
from node.features.triggers.deliveries.responses import (
    AcceptedDelivery,
)
from node.features.triggers.deliveries.starts import check_stored, is_duplicate, paused_error, start_request
from node.features.triggers.deliveries.verification import WebhookRequest
from node.features.triggers.rows import DeliveryResponse, RunClaim
from node.features.triggers.run_requests import evaluate_delivery_id
from node.features.triggers.webhooks.settings import WebhookSettings
from node.language import codec
from node.schema.feature_levels import LEVEL_0_24
from node.values.encryption import Encryptor

RESULT_WAIT_S: Final = 60.0
"""The time that a webhook waits for a `respond` step or for the workflow's result. Senders time out after 3 to 60 s."""
STORED_BODY_BYTES_MAX: Final = 2 * INPUTS_BYTES_MAX
"""The largest body that is stored for replay. JSON with whitespace is about twice the size of its value."""
_DISCONNECTED: Final = DeliveryResponse(499)


def parse_delivery(scheme: SignatureScheme | None, incoming: WebhookRequest, key: str) -> ParsedDelivery:
    """Parse a delivery, and redact the URL's secret token in it. Raises `TooManyFormFields`.

    Some proxies repeat the URL in a header, and GitHub repeats it in the body. Anyone who can read a run's inputs could
    otherwise start more runs.
    """
    headers = {name: value.replace(key, REDACTED) for name, value in incoming.headers.items()}
    body = incoming.body.replace(key.encode(), REDACTED.encode())
    return read_delivery(scheme, incoming.method, headers, incoming.query, body)


def _content_digest(delivery: ParsedDelivery, hasher: Encryptor | None) -> bytes:
    """Hash the parsed request, so that whitespace, key order and multipart boundaries make no difference.

    Encrypted data needs a `hasher`, because a plain hash would let someone guess it from the stored digest.
    """
    content = [delivery.event[part] for part in ("method", "query", "body")]
    text = json.dumps(content, sort_keys=True, default=lambda value: codec.encode(value).hex())
    return content_digest(text.encode(), hasher.digest if hasher else lambda data: sha256(data).digest())


class WebhookRun:
    """The handling of one verified delivery, from the start of its execution to the response."""

    def __init__(
        self,
        call: Call,
        webhook: WebhookView,
        settings: WebhookSettings,
        incoming: WebhookRequest,
        by: Caller,
    ) -> None:
        self._call = call
        self._webhook = webhook
        self._settings = settings
        self._incoming = incoming
        self._by = by
        self._name = call.parameters["name"]
        self._execution_id = new_execution_id()
        self._delivery_id = self._execution_id[2:]
        self._is_interactive = slack.is_interactive(incoming.headers)
        self._needs_twiml = twilio.is_from_twilio(incoming.headers) and settings.status != 204
        is_own_format = self._is_interactive or self._needs_twiml
        self._immediate = (
            DeliveryResponse(200) if is_own_format else DeliveryResponse(settings.status, "accepted")
        )
        self._waits = (settings.answer or webhook.may_respond) and not webhook.is_paused
        wait_s = slack.RESPONSE_WAIT_S if slack.is_from_slack(incoming.headers) else RESULT_WAIT_S
        self._deadline = asyncio.get_running_loop().time() + wait_s

    async def run(self) -> Reply:
        """Start the execution, and return the response. Raises an error only if the delivery is not accepted."""
        if self._webhook.is_paused and self._settings.answer:
            # Many of these senders repeat a delivery after a 202, without an ID. Each stored copy would run.
            raise paused_error("webhook", "cannot respond with the result of its workflow")
        request = await self._start_request()
        sent: DeliveryResponse | None = _DISCONNECTED
        try:
            reply, sent = await self._start_and_respond(request)
        except ThaiyyalError:
            sent = None
            raise
        finally:
            if self._waits and sent is not None:
                self._call.server.run(self._record(sent), name="webhooks.record_response")
        return reply

    async def _start_request(self) -> StartRequest:
        encryptor = await self._call.node.opening.encryptor_for_new(self._by.tenant)
        settings, incoming, webhook = self._settings, self._incoming, self._webhook
        names = settings.secrets
        secrets = list(self._call.node.vault.secrets(self._by.tenant, names).values()) if names else []
        is_upgraded = self._call.node.level() >= LEVEL_0_24  # Until then, a retry may reach an older node.
        hasher: Encryptor | None = encryptor
        if hasher is None and webhook.is_marked:
            hasher = await self._call.node.opening.encryptor_for_upload(self._by.tenant)

        def build() -> StartRequest:
            """Do all the work that grows with the size of the body, including freeing the parsed value."""
            read = parse_delivery(settings.signed, incoming, self._call.parameters["key"])
            is_stored = len(incoming.body) <= STORED_BODY_BYTES_MAX and not webhook.is_marked
            stored = codec.encode(read.event) if is_stored else b""
            if len(stored) > INPUTS_BYTES_MAX:
                stored = b""
            if stored and encryptor is not None:
                stored = encryptor.encrypt(stored)
            sent_id = read.id if is_upgraded else id_in_0_23(read.id, incoming.headers)
            if settings.skips_signature(incoming.method):  # It must not use up the ID of a signed delivery.
                sent_id = None
            elif settings.deduplicate_by is not None and (
                own_id := evaluate_delivery_id(settings.deduplicate_by, read.event, incoming.headers)
            ):
                sent_id = f"\n{own_id}"  # The IDs of senders never start with a line break.
            is_keyed = is_upgraded and read.has_idempotency_key and sent_id == read.id
            response = None if self._waits else self._immediate
            claim = RunClaim(
                None,
                None,
                delivery=self._delivery_id,
                event=stored,
                method=incoming.method,
                response=response,
                workflow=definition_of(webhook.definition).body.workflow,
            )
            request = start_request(
                self._by.tenant,
                self._name,
                webhook,
                read.event,
                sent_id,
                by=self._by,
                id=self._execution_id,
                claim=claim,
                secrets=secrets,
                content=_content_digest(read, hasher) if is_keyed else b"",
            )
            return replace(request, is_literal=True)

        try:
            request = await self._call.server.bodies.decode(len(incoming.body), build)
        except (TooManyFormFields, codec.CodecError) as error:
            raise invalid_value("the body", str(error)) from None
        await refuse_rounded_start(self._call, incoming.body, request)
        return request

    async def _start_and_respond(self, request: StartRequest) -> tuple[Reply, DeliveryResponse | None]:
        """Return the reply, and its summary for the list of deliveries. A duplicate has no entry in that list."""
        engine = self._call.node.engine
        # Without a `respond` step, one call both starts the execution and waits for it.
        waits_in_start = self._waits and not self._webhook.may_respond
        [result] = await engine.start([request], wait_s=self._time_left() if waits_in_start else 0.0)
        if isinstance(result, Overloaded) and result.limit == CLIENTS_WAITING:
            [result] = await engine.start(
                [request]
            )  # Start without waiting, so that the delivery is not lost.
        check_stored("webhook", result)
        if isinstance(result, Conflict):  # The run was skipped and logged, so the sender must not retry.
            return self._accepted(AcceptedDelivery(self._delivery_id, None, False)), self._immediate
        if is_duplicate(result):
            if is_content_digest(request.digest):
                text = "this Idempotency-Key was used for a delivery with another method, query or body"
                raise RequestInvalid(f"{text}; use a different key for this request", code=Conflict.code)
            return self._accepted(AcceptedDelivery(None, None, True)), None
        if isinstance(result, NotFound):  # A 404 would look like a wrong URL.
            raise ApiError("unavailable", result.message)
        if isinstance(result, ThaiyyalError):
            raise result
        if result.deduplicated and result.workflow_id != request.workflow_id:
            # The webhook has changed, and must not reveal or retry an execution of its former workflow.
            return self._accepted(AcceptedDelivery(None, None, True)), None
        outcome = DeliveryOutcome(result.status, result=result.final_output)
        first: str | None = self._delivery_id
        if result.deduplicated:
            is_own = result.starter is not None and result.starter.name == self._name
            first = result.starter.delivery if result.starter and is_own and request.signal is None else None
        is_retried = False
        if result.deduplicated and first is not None and self._settings.retry_failed:
            is_retried = await self._retry_if_failed(result, first)
        if self._waits and (is_retried or result.restarted_as or not waits_in_start):
            outcome = await self._await_outcome(result.id)
        reply, sent = self._reply_to(outcome, AcceptedDelivery(first, result.id, result.deduplicated))
        return reply, sent if result.id == self._execution_id or not result.deduplicated else None

    async def _retry_if_failed(self, view: ExecutionView, delivery_id: str) -> bool:
        """Retry the delivery's execution, or its last successor, if that has failed."""
        with contextlib.suppress(NotFound):
            while view.restarted_as and self._time_left():
                view = await self._call.node.engine.get(view.restarted_as)
        if view.status != "failed":
            return False
        if self._webhook.is_paused:
            raise paused_error("webhook", "does not retry failed executions")
        await self._call.call_leader(RetryDelivery(self._by.tenant, self._name, view.id, delivery_id))
        return True

    async def _await_outcome(self, execution_id: str) -> DeliveryOutcome:
        """Wait for the response or the result. The delivery is already accepted, so an error only ends the wait."""
        outcome = DeliveryOutcome("running", is_pending=True)
        with contextlib.suppress(ThaiyyalError):
            while (outcome.is_pending or outcome.restarted_as) and (wait_s := self._time_left()):
                execution_id = outcome.restarted_as or execution_id
                outcome = await self._call.call_leader(
                    AwaitDeliveryOutcome(self._by.tenant, execution_id, wait_s, self._settings.answer)
                )
        return outcome

    def _reply_to(
        self, outcome: DeliveryOutcome, accepted: AcceptedDelivery
    ) -> tuple[Reply, DeliveryResponse]:
        if (reply := step_reply(outcome)) is not None:
            return reply, DeliveryResponse(reply.status, "step")
        if self._waits and outcome.response is None:
            if self._settings.answer and (reply := result_reply(outcome, self._incoming.method)) is not None:
                return reply, DeliveryResponse(reply.status, "result")
            if outcome.status in TERMINAL and outcome.status != "completed":
                text = f"execution {accepted.execution_id} ended with the status {outcome.status}"
                reply = error_reply(ApiError("workflow_failed", text), self._call.request.request_id)
                return reply, DeliveryResponse(reply.status)
        return self._accepted(accepted), self._immediate

    def _accepted(self, accepted: AcceptedDelivery) -> Reply:
        if self._is_interactive:
            return slack.acknowledgement(is_skipped=accepted.execution_id is None and not accepted.repeated)
        if self._needs_twiml:
            return twilio.acknowledgement()
        return accepted_reply(self._settings.status, accepted)

    async def _record(self, sent: DeliveryResponse) -> None:
        with contextlib.suppress(ThaiyyalError):  # The delivery is then listed without its response.
            await self._call.call_leader(
                RecordDeliveryResponse(self._by.tenant, self._name, self._delivery_id, sent)
            )

    def _time_left(self) -> float:
        return max(self._deadline - asyncio.get_running_loop().time(), 0.0)
