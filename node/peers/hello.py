"""The first message both ways: who is there, and may we talk? Pure.

The dialler says `Hello`; the other side answers `Welcome` or `Refusal` and closes. With TLS the ids were proven by
certificates before; the hello only has to agree with them.
"""

from __future__ import annotations

from typing import Final, TypeVar

import msgspec
from msgspec import Struct

_T = TypeVar("_T")

HELLO_BYTES_MAX: Final = 4096
NODE_ID_LENGTH_MAX: Final = 64
_TEXT_LENGTH_MAX: Final = 256


class PeerHello(Struct, frozen=True, array_like=True):
    """What a dialler says of itself. Fields are only ever added at the end, with defaults."""

    protocol_min: int
    protocol_max: int
    cluster_id: str
    node_id: str
    version: str
    cls: str
    to: str
    """The node that it expects here."""
    instance: str
    """Random per process: another one means that the peer was restarted."""
    link: str
    """Random name of this link."""
    without: str = ""
    """A link that the dialler no longer has, whatever the other side believes."""


class PeerWelcome(Struct, frozen=True, array_like=True):
    """The link stands, from now."""

    node_id: str
    version: str
    instance: str
    protocol: int


class PeerRefusal(Struct, frozen=True, array_like=True):
    """No link. `code` is for the dialler's logic; `text` continues a sentence that begins with `node X at A`."""

    node_id: str
    """Who refuses."""
    code: str
    """cluster, protocol, wrong_node, same_node, certificate, role, removed, not_served, duplicate, full, malformed"""
    text: str
    link: str = ""
    """With `duplicate`: the link that stays."""


class HelloMalformed(Exception):
    """What came is no hello."""


_hello_decoder: Final = msgspec.msgpack.Decoder(PeerHello)
_welcome_decoder: Final = msgspec.msgpack.Decoder(PeerWelcome)
_refusal_decoder: Final = msgspec.msgpack.Decoder(PeerRefusal)


def decode_hello(body: bytes) -> PeerHello:
    """Raises HelloMalformed."""
    hello = _decode(_hello_decoder, body)
    if not 0 < len(hello.node_id) <= NODE_ID_LENGTH_MAX or not 0 < len(hello.link) <= NODE_ID_LENGTH_MAX:
        raise HelloMalformed(f"an id has 1 to {NODE_ID_LENGTH_MAX} characters")
    if (
        max(map(len, (hello.version, hello.cluster_id, hello.cls, hello.to, hello.instance)))
        > _TEXT_LENGTH_MAX
    ):
        raise HelloMalformed("a field is too long")
    return hello


def decode_welcome(body: bytes) -> PeerWelcome:
    """Raises HelloMalformed."""
    return _decode(_welcome_decoder, body)


def decode_refusal(body: bytes) -> PeerRefusal:
    """Raises HelloMalformed."""
    return _decode(_refusal_decoder, body)


def _decode(decoder: msgspec.msgpack.Decoder[_T], body: bytes) -> _T:
    if len(body) > HELLO_BYTES_MAX:
        raise HelloMalformed(f"{len(body)} bytes, at most {HELLO_BYTES_MAX} are read")
    try:
        return decoder.decode(body)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise HelloMalformed(str(error)) from error


def protocol_of(hello: PeerHello, *, own_min: int, own_max: int) -> int | None:
    """The newest protocol that both speak; None when there is none."""
    newest = min(hello.protocol_max, own_max)
    return newest if newest >= max(hello.protocol_min, own_min) else None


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
    """Why this dialler is not let in, whatever class it asks for; None when it may come. `certified` is the id in
    its certificate."""
    if hello.cluster_id != cluster_id:
        return PeerRefusal(
            node_id, "cluster", f"belongs to another cluster ({cluster_id}, not {hello.cluster_id})"
        )
    if tls and certified != hello.node_id:
        named = f"the certificate names {certified}" if certified else "there is no certificate"
        return PeerRefusal(node_id, "certificate", f"does not believe that we are {hello.node_id}: {named}")
    if hello.to != node_id:
        return PeerRefusal(node_id, "wrong_node", f"is not {hello.to}")
    if hello.node_id == node_id:
        return PeerRefusal(
            node_id, "same_node", "has our node id: two nodes run from copies of one data directory"
        )
    if protocol_of(hello, own_min=protocol_min, own_max=protocol_max) is None:
        older = "this node" if hello.protocol_max < protocol_min else f"node {node_id}"
        return PeerRefusal(
            node_id,
            "protocol",
            f"(version {version}) speaks protocol {protocol_min}..{protocol_max}, we speak "
            f"{hello.protocol_min}..{hello.protocol_max}: upgrade {older}",
        )
    return None


def explain_refusal(refusal: PeerRefusal, *, address: str, expected: str) -> str:
    """The dialler's last error."""
    if refusal.code == "wrong_node":
        return wrong_node(refusal.node_id, address=address, expected=expected)
    return f"node {refusal.node_id} at {address} {refusal.text}"


def removed_text(node_id: str) -> str:
    """What a removed node is told that asks for something else than a link."""
    return f"node {node_id} was removed from the cluster"


def wrong_node(found: str | None, *, address: str, expected: str) -> str:
    """Somebody else lives there."""
    who = f"node {found}" if found else "a node without a certificate"
    return f"{who} answers at {address}, {expected} was expected"
