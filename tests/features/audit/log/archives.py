"""Builds archives and proofs in memory according to `FORMAT.md`, so that a test can forge any part of them."""

from __future__ import annotations

import base64
import gzip
import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256

from node.coordinator.state.audit.audit_chain import digest, link
from node.coordinator.state.audit.audit_records import AuditRecord, text_of
from node.features.audit.storage.merkle import leaves_of, path_of, root_of
from node.identity.authority import CertificateAuthority, fingerprint, make_key_and_csr, read_key
from tests.support.servers.timestamp_authority import TimeAuthority

START_MS = 1_774_990_000_000
HOUR = 3_600_000
CLUSTER = "c1" * 16
ZEROS = "0" * 64
WHOLE, MISSING, ELSEWHERE = "audit-segment", "audit-missing", "audit-elsewhere"
RECORDS, SEAL, STAMP = ".jsonl.gz", ".seal.json", ".tsr"


def text(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


class Node:
    """A node with its own CA and a certificate from it, both created as a cluster creates them."""

    def __init__(self, name: str) -> None:
        now = datetime.fromtimestamp(START_MS / 1000, UTC)
        authority = CertificateAuthority.create(CLUSTER, now=now)
        key, request = make_key_and_csr(name)
        self.name, self.ca, self._key = name, authority.ca_cert, read_key(key)
        self.certificate = authority.sign(request, name, 30, now=now).decode()
        self.fingerprint = fingerprint(self.ca).hex()

    def seal(self, chain: str, number: int, hash: str, at: int, /, **others: Any) -> dict[str, Any]:
        head = {"format": "thaiyyal-chain-1", "cluster": CLUSTER, "chain": chain, "number": number}
        head |= {"hash": hash, "node": self.name, "at": at} | others
        signature = base64.b64encode(self._key.sign(text(head), ec.ECDSA(SHA256()))).decode()
        return {"head": head, "signature": signature, "certificate": self.certificate}

    def authority(self, voucher: Node | None = None, /, **others: Any) -> dict[str, Any]:
        vouched = voucher and voucher.seal("authority", 0, self.fingerprint, START_MS, **others)
        return {"certificate": self.ca.decode(), "vouched": vouched}


@dataclass
class Segment:
    """An audit segment. `says` and `head` override the true values before it is signed and timestamped."""

    number: int
    first: int
    previous: str
    texts: list[bytes]
    since: int
    until: int
    node: Node
    stamper: TimeAuthority | None
    stamped_after: int = 4000
    chain: str = WHOLE
    says: dict[str, Any] = field(default_factory=dict)
    head: dict[str, Any] = field(default_factory=dict)

    @property
    def last(self) -> int:
        return self.first + len(self.texts) - 1

    def statement(self) -> dict[str, Any]:
        chain = bytes.fromhex(self.previous)
        for each in self.texts:
            chain = link(chain, digest(each))
        return {
            "format": "thaiyyal-segment-1",
            "number": self.number,
            "first": self.first,
            "last": self.last,
            "since": self.since,
            "until": self.until,
            "previous": self.previous,
            "hash": chain.hex(),
            "root": root_of(leaves_of(self.texts)).hex(),
        } | self.says

    def digest(self) -> bytes:
        return sha256(text(self.statement())).digest()

    def sealed(self) -> dict[str, Any]:
        seal = self.node.seal(self.chain, self.number, self.digest().hex(), self.until + 2000, **self.head)
        return {"segment": self.statement(), "seal": seal}

    def stamp(self) -> bytes | None:
        return self.stamper and self.stamper.stamp_at(self.digest(), self.until + self.stamped_after)

    def name(self, end: str) -> str:
        cluster = self.head.get("cluster", CLUSTER)
        return f"{cluster}/segments/{self.number:010}-{self.statement()['hash'][:16]}{end}"

    def lines(self) -> bytes:
        return b"".join(each + b"\n" for each in self.texts)

    def files(self) -> dict[str, bytes]:
        stem = self.name("")
        files = {stem + SEAL: text(self.sealed())}
        if self.chain == WHOLE:
            files |= {stem + RECORDS: gzip.compress(self.lines(), 1, mtime=0), stem + ".index": b"any"}
        return files | ({stem + STAMP: stamp} if (stamp := self.stamp()) else {})

    def proof(self, index: int, authorities: Sequence[Any]) -> dict[str, Any]:
        stamp = self.stamp()
        return {
            "format": "thaiyyal-proof-1",
            "record": self.texts[index].decode(),
            "path": [each.hex() for each in path_of(leaves_of(self.texts), index)],
            **self.sealed(),
            "stamp": stamp and base64.b64encode(stamp).decode(),
            "authorities": list(authorities),
        }


def segments_of(sizes: Sequence[int], node: Node, stamper: TimeAuthority | None) -> list[Segment]:
    """Return a valid chain with one segment per hour."""
    segments, first, previous = [], 1, ZEROS
    for number, size in enumerate(sizes, start=1):
        since = START_MS + number * HOUR
        texts = [
            text_of(
                AuditRecord(first + n, since + n, "default", "local:zoë", "startExecution", f"x{first + n}")
            )
            for n in range(size)
        ]
        segments.append(Segment(number, first, previous, texts, since, since + size - 1, node, stamper))
        first, previous = first + size, segments[-1].statement()["hash"]
    return segments


def files_of(segments: Sequence[Segment], *authorities: dict[str, Any]) -> dict[str, bytes]:
    cluster = segments[0].head.get("cluster", CLUSTER)
    files = {
        f"{cluster}/authorities/{fingerprint(each['certificate'].encode()).hex()}.json": text(each)
        for each in authorities
    }
    for segment in segments:
        files |= segment.files()
    return files


def write(top: Path, files: dict[str, bytes]) -> Path:
    top.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_bytes(content)
    return top
