"""The cluster's side of a join: two HTTP handlers on every node's cluster port.

A join is validated, then admitted by the leader, which consumes the token and records the member in one command, and
then signed. If it fails before signing, the new node retries with the same key and is admitted again. A certificate is
never signed for a node that was not admitted.

Limits apply to a request's size and duration, to concurrent joins, and to rejected attempts per address. Attempts that
succeed or find no leader do not count, so a hundred machines behind one address can join together.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec
from aiohttp import web
from cachetools import LRUCache

from node.errors import (
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    RequestInvalid,
    ThaiyyalError,
    Unavailable,
)
from node.identity.authority import check_node_id, key_hash
from node.identity.identity import NodeIdentity
from node.identity.join_messages import (
    CALL_BYTES_MAX,
    MEMBERS_MAX,
    WITNESS_PROTOCOL,
    JoinAdmission,
    JoinCall,
    JoinProblem,
    JoinRequest,
    JoinResponse,
)
from node.identity.join_tokens import secret_hash
from node.identity.sites import check_site
from node.system.addresses import is_loopback

log = logging.getLogger(__name__)

Admit = Callable[[JoinAdmission], Awaitable[None]]
Sign = Callable[[bytes, str], Awaitable[bytes]]
Members = Callable[[], list[tuple[str, str]]]

JOIN_TIMEOUT_S: Final = 20.0  # long enough for a leader change
_ADDRESS_CHARS_MAX: Final = 300
_TEXT_CHARS_MAX: Final = 256
_QUEUES_MAX: Final = 256
_LABELS_MAX: Final = 64


class JoinRateLimiter:
    """A token bucket per address, which allows `per_s` join attempts per second and a burst of one second.

    Time is passed in. Beyond `addresses_max`, the least recently seen address is dropped and starts afresh, which only
    costs some work.
    """

    __slots__ = ("_buckets", "_per_s")

    def __init__(self, per_s: float = 5.0, *, addresses_max: int = 4096) -> None:
        self._per_s = per_s
        self._buckets: LRUCache[str, tuple[float, float]] = LRUCache(addresses_max)  # (attempts left, time)

    def take(self, address: str, now: float) -> float:
        """Count an attempt and return 0, or return the seconds until one is allowed."""
        left = self._left(address, now)
        if left < 1.0:
            return (1.0 - left) / self._per_s
        self._set(address, left - 1.0, now)
        return 0.0

    def refund(self, address: str, now: float) -> None:
        """Undo the counting of a legitimate attempt."""
        self._set(address, min(self._capacity, self._left(address, now) + 1.0), now)

    def __len__(self) -> int:
        return len(self._buckets)

    @property
    def _capacity(self) -> float:
        return max(1.0, self._per_s)

    def _left(self, address: str, now: float) -> float:
        left, since = self._buckets.get(address, (self._capacity, now))
        return min(self._capacity, left + (now - since) * self._per_s)

    def _set(self, address: str, left: float, now: float) -> None:
        self._buckets[address] = (left, now)


class JoinServer:
    """Serves joins. Register `handle_ca` for GET `CA_PATH`, and `handle_join` for POST `JOIN_PATH`, on the mesh."""

    def __init__(
        self,
        identity: Callable[[], NodeIdentity],
        admit: Admit,
        sign: Sign,
        members: Members,
        *,
        attempts_per_s: float = 5.0,
        joins_max: int = 64,
        protocol: tuple[int, int] = (1, WITNESS_PROTOCOL),
    ) -> None:
        """Create the server.

        - `identity` returns this node's current identity.
        - `admit` calls the leader, and may raise `ThaiyyalError`.
        - `sign` returns a PEM certificate for (CSR, node id).
        - `members` returns (id, cluster address) pairs.
        - `protocol` is the lowest and highest version that the cluster supports.
        """
        self._identity = identity
        self._admit = admit
        self._sign = sign
        self._members = members
        self._limit = JoinRateLimiter(attempts_per_s)
        self._joins_max = joins_max
        self.on_refused: Callable[[str, str], None] = _ignore_refusal
        """Called with the address and code of each permanent rejection, for the audit log."""
        self._joins = 0
        self._protocol = protocol

    async def handle_ca(self, request: web.Request) -> web.Response:
        """Serve the CA certificate, which the client checks against its token's fingerprint."""
        return web.Response(body=self._identity().ca_cert, content_type="application/x-pem-file")

    async def handle_join(self, request: web.Request) -> web.Response:
        address = request.remote or ""
        loop = asyncio.get_running_loop()
        try:
            self._check_transport(request, address)
            self._take_attempt(address, loop.time())
        except ThaiyyalError as error:
            return self._refusal(error, address)
        try:
            async with asyncio.timeout(JOIN_TIMEOUT_S):
                response = await self._join(request)
        except ThaiyyalError as error:
            if _is_transient(error):
                self._limit.refund(address, loop.time())
            return self._refusal(error, address)
        except TimeoutError:
            return self._refusal(
                Unavailable(f"the join did not complete within {JOIN_TIMEOUT_S:g} s; it is safe to retry"),
                address,
            )
        self._limit.refund(address, loop.time())
        return web.Response(body=msgspec.msgpack.encode(response), content_type="application/msgpack")

    def _check_transport(self, request: web.Request, address: str) -> None:
        """Allow joins without TLS (`--insecure`) only over loopback, so that secrets stay on this machine."""
        if not request.secure and not is_loopback(address):
            raise RequestInvalid(
                "joining without TLS is allowed only on loopback", code="tls_required", status=403
            )

    def _take_attempt(self, address: str, now: float) -> None:
        if self._joins >= self._joins_max:
            raise Overloaded(f"{self._joins} nodes are joining through this node", limit="joins_max")
        wait_s = self._limit.take(address, now)
        if wait_s > 0:
            raise Overloaded(
                f"too many rejected join attempts from {address}",
                limit="attempts_per_s",
                retry_after_s=wait_s,
            )

    async def _join(self, request: web.Request) -> JoinResponse:
        self._joins += 1
        try:
            call = _decode(await _read_body(request))
            self._check(call.request)
            hash_of_key = key_hash(call.csr)
            await self._admit(JoinAdmission(secret_hash(call.secret), hash_of_key, call.request))
            certificate = await self._signed(call)
        finally:
            self._joins -= 1
        log.info(
            "a node is joining",
            extra={
                "event": "security.node_joins",
                "joining_node_id": call.request.node_id,
                "address": call.request.address,
                "role": call.request.role,
            },
        )
        identity = self._identity()
        return JoinResponse(
            node_cert=certificate,
            ca_cert=identity.ca_cert,
            gossip_keys=list(identity.gossip_keys),
            cluster_id=identity.cluster_id,
            members=self._members()[:MEMBERS_MAX],
            also_trusted=list(identity.also_trusted),
        )

    async def _signed(self, call: JoinCall) -> bytes:
        try:
            return await self._sign(call.csr, call.request.node_id)
        # a new leader has not applied the admission yet
        except NotFound as error:
            raise Unavailable(
                f"the node that signs certificates has not applied the admission yet ({error.message})"
            ) from error

    def _check(self, request: JoinRequest) -> None:
        check_node_id(request.node_id)
        lowest, highest = self._protocol
        if request.protocol < lowest or request.protocol_min > highest:
            older = "the new node" if request.protocol < lowest else "the cluster"
            raise RequestInvalid(
                f"the new node ({request.version or 'unknown version'}) supports protocol "
                f"{request.protocol_min} to {request.protocol}, but the cluster supports {lowest} to "
                f"{highest}: upgrade {older}",
                code="protocol_unknown",
            )
        host, _, port = request.address.rpartition(":")
        if len(request.address) > _ADDRESS_CHARS_MAX or not host or not _is_port(port):
            raise RequestInvalid(
                f"{request.address[:_ADDRESS_CHARS_MAX]!r} is not an address that other nodes can reach: "
                "use HOST:PORT (see --advertise)",
                code="address_invalid",
            )
        texts = [request.version, request.api_address, *(request.queues or ())]
        texts += [part for label in request.labels.items() for part in label]
        if (
            len(request.queues or ()) > _QUEUES_MAX
            or len(request.labels) > _LABELS_MAX
            or any(len(text) > _TEXT_CHARS_MAX for text in texts)
            or not 0 <= request.slots <= 1_000_000
        ):
            raise RequestInvalid(
                f"a node can have at most {_QUEUES_MAX} queues and {_LABELS_MAX} labels, each with at most "
                f"{_TEXT_CHARS_MAX} characters",
                code="member_invalid",
            )
        try:
            check_site(request.labels, role=request.role, slots=request.slots)
        except ValueError as error:
            raise RequestInvalid(str(error), code="member_invalid") from None

    def _refusal(self, error: ThaiyyalError, address: str) -> web.Response:
        code = getattr(error, "detail_code", "") or error.code
        log.warning(
            "rejected a join request",
            extra={
                "event": "security.join_refused",
                "address": address,
                "code": code,
                "reason": error.message,
            },
        )
        if not _is_transient(error):
            self.on_refused(address, code)
        problem = JoinProblem(
            code=code,
            message=error.message,
            again=_is_transient(error),
        )
        headers = {}
        if isinstance(error, Overloaded):
            headers["Retry-After"] = str(math.ceil(error.retry_after_s))
        status = error.status if isinstance(error, RequestInvalid) else error.http_status
        return web.Response(
            status=status,
            body=msgspec.msgpack.encode(problem),
            content_type="application/msgpack",
            headers=headers,
        )


def _ignore_refusal(address: str, code: str) -> None:
    """Do nothing. This is the default until the audit log is connected."""


def _is_transient(error: ThaiyyalError) -> bool:
    """Return whether a retry may succeed."""
    return isinstance(error, NotLeader | Unavailable | Overloaded | OutcomeUnknown)


def _decode(body: bytes) -> JoinCall:
    try:
        return msgspec.msgpack.decode(body, type=JoinCall)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        # The text of the error names a place in the message, never a value.
        raise RequestInvalid(
            f"cannot parse the request: {error}", code="join_unreadable", status=400
        ) from None


async def _read_body(request: web.Request) -> bytes:
    body = bytearray()
    async for chunk in request.content.iter_chunked(CALL_BYTES_MAX):
        body += chunk
        if len(body) > CALL_BYTES_MAX:
            raise RequestInvalid(
                f"the request is larger than {CALL_BYTES_MAX} bytes", code="join_too_large", status=413
            )
    return bytes(body)


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdigit() and 0 < int(text) < 65536
