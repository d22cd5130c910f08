"""Runs the resolver's requests through the HTTP API's handlers, on behalf of the original caller.

Permissions, tenants, quotas, auditing, encryption and forwarding therefore work exactly as they do for the routes.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import re
from collections.abc import Callable, Coroutine, Mapping
from functools import cache, partial
from typing import Any, Final, cast
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from node.api.call import Call
from node.api.change_requests.capture import CapturedCall
from node.api.change_requests.replay import ReplayedRequest
from node.api.connections import error_reply
from node.api.requests.idempotency import idempotency_key_chars_max, idempotency_key_of
from node.api.requests.request import ApiRequest
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import ApiServer
from node.authorization.caller import acting_as
from node.authorization.permissions import Permission
from node.errors import OutcomeUnknown, ThaiyyalError, TooLarge, Unavailable
from node.features.graphql.background import GraphqlResolverService
from node.features.graphql.cursors import cursor_of, log_name
from node.features.graphql.queries import PollChanges
from node.features.graphql.resolver import limits, messages
from node.features.graphql.resolver.messages import (
    CURSOR_OPERATION,
    GraphqlJob,
    JobDone,
    OperationBatch,
    OperationRequest,
    SubscriptionSpec,
)

_PATH_PARAMETER: Final = re.compile(r"\{(\w+)\}")
# for the trace span of a mutation
_FORWARDED_HEADERS: Final = ("traceparent", "tracestate", "Host", "User-Agent")
_WAITS: Final = re.compile(r"(^|&)wait_s=")
_KEY_CHARS_MAX: Final = idempotency_key_chars_max - 2
_APPROVAL_LOCATION: Final = b"Location: /v1/decisions/"

Work = Callable[[], Coroutine[Any, Any, None]]


@Route("GET /v1/changes", "followChanges", Permission.READ, {200: ""}, resource="Some")
async def get_changes_cursor(call: Call) -> AnyReply:
    """Return the current changes cursor to a caller who may follow changes. This route has no URL of its own."""
    cursor = cursor_of(
        log_name(call.node.service(GraphqlResolverService).cluster_id, call.caller.epoch),
        (await call.call_leader(PollChanges())).log_index,
    )
    return Reply(as_json({"cursor": cursor}))


class _Routes(dict[str, Route]):
    """The routes of one server, keyed by operation name."""


def route_of(server: ApiServer, operation: str) -> Route:
    """Return the route of an operation. Raises `KeyError`."""
    routes = server.singleton(_Routes)
    if not routes:
        routes |= {each.name: each for each in server.router.routes if not each.is_envelope}
        routes[CURSOR_OPERATION] = get_changes_cursor
    return routes[operation]


def inner_call(call: Call, request: OperationRequest, headers: Mapping[str, str] | None = None) -> Call:
    """Return the call for `request`, as if the caller had sent it directly."""
    route = route_of(call.server, request.operation)
    form, names = _path_of(route.path)
    target = form.format(*[quote(part, safe="") for part in request.path])
    if request.query:
        target += f"?{request.query}"
    kind = request.content_type if request.body else ""
    stored = CapturedCall(
        route.name, route.method, target, kind, request.body, tuple(headers.items()) if headers else ()
    )
    caller = call.caller
    if caller.permission or request.wants_masks:
        caller = replace(caller, permission="", wants_masks=caller.wants_masks or request.wants_masks)
    sent = ReplayedRequest(stored, caller.request_id)
    sent.remote = caller.address
    return Call(
        cast(ApiRequest, sent), route, dict(zip(names, request.path, strict=True)), call.server, caller
    )


@cache
def _path_of(path: str) -> tuple[str, list[str]]:
    return _PATH_PARAMETER.sub("{}", path), _PATH_PARAMETER.findall(path)


class GraphqlApiBridge:
    """Runs the HTTP API operations of one GraphQL job.

    `statuses` collects the statuses of failed replies, and `mutations` counts the mutations that were started.
    """

    def __init__(self, call: Call) -> None:
        self._call = call
        self.statuses: set[int] = set()
        self.mutations = 0
        self._bytes = 0

    async def resolve(self, job: GraphqlJob) -> JobDone | SubscriptionSpec:
        """Run a job in the resolver process.

        If the process is lost, raises `Unavailable`, or `OutcomeUnknown` if a mutation had already started.
        """
        call = self._call
        job = replace(job, request_id=call.caller.request_id)
        try:
            outcome = await call.node.service(GraphqlResolverService).run_job(
                job, self._run_batch, call.server.document
            )
        except Unavailable as error:
            if not self.mutations:
                raise
            raise OutcomeUnknown(
                f"{self.mutations} of the mutations ran, and then: {error.message}"
            ) from None
        if self.mutations and isinstance(outcome, JobDone) and outcome.results[0].data == b"null":
            errors = msgspec.json.decode(outcome.results[0].errors)
            advice = (
                f"{self.mutations} of the mutations ran, and the later ones did not. Check the state with a "
                "query before you retry."
            )
            errors[0]["extensions"]["what_to_do"] = advice
            return replace(outcome, results=[replace(outcome.results[0], errors=msgspec.json.encode(errors))])
        return outcome

    async def _run_batch(self, batch: OperationBatch) -> list[messages.OperationReply]:
        replies: list[messages.OperationReply | None] = [None] * len(batch.requests)

        async def run_request(index: int) -> None:
            replies[index] = self._as_message(await self._reply(batch.requests[index]))

        if batch.timeout_s is None or batch.timeout_s > 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(batch.timeout_s):
                    if len(replies) == 1:
                        with acting_as(self._call.caller):
                            await run_request(0)
                    else:
                        await self._run_concurrently(
                            batch.requests, [partial(run_request, at) for at in range(len(replies))]
                        )
        if None in replies:
            text = (
                f"this was not read within the query time limit of {limits.query_s_max:g} s (limit: "
                "query_s_max)"
            )
            late = self._as_message(self._error_reply(ApiError("too_slow", text)))
            return [late if each is None else each for each in replies]
        return cast(list[messages.OperationReply], replies)

    async def _run_concurrently(self, requests: list[OperationRequest], works: list[Work]) -> None:
        """Run the requests as a batch. Long polls run separately, so that they do not delay the others."""
        waits = [_WAITS.search(each.query) is not None for each in requests]
        if not any(waits):
            await self._call.node.engine.together(works)
            return
        async with asyncio.TaskGroup() as tasks:
            for work in itertools.compress(works, waits):
                tasks.create_task(work(), name="graphql.waits")
            await self._call.node.engine.together(
                [work for work, it in zip(works, waits, strict=True) if not it]
            )

    async def _reply(self, request: OperationRequest) -> AnyReply:
        call = self._call
        try:
            if request.mutation < 0:
                return await self._read(request)
            if request.mutation:
                await call.server.guard.charge_extra_request(call.credentials)
            inner = inner_call(call, request, self._headers(request))
        except ThaiyyalError as error:
            return self._error_reply(error)
        self.mutations += 1
        return await call.server.dispatch_inner(inner)

    async def _read(self, request: OperationRequest) -> AnyReply:
        """Run a read. Raises `TooLarge` once `read_bytes_max` is exceeded, even if the read started before that."""
        if self._bytes <= limits.read_bytes_max:
            reply = await self._call.server.dispatch_inner(inner_call(self._call, request))
            if self._bytes <= limits.read_bytes_max:
                return reply
        raise TooLarge(
            f"the query has read {self._bytes} bytes (limit: read_bytes_max={limits.read_bytes_max})"
        )

    def _headers(self, request: OperationRequest) -> dict[str, str]:
        """Return the headers for a mutation, with a derived idempotency key. Raises `ApiError`."""
        given = self._call.request.headers
        headers = {name: given[name] for name in _FORWARDED_HEADERS if name in given}
        is_socket = self._call.request.method != "POST"
        if is_socket and request.lacks_key:
            raise ApiError(
                "invalid_value",
                "over a WebSocket, this mutation needs an idempotency key, because clients resend it after a reconnect",
                what_to_do="Add a unique `idempotencyKey` or `key` argument, or send the mutation with HTTP POST.",
            )
        key = None if is_socket else idempotency_key_of(self._call, None)
        if key is not None and not request.has_key:
            if len(key) > _KEY_CHARS_MAX:
                raise invalid_value(
                    "Idempotency-Key",
                    f"must have at most {_KEY_CHARS_MAX} characters here, because `/0` is appended",
                )
            key = f"{key}/{request.mutation}"
            is_bare = re.fullmatch(r"[!#-~]+", key) is not None
            headers["Idempotency-Key"] = key if is_bare else '"{}"'.format(re.sub(r'(["\\])', r"\\\1", key))
        return headers

    def _error_reply(self, error: ThaiyyalError) -> Reply:
        return error_reply(error, self._call.caller.request_id)

    def _as_message(self, reply: AnyReply) -> messages.OperationReply:
        if not isinstance(reply, Reply):  # the node is stopping
            reply = self._error_reply(Unavailable("the node did not respond"))
        self._bytes += len(reply.body)
        if reply.status >= 400:
            self.statuses.add(reply.status)
        return messages.OperationReply(
            reply.status, reply.body, reply.status == 202 and _APPROVAL_LOCATION in reply.headers
        )
