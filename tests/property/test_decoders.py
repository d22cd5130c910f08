"""Every decoder of network or disk data either decodes its input or raises an expected error, in bounded memory.

Each decoder gets random bytes, and known messages from tests/data/formats that are truncated, mutated, or contain
bombs: very deeply nested containers and lengths of 4 GiB. `TRIES` is the number of inputs, and `THAIYYAL_SOAK=1` raises
it to ten thousand.

Other tests cover gossip packets (property/gossip/test_fuzz.py), the journal and snapshots (property/raft), and workflow
payloads and the value codec (property/workflow).
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import tracemalloc
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip import codec as gossip_codec
from gossip.errors import MalformedGossipMessage
from gossip.messages import decode_datagram
from gossip.meta import decode_meta
from node.cluster.payloads import wire as payload_wire
from node.cluster.pki import trust_wire
from node.cluster.pki.certificate_signer import decode_admission
from node.cluster.rpc import wire as engine
from node.errors import RequestInvalid
from node.features.audit.log.verification.export_verifier import ChainBroken, verify
from node.features.backup.format import BackupDecoder, BackupInvalid
from node.identity import authority, join_server
from node.identity import join_tokens as tokens
from node.language import codec
from node.peers import hello, rpc_messages, wire
from node.supervision import framing
from node.values import references
from node.worker import task_protocol
from node.worker.supervision import runner_process
from raft import journal_format
from raft import messages as raft
from tests import formats

SOAK: Final = bool(os.environ.get("THAIYYAL_SOAK"))
TRIES: Final = 10_000 if SOAK else 60
UNREADABLE: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
# Inputs are a few KiB, so a decoder must not allocate for a length whose bytes are missing.
MEMORY_MAX: Final = 16 * 2**20

BOMBS: Final = (
    b"\x91" * 5_000,  # nested arrays
    b"\x81\xa1a" * 5_000,  # nested maps
    b"\xdd\xff\xff\xff\xff",  # 4 G elements follow
    b"\xdf\xff\xff\xff\xff",  # entries of a map
    b"\xc6\xff\xff\xff\xff",  # bytes
    b"\xdb\xff\xff\xff\xff",  # characters
    b"\xc9\xff\xff\xff\xff\x01",  # an extension
    b"\xdd\x00\xff\xff\xff" * 100,
)


class Reader(NamedTuple):
    """A decoder, the errors that its callers catch, and its family of samples in tests/data/formats."""

    read: Callable[[bytes], Any]
    errors: tuple[type[Exception], ...]
    family: str = ""


class TaskWire:
    """Fake peer connections that deliver the frames that the test supplies."""

    def handle(self, *, on_frames: Any, on_up: Any, on_down: Any) -> None:
        self.on_frames = on_frames

    def role_of(self, peer: str) -> None:
        return None


def by_task_link(frame: bytes) -> None:
    links = TaskWire()
    task_protocol.TaskPort("n1", links)  # type: ignore[arg-type]
    links.on_frames("n2", [frame])


def reassemble(message: bytes) -> None:
    pieces = wire.FrameAssembler(1000)
    for _ in range(3):
        pieces.add(bytes((wire.PIECE,)) + message)


READERS: Final = {
    "links: frames": Reader(
        lambda data: wire.decode_frames(b"\x04" + data), (wire.MalformedPeerMessage,), "calls"
    ),
    "links: pieces": Reader(reassemble, (wire.MalformedPeerMessage,)),
    "links: bye": Reader(lambda data: wire.decode_bye(b"\x09" + data), ()),
    "links: hello": Reader(hello.decode_hello, (hello.HelloMalformed,), "links"),
    "links: welcome": Reader(hello.decode_welcome, (hello.HelloMalformed,), "links"),
    "links: refusal": Reader(hello.decode_refusal, (hello.HelloMalformed,), "links"),
    "calls": Reader(rpc_messages.decode, UNREADABLE, "calls"),
    "tasks": Reader(by_task_link, (), "tasks"),
    "raft: frames": Reader(raft.decode_known_messages, (ValueError,), "raft"),
    "raft: commands": Reader(raft.decode_commands, (ValueError,), "commands"),
    "raft: head of a segment": Reader(journal_format.decode_head, (ValueError,)),
    "raft: frame of a segment": Reader(lambda data: journal_format.frame_at(data, 0, 0), ()),
    "gossip: datagrams": Reader(decode_datagram, (MalformedGossipMessage,), "gossip"),
    "gossip: streams": Reader(gossip_codec.decode, (MalformedGossipMessage,), "gossip"),
    "gossip: metadata": Reader(decode_meta, (MalformedGossipMessage,), "gossip"),
    "joins: the call": Reader(join_server._decode, (RequestInvalid,), "cluster"),
    "joins: the admission": Reader(decode_admission, (RequestInvalid,), "cluster"),
    "joins: the token": Reader(lambda data: tokens.parse(data.decode("latin-1")), (tokens.TokenInvalid,)),
    "joins: the request for a certificate": Reader(authority.read_csr, (authority.CsrInvalid,)),
    "certificates": Reader(authority.read_certificate, (ValueError,)),
    "trust: follow": Reader(
        lambda data: trust_wire.decode(data, trust_wire.TrustPoll), (RequestInvalid,), "cluster"
    ),
    "trust: told": Reader(
        lambda data: trust_wire.decode(data, trust_wire.TrustBundle), (RequestInvalid,), "cluster"
    ),
    "engine: questions": Reader(engine.decode_start, UNREADABLE, "engine"),
    "engine: commands": Reader(msgspec.msgpack.Decoder(formats.CommandCall).decode, UNREADABLE, "engine"),
    "payloads: pins": Reader(payload_wire.decode_pin, UNREADABLE, "payloads"),
    "payloads: references": Reader(
        lambda data: references.find_references(data + references.REFERENCE_MARKER), (ValueError,)
    ),
    "payloads: manifests": Reader(references.decode_manifest, (ValueError,)),
    "payloads: fields of a value": Reader(references.fields_of, (ValueError,), "segments"),
    "payloads: items of a value": Reader(references.items_of, (ValueError,), "segments"),
    "values": Reader(codec.decode, (codec.CodecError,), "segments"),
    "runners: frames": Reader(framing.FrameSplitter(1000).feed, (framing.FrameTooLarge,)),
    "runners: messages": Reader(runner_process._decoder.decode, UNREADABLE, "segments"),
    "audit: exports": Reader(lambda data: verify(data.splitlines(), None), (ChainBroken,)),
    "backups": Reader(lambda data: list(BackupDecoder(io.BytesIO(data), "x").frames()), (BackupInvalid,)),
}


def samples(family: str) -> list[bytes]:
    if not family:
        return [b""]
    known = json.loads((formats.DIRECTORY / f"{family}.json").read_text())
    return [bytes.fromhex(entry["bytes"]) for entry in known.values()]


def mutated(known: list[bytes]) -> st.SearchStrategy[bytes]:
    """Return a strategy for known messages in which some bytes are replaced."""
    other = st.one_of(st.binary(max_size=20), st.sampled_from(BOMBS), st.just(b""))
    return st.builds(
        lambda message, at, length, put: message[:at] + put + message[at + length :],
        st.sampled_from(known),
        st.integers(0, 200),
        st.integers(0, 8),
        other,
    )


@pytest.mark.parametrize("name", READERS)
def test_any_input_is_decoded_or_rejected_with_an_expected_error(name: str) -> None:
    reader = READERS[name]

    @settings(max_examples=TRIES, deadline=None, database=None)
    @given(st.one_of(st.binary(max_size=600), mutated(samples(reader.family))))
    def attempt(data: bytes) -> None:
        with contextlib.suppress(*reader.errors):
            reader.read(data)

    attempt()


@pytest.mark.parametrize("name", READERS)
def test_bombs_use_bounded_memory(name: str) -> None:
    reader = READERS[name]
    tracemalloc.start()
    try:
        for bomb in BOMBS:
            for sample in samples(reader.family)[:20]:
                for data in (bomb, sample[:1] + bomb, sample[:2] + bomb, sample + bomb):
                    with contextlib.suppress(*reader.errors):
                        reader.read(data)
        assert tracemalloc.get_traced_memory()[1] < MEMORY_MAX
    finally:
        tracemalloc.stop()
