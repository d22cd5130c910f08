"""The metadata that a node advertises through gossip, limited to 512 bytes.

The core treats metadata as opaque bytes. This module defines the format that Thaiyyal nodes use.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from gossip.errors import MalformedGossipMessage, MetaTooLarge

META_BYTES_MAX = 512

_Name = Annotated[str, Meta(max_length=64)]


class NodeMeta(Struct, frozen=True, array_like=True, kw_only=True):
    """A node's advertised metadata. Append new fields with defaults, so that versions stay compatible."""

    version: _Name = ""  # software version
    roles: tuple[_Name, ...] = ()  # e.g. voter, worker, api
    slots: Annotated[int, Meta(ge=0)] = 0  # runners for tasks
    queues: tuple[_Name, ...] = ()
    labels: dict[_Name, _Name] = {}
    api_address: str = ""  # host:port of the HTTP API
    cluster_address: str = ""  # host:port for peer connections
    public_url: str = ""  # the URL of the HTTP API for users, if it differs from `api_address`


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(NodeMeta)


def encode_meta(meta: NodeMeta) -> bytes:
    """Encode the metadata. Raises `MetaTooLarge` if it exceeds `META_BYTES_MAX`."""
    # An empty `public_url` is left out, so that labels that fit in version 0.22 still fit.
    encoded = _encoder.encode(meta if meta.public_url else msgspec.structs.astuple(meta)[:-1])
    if len(encoded) > META_BYTES_MAX:
        raise MetaTooLarge(
            f"roles, queues and labels use {len(encoded)} bytes, but the limit is {META_BYTES_MAX}; use fewer "
            "or shorter ones"
        )
    return encoded


def decode_meta(encoded: bytes) -> NodeMeta:
    """Decode the metadata, or return the defaults for empty input. Raises `MalformedGossipMessage`."""
    if not encoded:
        return NodeMeta()
    try:
        return _decoder.decode(encoded)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedGossipMessage(f"metadata is not a NodeMeta: {error}") from error
