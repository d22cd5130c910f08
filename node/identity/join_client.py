"""The joining node's side of a join, which turns a token and some addresses into a stored identity.

A join uses two connections. The first fetches the CA certificate from the unverified peer and sends no secret. The
certificate is accepted only if its SHA-256 matches the token. The second connection is verified against that CA, and
carries the secret. A man in the middle can block the join, but learns nothing.

A node that is killed at any point can repeat its join. Its key is stored before the request (`pending_key`), and a
cluster that has admitted this key admits it again.
"""

from __future__ import annotations

import asyncio
import hmac
import logging
import os
import random
import re
import socket
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import aiohttp
import msgspec

from gossip.errors import SettingsInvalid
from gossip.seeds import parse_seed, retry_delay_s
from node.errors import ThaiyyalError
from node.identity.authority import PEM_BYTES_MAX, fingerprint
from node.identity.identity import (
    NodeIdentity,
    check_identity,
    forget_pending_keys,
    load_identity,
    pending_key,
    store_identity,
)
from node.identity.join_messages import (
    CA_PATH,
    JOIN_PATH,
    RESPONSE_BYTES_MAX,
    JoinCall,
    JoinProblem,
    JoinRequest,
    JoinResponse,
)
from node.identity.join_tokens import JoinToken
from node.identity.tls_contexts import explain_tls_error, joining_context, speaks_no_tls
from node.system.addresses import format_address, is_loopback
from thaiyyal._transport.credentials import find_local_access

log = logging.getLogger(__name__)

__all__ = ["ADVICE_S", "JoinRefused", "JoinRequest", "JoinResult", "join_cluster"]

ADVICE_S: Final = 8.0
"""The time after which a node logs why it has not joined or is not ready. A leader usually exists within 1 s."""
CLUSTER_PORT: Final = 7411
ADDRESSES_MAX: Final = 64
_STATUS_BYTES_MAX: Final = 4 << 20
_HOST_PORT: Final = re.compile(r"[\w.:\[\]-]{1,253}:\d{1,5}", re.ASCII)
_CALL_TIMEOUT_S: Final = 25.0  # exceeds JOIN_TIMEOUT_S, as the server's error is more informative
_CONNECT_TIMEOUT_S: Final = 5.0  # also limits the CA request, so one silent address cannot use all the time

_RENEW = "create a new token by running `thaiyyal-node cluster tokens create` on a member"
_ADVICE: Final = {
    "token_unknown": f"it was mistyped, or belongs to another cluster, so {_RENEW}",
    "token_expired": _RENEW,
    "token_used": (
        f"{_RENEW} (if this node used the token and then lost its data directory, it now counts as a new node)"
    ),
    "token_role": "create a token with `thaiyyal-node cluster tokens create --role …`, or start the node with the "
    "token's role",
    "member_exists": (
        "a data directory belongs to one node: if this one is a copy, or its `security` folder was lost, "
        "start with an empty --data-dir (and remove the old node with `thaiyyal-node cluster remove`)"
    ),
    "member_removed": "a removed node cannot rejoin: start with an empty --data-dir and a new token",
}

_OWN_PKI: Final = (
    "the cluster uses certificates from an external PKI: get one for this node (`thaiyyal-node cluster "
    "certificates request`), and restart it with the same token, --tls-cert, --tls-key and --tls-ca"
)
_NO_OWN_PKI: Final = (
    "the cluster issues its own certificates: restart this node with the same token, and without "
    "--tls-cert, --tls-key and --tls-ca"
)


class JoinRefused(ThaiyyalError):
    """The node did not join. `reason` is a stable code, and the message says what to do.

    `again` means that the same command may succeed later. `place` is the cluster port (HOST:PORT) that was probably
    meant, if known.
    """

    code = "join_refused"
    definite = True
    http_status = 403

    def __init__(self, message: str, *, reason: str, again: bool = False, place: str = "") -> None:
        super().__init__(message)
        self.reason = reason
        self.again = again
        self.place = place


@dataclass(frozen=True, slots=True)
class JoinResult:
    """The stored identity, and the (id, cluster address) of the members at the time of the join."""

    identity: NodeIdentity
    members: tuple[tuple[str, str], ...]


class _TryAgain(Exception):
    """Joining through one address failed. With `is_final`, only another address, such as `place`, can succeed."""

    def __init__(
        self,
        reason: str,
        message: str,
        *,
        is_final: bool = False,
        wait_s: float | None = None,
        place: str = "",
    ) -> None:
        super().__init__(message)
        self.reason = reason
        self.is_final = is_final
        self.wait_s = wait_s
        self.place = place


async def join_cluster(
    data_dir: Path,
    *,
    addresses: Sequence[str],
    token: JoinToken,
    node_id: str,
    request: JoinRequest,
    insecure: bool = False,
    timeout_s: float = 30.0,
    default_port: int = CLUSTER_PORT,
    rng: random.Random | None = None,
    certified: Callable[[NodeIdentity], NodeIdentity] | None = None,
) -> JoinResult:
    """Join through any of `addresses` (HOST or HOST:PORT), and store the identity. Raises `JoinRefused`.

    Transient failures (no response, no leader, too many joins) are retried until `timeout_s`, but rejections are not.
    `node_id` must be stored durably before the call. `insecure` uses plain HTTP, and allows only loopback addresses.
    `certified` adds certificates from an external PKI to the identity.
    """
    loop = asyncio.get_running_loop()
    started_at, has_warned = loop.time(), False
    deadline = started_at + timeout_s
    rng = rng or random.Random()  # noqa: S311 - retry jitter
    targets = _targets(addresses, default_port, insecure=insecure)
    if request.node_id != node_id:
        raise ValueError(f"the request is for node {request.node_id}, but the joining node is {node_id}")
    if await asyncio.to_thread(load_identity, data_dir) is not None:
        raise JoinRefused(
            f"the data directory {data_dir} already belongs to a cluster member; start it without --join, "
            "or start a new node with an empty --data-dir",
            reason="already_joined",
        )
    key, csr = await asyncio.to_thread(pending_key, data_dir, node_id)
    call = JoinCall(secret=token.secret, csr=csr, request=request)
    attempt = 0
    failures: dict[str, _TryAgain] = {}  # the last one of each address
    while True:
        attempt += 1
        for target in targets:
            try:
                async with asyncio.timeout_at(deadline):
                    response = await _try_address(target, token, call, insecure=insecure)
            except _TryAgain as failure:
                failures[target] = failure
            except TimeoutError:  # overall timeout; an earlier error is more informative
                failures.setdefault(target, _TryAgain("unreachable", "it did not respond"))
            else:
                return await _store_response(
                    data_dir,
                    response,
                    target=target,
                    token=token,
                    node_id=node_id,
                    key=key,
                    certified=certified,
                )
        wait_s = max([retry_delay_s(attempt, rng), *(f.wait_s or 0.0 for f in failures.values())])
        if all(f.is_final for f in failures.values()) or loop.time() + wait_s >= deadline:
            raise _final_error(failures, timeout_s)
        if not has_warned and loop.time() + wait_s - started_at >= ADVICE_S:
            has_warned = True
            log.warning(
                "this node has not joined yet and is still trying: %s",
                _describe_failures(failures),
                extra={"event": "security.join_waits", "seconds_left": round(deadline - loop.time())},
            )
        log.log(
            logging.INFO if attempt == 1 else logging.DEBUG,
            "retrying the join",
            extra={
                "event": "security.join_retry",
                "attempt": attempt,
                "reasons": {target: str(f) for target, f in failures.items()},
            },
        )
        await asyncio.sleep(wait_s)


async def _try_address(target: str, token: JoinToken, call: JoinCall, *, insecure: bool) -> JoinResponse:
    """Try to join through one address. Raises `_TryAgain`, or `JoinRefused` if the cluster rejects the node."""
    try:
        ca_cert = await _fetch_ca(target, token, insecure=insecure)
        return await _call(target, ca_cert, call, insecure=insecure)
    except aiohttp.InvalidURL as error:
        raise _TryAgain("address_invalid", "it is not a valid HOST:PORT", is_final=True) from error
    except (aiohttp.ClientError, OSError, ssl.SSLError) as error:
        if speaks_no_tls(error) or isinstance(error, aiohttp.ClientResponseError):
            raise await _not_a_cluster_port(target, insecure=insecure) from error
        explained = explain_tls_error(error, target)
        raise _TryAgain(
            "tls" if explained else "unreachable", explained or _why_unreachable(error)
        ) from error
    except TimeoutError as error:
        raise _TryAgain("unreachable", "it did not respond") from error


async def _fetch_ca(target: str, token: JoinToken, *, insecure: bool) -> bytes:
    async with (
        _session(None if insecure else joining_context(None), _CONNECT_TIMEOUT_S) as session,
        session.get(_url(target, CA_PATH, insecure=insecure), allow_redirects=False) as response,
    ):
        body = await _read(response, PEM_BYTES_MAX)
    try:
        if response.status != 200:
            raise ValueError(f"status {response.status}")
        found = fingerprint(body)
    except ValueError as error:
        raise await _not_a_cluster_port(target, insecure=insecure) from error
    if not hmac.compare_digest(found, token.ca_fingerprint):
        raise _TryAgain(
            "wrong_cluster",
            "the token is for another cluster, or the cluster's CA has changed (the CA's fingerprint "
            "differs): check the address, and create a new token (`thaiyyal-node cluster tokens create`). "
            "If that also fails, someone is intercepting the connection. The token's secret was not sent",
            is_final=True,
        )
    return body


async def _not_a_cluster_port(target: str, *, insecure: bool) -> _TryAgain:
    """Diagnose an address that is not a cluster port, without sending it the join token.

    It is most likely a node's API, which can report its cluster port.
    """
    place = ""
    text = "it is not the cluster port of a node (`thaiyyal-node cluster members` shows it as ADDRESS)"
    if insecure:
        text = "it is not the cluster port of a node that was started with --insecure"
    try:
        async with _session(None, _CONNECT_TIMEOUT_S) as session:
            async with session.get(_url(target, CA_PATH, insecure=True), allow_redirects=False) as response:
                body = await _read(response, PEM_BYTES_MAX)
            if response.status == 200 and b"BEGIN CERTIFICATE" in body and not insecure:
                text = "that node was started with --insecure: start this one with --insecure too, or that one without"
                return _TryAgain("tls", text, is_final=True)
    except aiohttp.ClientError, OSError, TimeoutError, _TryAgain:
        pass  # whatever it is, it is no cluster port
    reported = await _probe_api(target, plain=True)
    if reported is None:
        reported = await _probe_api(target, plain=False)
    if reported is not None:
        text = "it is the API port of a node, but --join needs the cluster port"
        place = reported or f"{target.rpartition(':')[0]}:{CLUSTER_PORT}"
        text += f": --join {place}"
        if not reported:
            text += ", unless that node uses a different port (`thaiyyal-node cluster members` shows it as ADDRESS)"
    return _TryAgain("not_a_node", text, is_final=True, place=place)


async def _probe_api(target: str, *, plain: bool) -> str | None:
    """Return the cluster port that a node's API reports, "" if it needs a login, or None if it is no such API.

    Like every command, this logs in automatically to nodes that the same user runs on this machine.
    """
    access = find_local_access(f"http://{target}") if plain else None
    headers = {}
    if access is not None and access.url.startswith("http://"):
        headers["Authorization"] = f"Bearer {access.token}"
    try:
        async with (
            _session(None if plain else joining_context(None), _CONNECT_TIMEOUT_S) as session,
            session.get(
                _url(target, "/v1/status", insecure=plain), headers=headers, allow_redirects=False
            ) as response,
        ):
            if response.status == 401:
                return "" if "thaiyyal-node" in response.headers.get("WWW-Authenticate", "") else None
            status = msgspec.json.decode(await _read(response, _STATUS_BYTES_MAX))
    except aiohttp.ClientError, OSError, TimeoutError, ValueError, msgspec.DecodeError, _TryAgain:
        return None
    if response.status != 200 or not isinstance(status, dict) or "node_id" not in status:
        return None
    cluster = status.get("cluster")
    return cluster if isinstance(cluster, str) and _HOST_PORT.fullmatch(cluster) else ""


async def _call(target: str, ca_cert: bytes, call: JoinCall, *, insecure: bool) -> JoinResponse:
    async with (
        _session(None if insecure else joining_context(ca_cert), _CALL_TIMEOUT_S) as session,
        session.post(
            _url(target, JOIN_PATH, insecure=insecure),
            data=msgspec.msgpack.encode(call),
            headers={"Content-Type": "application/msgpack"},
            allow_redirects=False,
        ) as response,
    ):
        body = await _read(response, RESPONSE_BYTES_MAX)
        status, retry_after = response.status, response.headers.get("Retry-After", "")
    try:
        if status == 200:
            return msgspec.msgpack.decode(body, type=JoinResponse)
        problem = msgspec.msgpack.decode(body, type=JoinProblem)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise _TryAgain("answer_unreadable", f"its response ({status}) cannot be parsed") from error
    if problem.again or status >= 500:
        wait_s = min(float(retry_after), 10.0) if retry_after.isdigit() else None
        raise _TryAgain(problem.code, problem.message, wait_s=wait_s)
    advice = _ADVICE.get(problem.code)
    message = f"{target} rejected the join: {problem.message}"
    if advice:  # replaces the server's advice
        message = f"{message.partition(';')[0]}; {advice}"
    raise JoinRefused(message, reason=problem.code)


async def _store_response(
    data_dir: Path,
    response: JoinResponse,
    *,
    target: str,
    token: JoinToken,
    node_id: str,
    key: bytes,
    certified: Callable[[NodeIdentity], NodeIdentity] | None,
) -> JoinResult:
    if bool(response.node_cert) == (certified is not None):
        raise JoinRefused(_OWN_PKI if certified is None else _NO_OWN_PKI, reason="own_pki")
    identity = NodeIdentity(
        node_id=node_id,
        cluster_id=response.cluster_id,
        ca_cert=response.ca_cert,
        node_cert=response.node_cert,
        node_key=key,
        gossip_keys=tuple(response.gossip_keys),
        also_trusted=tuple(response.also_trusted),
    )
    try:
        if not hmac.compare_digest(fingerprint(response.ca_cert), token.ca_fingerprint):
            raise ValueError("the CA certificate does not match the token")
        if certified is not None:
            identity = certified(identity)
        check_identity(identity)
    except ValueError as error:
        raise JoinRefused(
            f"{target} admitted this node but sent an invalid response: {error}; check that node, then "
            "restart this one with the same token",
            reason="answer_invalid",
        ) from error
    await asyncio.to_thread(store_identity, data_dir, identity)
    await asyncio.to_thread(forget_pending_keys, data_dir)
    log.info(
        "this node has joined the cluster",
        extra={
            "event": "security.joined",
            "cluster_id": identity.cluster_id,
            "node_id": node_id,
            "through": target,
            "members": len(response.members),
        },
    )
    return JoinResult(identity, tuple(response.members))


def _targets(addresses: Sequence[str], default_port: int, *, insecure: bool) -> list[str]:
    if not 1 <= len(addresses) <= ADDRESSES_MAX:
        raise JoinRefused(f"specify 1 to {ADDRESSES_MAX} addresses to join", reason="address_invalid")
    targets = []
    for address in addresses:
        try:
            host, port = parse_seed(address, default_port)
        except SettingsInvalid as error:
            raise JoinRefused(str(error), reason="address_invalid") from error
        if insecure and not is_loopback(host):
            raise JoinRefused(
                f"{address} is not a loopback address: joining without TLS (--insecure) would expose the "
                "cluster's keys to the network",
                reason="tls_required",
            )
        targets.append(format_address(host, port))
    return list(dict.fromkeys(targets))


def _final_error(failures: dict[str, _TryAgain], timeout_s: float) -> JoinRefused:
    tried = _describe_failures(failures)
    reasons = {failure.reason for failure in failures.values()}
    reason = reasons.pop() if len(reasons) == 1 else "no_address_works"
    place = next((failure.place for failure in failures.values() if failure.place), "")
    if all(failure.is_final for failure in failures.values()):
        return JoinRefused(f"the node cannot join: {tried}", reason=reason, place=place)
    return JoinRefused(
        f"the node has not joined within {timeout_s:g} s: {tried} Restart it with the same token when a "
        "member is reachable there (an earlier admission stays valid), or specify another member",
        reason=reason,
        again=True,
        place=place,
    )


def _describe_failures(failures: dict[str, _TryAgain]) -> str:
    """Describe the failure of each address, ending with punctuation."""
    tried = "; ".join(f"{target}: {failure}" for target, failure in failures.items())
    return tried if tried.endswith((".", "?")) else f"{tried}."


def _why_unreachable(error: BaseException) -> str:
    cause = getattr(error, "os_error", error)
    if isinstance(cause, socket.gaierror):
        return f"the host name cannot be resolved ({cause.strerror or cause})"
    if isinstance(cause, OSError) and cause.errno:
        return os.strerror(cause.errno)
    return _first_line(error)


def _session(context: ssl.SSLContext | None, timeout_s: float) -> aiohttp.ClientSession:
    connector = aiohttp.TCPConnector(ssl=context if context is not None else True, force_close=True)
    timeout = aiohttp.ClientTimeout(total=timeout_s, connect=_CONNECT_TIMEOUT_S)
    return aiohttp.ClientSession(connector=connector, timeout=timeout, trust_env=False)


def _url(target: str, path: str, *, insecure: bool) -> str:
    return f"{'http' if insecure else 'https'}://{target}{path}"


async def _read(response: aiohttp.ClientResponse, bytes_max: int) -> bytes:
    body = bytearray()
    async for chunk in response.content.iter_chunked(65536):
        body += chunk
        if len(body) > bytes_max:
            raise _TryAgain(
                "answer_unreadable", f"its response is larger than {bytes_max} bytes", is_final=True
            )
    return bytes(body)


def _first_line(error: BaseException) -> str:
    return (str(error) or type(error).__name__).splitlines()[0]
