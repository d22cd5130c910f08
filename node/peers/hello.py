"""The handshake messages of a peer connection, and their validation. The module does no I/O.

The dialler sends `PeerHello`. The other side responds with `PeerWelcome`, or sends `PeerRefusal` and closes. With TLS,
certificates have already proven the ids, and the hello only has to match them.
"""

from __future__ import annotations

import re
from typing import Final

import msgspec
from msgspec import Struct

HELLO_BYTES_MAX: Final = 4096
NODE_ID_LENGTH_MAX: Final = 64
_TEXT_LENGTH_MAX: Final = 256
OLDEST_PEER: Final = (0, 23)
"""The major and minor version of the last release. Earlier releases have the same peer protocol, but other messages."""


class LocalNode(Struct, frozen=True):
    """The identity that this node presents in handshakes. `instance` is random, and changes with every restart."""

    node_id: str
    cluster_id: str
    version: str
    instance: str
    tls: bool


class PeerHello(Struct, frozen=True, array_like=True):
    """The dialler's introduction. Add new fields last, with defaults."""

    protocol_min: int
    protocol_max: int
    cluster_id: str
    node_id: str
    version: str
    cls: str
    to: str
    """The id of the node that the dialler expects to reach."""
    instance: str
    """A random id per process. A change means that the peer has restarted."""
    link: str
    """The random id of this connection."""
    without: str = ""
    """The id of a connection that the dialler has lost, even if the other side still has it."""


class PeerWelcome(Struct, frozen=True, array_like=True):
    """Accepts a connection."""

    node_id: str
    version: str
    instance: str
    protocol: int


class PeerRefusal(Struct, frozen=True, array_like=True):
    """Rejects a connection. `code` is machine-readable, and `text` is a phrase that follows `node X at A`."""

    node_id: str
    """The id of the rejecting node."""
    code: str
    """cluster, protocol, wrong_node, same_node, certificate, role, removed, not_served, duplicate, full, malformed"""
    text: str
    link: str = ""
    """The id of the connection that wins, if the code is `duplicate`."""


class HelloMalformed(Exception):
    """A handshake message is invalid."""


_hello_decoder: Final = msgspec.msgpack.Decoder(PeerHello)
_welcome_decoder: Final = msgspec.msgpack.Decoder(PeerWelcome)
_refusal_decoder: Final = msgspec.msgpack.Decoder(PeerRefusal)


def decode_hello(body: bytes) -> PeerHello:
    """Decode and validate a hello. Raises `HelloMalformed`."""
    hello = _decode(_hello_decoder, body)
    if not 0 < len(hello.node_id) <= NODE_ID_LENGTH_MAX or not 0 < len(hello.link) <= NODE_ID_LENGTH_MAX:
        raise HelloMalformed(f"an id must have 1 to {NODE_ID_LENGTH_MAX} characters")
    if (
        max(map(len, (hello.version, hello.cluster_id, hello.cls, hello.to, hello.instance)))
        > _TEXT_LENGTH_MAX
    ):
        raise HelloMalformed("a field is too long")
    return hello


def decode_welcome(body: bytes) -> PeerWelcome:
    """Decode a welcome. Raises `HelloMalformed`."""
    return _decode(_welcome_decoder, body)


def decode_refusal(body: bytes) -> PeerRefusal:
    """Decode a refusal. Raises `HelloMalformed`."""
    return _decode(_refusal_decoder, body)


def _decode[T](decoder: msgspec.msgpack.Decoder[T], body: bytes) -> T:
    if len(body) > HELLO_BYTES_MAX:
        raise HelloMalformed(f"the handshake has {len(body)} bytes, but the limit is {HELLO_BYTES_MAX}")
    try:
        return decoder.decode(body)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise HelloMalformed(str(error)) from error


def protocol_of(hello: PeerHello, *, own_min: int, own_max: int) -> int | None:
    """Return the newest protocol version that both sides support, or None."""
    newest = min(hello.protocol_max, own_max)
    return newest if newest >= max(hello.protocol_min, own_min) else None


def why_too_old(node_id: str, version: str) -> str:
    """Return why a node of this version cannot be in one cluster with this node, or "" if it can."""
    found = re.match(r"(\d{1,9})\.(\d{1,9})", version)
    if found is None or (int(found[1]), int(found[2])) >= OLDEST_PEER:
        return ""
    oldest = f"{OLDEST_PEER[0]}.{OLDEST_PEER[1]}.0"
    return (
        f"node {node_id} runs version {version}, and a rolling upgrade works only from {oldest}: stop all nodes, "
        "install the new version on each, and start them with their data directories"
    )


def check_hello(
    hello: PeerHello,
    *,
    node_id: str,
    cluster_id: str,
    version: str,
    protocol_min: int,
    protocol_max: int,
    certified: str | None,
    tls: bool,
) -> PeerRefusal | None:
    """Return a refusal if the dialler is unacceptable for all traffic classes. `certified` is its certificate's id."""
    if hello.cluster_id != cluster_id:
        return PeerRefusal(
            node_id, "cluster", f"belongs to another cluster ({cluster_id}, not {hello.cluster_id})"
        )
    if tls and certified != hello.node_id:
        named = f"the certificate is for {certified}" if certified else "there is no certificate"
        return PeerRefusal(
            node_id, "certificate", f"cannot verify that this node is {hello.node_id}: {named}"
        )
    if hello.to != node_id:
        return PeerRefusal(node_id, "wrong_node", f"is not {hello.to}")
    if hello.node_id == node_id:
        return PeerRefusal(
            node_id,
            "same_node",
            "has the same node id as this node: two nodes are running from copies of one data directory",
        )
    if reason := why_too_old(hello.node_id, hello.version):
        return PeerRefusal(node_id, "protocol", f"(version {version}) refuses the connection: {reason}")
    if protocol_of(hello, own_min=protocol_min, own_max=protocol_max) is None:
        older = "this node" if hello.protocol_max < protocol_min else f"node {node_id}"
        return PeerRefusal(
            node_id,
            "protocol",
            f"(version {version}) supports protocol {protocol_min}..{protocol_max}, but this node supports "
            f"{hello.protocol_min}..{hello.protocol_max}: upgrade {older}",
        )
    return None


def explain_refusal(refusal: PeerRefusal, *, address: str, expected: str) -> str:
    """Format a refusal as an error message for the dialler."""
    if refusal.code == "wrong_node":
        return wrong_node(refusal.node_id, address=address, expected=expected)
    return f"node {refusal.node_id} at {address} {refusal.text}"


def removed_text(node_id: str) -> str:
    """Return the message for a removed node's requests other than handshakes."""
    return f"node {node_id} was removed from the cluster"


def wrong_node(found: str | None, *, address: str, expected: str) -> str:
    """Return the error message for an address at which an unexpected node responds."""
    who = f"node {found}" if found else "a node without a certificate"
    return f"expected {expected} at {address}, but found {who}"
