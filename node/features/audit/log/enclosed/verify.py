#!/usr/bin/env python3
"""Check an audit archive of Thaiyyal, or the proof of one record, as FORMAT.md describes.

Needs Python 3.9 and the program `openssl` (1.1.1), nothing of Thaiyyal and no network. It changes nothing in the
archive. Ends with status 0 if all is sound, 1 at a fault, 2 if it cannot check.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import re
import subprocess
import sys
import tempfile
import zlib
from collections.abc import Iterator
from concurrent.futures import BrokenExecutor, ProcessPoolExecutor
from contextlib import contextmanager
from datetime import datetime, timedelta, timezone
from functools import cache, partial
from hashlib import sha1, sha256, sha384, sha512
from pathlib import Path
from typing import Any, NamedTuple

MIB = 1 << 20
TEXT_BYTES_MAX = MIB  # of a record, a seal, a stamp, an authority
PROOF_BYTES_MAX = 16 * MIB
ALONE_BYTES_MAX = 4 * MIB  # more compressed records than this are worth a process on each core
EARLY_MS_MAX = 5 * 60 * 1000  # by which the authority's clock may be behind the cluster's
EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)  # noqa: UP017 (Python 3.9)

HASH = re.compile(r"[0-9a-f]{64}")
FILE = re.compile(r"(([0-9]{10})-[0-9a-f]{16})\.(seal\.json|jsonl\.gz|tsr)")
RECORD = re.compile(rb'\{"number":([1-9][0-9]{0,18}),"at":(0|[1-9][0-9]{0,18}),')
STUB = re.compile(RECORD.pattern + rb'"removed":"([0-9a-f]{64})","leaf":"([0-9a-f]{64})"\}')
REMOVAL = re.compile(
    RECORD.pattern
    + rb'"tenant":"","who":"[^"]*","action":"removeAuditRecords","target":"[^"]*","about":"stubs ([0-9a-f]{64})'
)
PEM = re.compile(r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]*)-----END CERTIFICATE-----")

# The fields of each object, in the order of its text.
SEGMENT = {"format": str, "number": int, "first": int, "last": int, "since": int, "until": int,
           "previous": HASH, "hash": HASH, "root": HASH}  # fmt: skip
HEAD = {"format": str, "cluster": str, "chain": str, "number": int, "hash": HASH, "node": str, "at": int}
SEAL = {"head": HEAD, "signature": str, "certificate": str}
SEALED = {"segment": SEGMENT, "seal": SEAL}
PROOF = {
    **SEALED,
    "format": str,
    "record": str,
    "path": list,
    "stamp": (str, type(None)),
    "authorities": list,
}
AUTHORITY = {"certificate": str, "vouched": (dict, type(None))}
HERE, MISSING, ELSEWHERE = "audit-segment", "audit-missing", "audit-elsewhere"
NODE = b"thaiyyal:node:"
CERTIFICATE_TAGS = bytes.fromhex("01 02 03 04 05 06 0c 12 13 14 16 17 18 1c 1e 30 31 81 82 a0 a1 a2 a3")

# Object identifiers, as they stand in DER.
ALTERNATIVE_NAMES = bytes.fromhex("551d11")
EC_KEY = bytes.fromhex("2a8648ce3d0201")
SHA_256 = bytes.fromhex("608648016503040201")
SHA_2 = {
    SHA_256: sha256,
    bytes.fromhex("608648016503040202"): sha384,
    bytes.fromhex("608648016503040203"): sha512,
}
SIGNING_CERTIFICATE = bytes.fromhex("2a864886f70d010910020c")
SIGNING_CERTIFICATE_V2 = bytes.fromhex("2a864886f70d010910022f")

BROKEN = (ValueError, IndexError, RecursionError, zlib.error)  # what reading broken bytes raises


class Fault(Exception):
    """A fault in the archive. The arguments are its kind, cluster, segment and problem."""


class CannotCheck(Exception):
    """Says nothing about the archive."""


class Options(NamedTuple):
    cas: list[bytes]  # certificates, DER
    tsa_cas: list[bytes]
    start: int
    late_hours: float


class Sealed(NamedTuple):
    """A segment whose seal holds."""

    cluster: str
    chain: str
    segment: dict[str, Any]
    records: Path | None
    stamp: Path | None


class Stubs(NamedTuple):
    """The number and digest of a segment's stubs, and the digests of earlier stubs that its records justify."""

    total: int = 0
    digest: str = ""
    justifies: frozenset[str] = frozenset()


@contextmanager
def looking_for(kind: str, cluster: str | None, number: int | None) -> Iterator[None]:
    """Report a failed check or unreadable data inside the block as a fault of this kind."""
    try:
        yield
    except BROKEN as error:
        problem = str(error) if type(error) is ValueError else f"it cannot be read ({error})"
        raise Fault(kind, cluster, number, problem) from error


def require(holds: object, otherwise: str) -> None:
    if not holds:
        raise ValueError(otherwise)


# Archives


def check_archive(archive: Path, options: Options) -> dict[str, Any]:
    clusters, unchecked = [], notes_on(options)
    for folder in sorted(archive.iterdir()):
        files = files_in(folder / "segments") if re.fullmatch("[0-9a-f]{32}", folder.name) else {}
        if files:
            clusters.append(check_folder(folder, files, options, unchecked))
    if not clusters:
        raise Fault("missing", None, 1, "here is no folder of a cluster with a segment in it")
    return {"sound": True, "clusters": clusters, "unchecked": unchecked}


def files_in(directory: Path) -> dict[int, set[tuple[str, str]]]:
    """Name and ending of the seals, records and stamps of each number."""
    files: dict[int, set[tuple[str, str]]] = {}
    for path in directory.iterdir() if directory.is_dir() else ():
        match = FILE.fullmatch(path.name)
        if match and int(match[2]) > 0 and path.is_file():
            files.setdefault(int(match[2]), set()).add((match[1], match[3]))
    return files


def check_folder(
    folder: Path, files: dict[int, set[tuple[str, str]]], options: Options, unchecked: list[str]
) -> dict[str, Any]:
    """The result for one cluster. Adds to `unchecked`."""
    highest = max(options.start, *files)
    if highest > options.start and all(ending == "jsonl.gz" for _, ending in files[highest]):
        unchecked.append(f"cluster {folder.name}: segment {highest} has no seal yet")
        highest -= 1
    cas = trusted(authorities_in(folder / "authorities"), folder.name, options.cas)
    sealed: list[Sealed] = []
    fault = None
    try:
        for number in range(options.start, highest + 1):
            sealed.append(check_seal(folder, number, files.get(number, set()), cas, sealed))
    except Fault as found:
        fault = found  # a fault in the records or stamps before it comes first
    contents = check_all_contents(sealed, options.tsa_cas)
    if fault:
        raise fault
    stamped = [time for time, _ in contents]
    stubbed = check_stubs(
        folder.name, {one.segment["number"]: contents[at][1] for at, one in enumerate(sealed)}
    )

    outside = stamped[:]
    earliest = None
    for index in reversed(range(len(sealed))):
        if (own := stamped[index]) is not None:
            outside[index] = earliest = own if earliest is None else min(own, earliest)
    for index, one in enumerate(sealed):
        if one.chain == HERE:
            check_not_late(one.cluster, one.segment, outside[index], options)

    first, last = sealed[0].segment, sealed[-1].segment
    missing = joined([(s.segment["first"], s.segment["last"]) for s in sealed if s.chain == MISSING])
    elsewhere = joined([(s.segment["first"], s.segment["last"]) for s in sealed if s.chain == ELSEWHERE])
    unstamped = joined([(s.segment["number"], s.segment["number"]) for s in sealed if not s.stamp])
    for ranges, note in (
        ([[1, options.start - 1]] if options.start > 1 else [], "segments {} were left out (--from)"),
        (missing, "records {} are missing: the cluster had to let them go"),
        (elsewhere, "records {} are in another archive or folder"),
        (joined([(n, n) for n in stubbed]), "segments {} lack records that moved to another partition"),
        (unstamped, "segments {} have no time stamp of their own"),
        ([[last["number"]] * 2], "segments behind {} may have been removed"),
    ):
        if ranges:
            unchecked.append(f"cluster {folder.name}: {note.format(in_words(ranges))}")
    unchecked[-1] += f": compare record {last['last']} of {utc(last['until'])} with the cluster, or a stream"
    return {
        "cluster": folder.name,
        "segments": [first["number"], last["number"]],
        "records": [first["first"], last["last"]],
        "missing": missing,
        "elsewhere": elsewhere,
        "outside_time": next((time for time in reversed(stamped) if time is not None), None),
    }


def check_seal(
    folder: Path, number: int, files: set[tuple[str, str]], cas: list[bytes], before: list[Sealed]
) -> Sealed:
    cluster = folder.name
    paths = {ending: folder / "segments" / f"{name}.{ending}" for name, ending in files}
    names = sorted({name for name, _ in files})
    with looking_for("missing", cluster, number):
        require("seal.json" in paths, "it has no seal")
    with looking_for("doubled", cluster, number):
        require(len(names) == 1, f"it has several names: {', '.join(names[:10])}")
    with looking_for("seal", cluster, number):
        segment, seal = segment_and_seal(parse(read(paths["seal.json"], TEXT_BYTES_MAX)))
    with looking_for("moved", cluster, number):
        own_name = f"{segment['number']:010}-{segment['hash'][:16]}"
        require(names == [own_name], f"its seal is that of {own_name}")
        require(seal["head"]["cluster"] == cluster, "its seal is of another cluster")
    with looking_for("signature", cluster, number):
        check_signature(seal, cas)
    with looking_for("chain", cluster, number):
        if before or number == 1:
            end: dict[str, Any] = before[-1].segment if before else {"last": 0, "hash": "0" * 64}
            require(segment["first"] == end["last"] + 1, f"it does not begin with record {end['last'] + 1}")
            require(segment["previous"] == end["hash"], "it does not go on from the hash before it")
        require(segment["first"] <= segment["last"], "it ends before it begins")
    return Sealed(cluster, seal["head"]["chain"], segment, paths.get("jsonl.gz"), paths.get("tsr"))


def check_all_contents(sealed: list[Sealed], tsa_cas: list[bytes]) -> list[tuple[int | None, Stubs]]:
    """The time of each one's stamp, and its stubs. Of several faults that of the lowest number is raised."""
    check = partial(check_contents, tsa_cas=tsa_cas)
    if len(sealed) < 2 or sum(one.records.stat().st_size for one in sealed if one.records) <= ALONE_BYTES_MAX:
        return list(map(check, sealed))
    with ProcessPoolExecutor() as pool:
        return list(pool.map(check, sealed))


def check_contents(sealed: Sealed, tsa_cas: list[bytes]) -> tuple[int | None, Stubs]:
    segment, stubs = sealed.segment, Stubs()
    if sealed.chain == HERE:
        with looking_for("records", sealed.cluster, segment["number"]):
            if sealed.records is None:
                raise ValueError("its records are not there")
            stubs = check_records(sealed.records, segment)
    if sealed.stamp is None:
        return None, stubs
    with looking_for("stamp", sealed.cluster, segment["number"]):
        return check_stamp(read(sealed.stamp, TEXT_BYTES_MAX), segment, tsa_cas), stubs


def check_stubs(cluster: str, segments: dict[int, Stubs]) -> list[int]:
    """Require that a later segment justifies each segment's stubs. Return the numbers of those that have stubs."""
    justified_in = {digest: number for number, stubs in segments.items() for digest in stubs.justifies}
    for number, stubs in segments.items():
        if stubs.total and justified_in.get(stubs.digest, 0) <= number:
            problem = f"stubs replace {stubs.total} of its records, and no later record justifies that"
            raise Fault("records", cluster, number, problem)
    return [number for number, stubs in segments.items() if stubs.total]


def check_not_late(cluster: str, segment: dict[str, Any], outside: int | None, options: Options) -> None:
    if outside is not None and outside - segment["until"] > options.late_hours * 3_600_000:
        problem = f"it ends on {utc(segment['until'])}, but no stamp shows it before {utc(outside)}"
        raise Fault("late", cluster, segment["number"], problem)


# Proofs


def check_proof(path: Path, options: Options) -> dict[str, Any]:
    with looking_for("seal", None, None):
        saved = read(path, PROOF_BYTES_MAX)
        encoding = "utf-16" if saved.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig"
        proof = shaped(parse(saved.decode(encoding).encode()), PROOF, "proof")
        require(proof["format"] == "thaiyyal-proof-1", "it is no proof of a known format")
        hashes = [bytes.fromhex(shaped(one, HASH, "path")) for one in proof["path"]]
        segment, seal = segment_and_seal(proof)
        require(seal["head"]["chain"] == HERE, "its seal is of a segment without records")
    cluster, number = seal["head"]["cluster"], segment["number"]
    with looking_for("signature", cluster, number):
        check_signature(seal, trusted([(None, one) for one in proof["authorities"]], cluster, options.cas))
    with looking_for("records", cluster, number):
        text = proof["record"].encode()
        begins = RECORD.match(text)
        if not begins or len(text) > TEXT_BYTES_MAX or b"\n" in text:
            raise ValueError("what it has as its record is none")
        index, size = int(begins[1]) - segment["first"], segment["last"] - segment["first"] + 1
        root = root_by_path(sha256(b"\0" + text).digest(), index, size, hashes)
        require(root == bytes.fromhex(segment["root"]), "the path does not lead from the record to the root")
        record = parse(text)
    outside, unchecked = None, notes_on(options)
    if proof["stamp"] is None:
        unchecked.append("the proof has no time stamp")
    else:
        with looking_for("stamp", cluster, number):
            outside = check_stamp(from_base64(proof["stamp"]), segment, options.tsa_cas)
    check_not_late(cluster, segment, outside, options)
    found = {"cluster": cluster, "segment": number, "record": record, "outside_time": outside}
    return {"sound": True, **found, "unchecked": unchecked}


# Records, their chain and their tree


def check_records(path: Path, segment: dict[str, Any]) -> Stubs:
    stub_count, stub_hash, justifies = 0, sha256(), set()
    chain, tree = bytes.fromhex(segment["previous"]), Tree()
    number, last = segment["first"] - 1, segment["last"]
    since = at = None
    for text in lines_of(path):
        number += 1
        begins = RECORD.match(text)
        if not begins or int(begins[1]) != number or number > last:
            raise ValueError(f"line {number - segment['first'] + 1} is not a record that belongs there")
        at = begins[2]
        since = since or at
        if stub := STUB.fullmatch(text):
            digest = bytes.fromhex(stub[3].decode())
            tree.add_leaf(bytes.fromhex(stub[4].decode()))
            stub_count += 1
            stub_hash.update(text + b"\n")
        else:
            digest = sha256(text).digest()
            tree.add(text)
        if removal := REMOVAL.match(text):
            justifies.add(removal[3].decode())
        chain = sha256(chain + digest).digest()
    require(number == last, f"its records end with {number}, not with {last}")
    require(
        (since, at) == (b"%d" % segment["since"], b"%d" % segment["until"]), "its times are not the seal's"
    )
    require(chain.hex() == segment["hash"], "its records do not give the hash in its seal")
    require(tree.root().hex() == segment["root"], "its records do not give the root in its seal")
    return Stubs(stub_count, stub_hash.hexdigest(), frozenset(justifies))


def lines_of(path: Path) -> Iterator[bytes]:
    rest = b""
    for piece in unzipped(path):
        lines = (rest + piece).split(b"\n")
        require(max(map(len, lines)) <= TEXT_BYTES_MAX, "a line has more than 1 MiB")
        rest = lines.pop()
        yield from lines
    require(not rest, "its last line has no end")


def unzipped(path: Path) -> Iterator[bytes]:
    """Pieces of 1 MiB at most. Not by the module `gzip`, which lets zeros behind the end pass."""
    member = zlib.decompressobj(wbits=31)
    with path.open("rb") as file:
        while packed := file.read(1 << 16):
            while packed:
                if member.eof:
                    member = zlib.decompressobj(wbits=31)
                yield member.decompress(packed, MIB)
                packed = member.unused_data if member.eof else member.unconsumed_tail
    require(member.eof, "its records are cut off")


class Tree:
    """The Merkle tree hash of RFC 9162, section 2.1.1. Keeps only the roots of its full subtrees."""

    def __init__(self) -> None:
        self.size = 0
        self.roots: list[bytes] = []

    def add(self, text: bytes) -> None:
        self.add_leaf(sha256(b"\0" + text).digest())

    def add_leaf(self, node: bytes) -> None:
        size = self.size = self.size + 1
        while not size & 1:
            node = sha256(b"\1" + self.roots.pop() + node).digest()
            size >>= 1
        self.roots.append(node)

    def root(self) -> bytes:
        """Return the root hash. The tree must have at least one leaf."""
        node = self.roots[-1]
        for left in reversed(self.roots[:-1]):
            node = sha256(b"\1" + left + node).digest()
        return node


def root_by_path(leaf_hash: bytes, index: int, size: int, path: list[bytes]) -> bytes | None:
    """Where an inclusion proof leads (RFC 9162, section 2.1.3.2). None if it is none of this place."""
    if not 0 <= index < size:
        return None
    node, last = leaf_hash, size - 1
    for other in path:
        if last == 0:
            return None
        if index & 1 or index == last:
            node = sha256(b"\1" + other + node).digest()
            while index and not index & 1:
                index, last = index >> 1, last >> 1
        else:
            node = sha256(b"\1" + node + other).digest()
        index, last = index >> 1, last >> 1
    return node if last == 0 else None


# Seals and authorities


def segment_and_seal(value: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    segment, seal = shaped(value, SEALED, "file").values()
    head = seal["head"]
    require(segment["format"] == "thaiyyal-segment-1", "the segment has an unknown format")
    require(head["format"] == "thaiyyal-chain-1", "the seal has an unknown format")
    require(head["chain"] in (HERE, MISSING, ELSEWHERE), "the seal is of an unknown chain")
    require(head["number"] == segment["number"], "the seal is of another number than its segment")
    require(head["hash"] == digest_of(segment), "the seal is of another digest than its segment")
    return segment, seal


def check_signature(seal: dict[str, Any], cas: list[bytes]) -> None:
    head, der = seal["head"], first_certificate(seal["certificate"])
    certificate = read_certificate(der)
    nodes = [uri for uri in certificate.uris if uri.startswith(NODE)]
    require(nodes == [NODE + head["node"].encode()], "the certificate is not of the node that signed")
    valid = certificate.not_before <= head["at"] // 1000 * 1000 <= certificate.not_after
    require(valid, f"the certificate was not valid on {utc(head['at'])}")
    issued = "verify -no_check_time -partial_chain -trusted ca certificate"
    require(
        any(openssl(issued, ca=pem([ca]), certificate=pem([der])) for ca in cas),
        "no trusted CA has signed the certificate (--ca)",
    )
    signature = from_base64(seal["signature"])
    whole(signature)  # openssl would overlook bytes behind it
    require(inside(inside(certificate.key)[0])[0].content == EC_KEY, "the key is not one for ECDSA")
    signed = "dgst -sha256 -keyform DER -verify key -signature signature head"
    require(
        openssl(signed, key=certificate.key.der, signature=signature, head=text_of(head)),
        "the signature does not hold",
    )


def authorities_in(directory: Path) -> list[tuple[str | None, Any]]:
    """The fingerprint in the name of each file, and its JSON."""
    found: list[tuple[str | None, Any]] = []
    for path in sorted(directory.iterdir()) if directory.is_dir() else ():
        if path.suffix == ".json" and HASH.fullmatch(path.stem) and path.is_file():
            try:
                found.append((path.stem, parse(read(path, TEXT_BYTES_MAX))))
            except BROKEN:
                continue
    return found


def trusted(authorities: list[tuple[str | None, Any]], cluster: str, given: list[bytes]) -> list[bytes]:
    cas, waiting = list(given), []
    for name, value in authorities:
        try:
            authority = shaped(value, AUTHORITY, "authority")
            der = first_certificate(authority["certificate"])
            read_certificate(der)
            fingerprint = sha256(der).hexdigest()
            require(name in (None, fingerprint), "another certificate")
            if authority["vouched"] is not None:
                seal = shaped(authority["vouched"], SEAL, "vouched")
                said = [seal["head"][field] for field in ("format", "cluster", "chain", "number", "hash")]
                require(said == ["thaiyyal-chain-1", cluster, "authority", 0, fingerprint], "another seal")
                waiting.append((der, seal))
            elif not given and openssl("verify -no_check_time -check_ss_sig -trusted ca ca", ca=pem([der])):
                cas.append(der)
        except BROKEN:
            continue
    for ca in cas:  # grows meanwhile: a CA that was vouched for may vouch for the next
        for der, seal in waiting:
            try:
                if der not in cas:
                    check_signature(seal, [ca])
                    cas.append(der)
            except BROKEN:
                continue
    return cas


# Time stamps


def check_stamp(der: bytes, segment: dict[str, Any], tsa_cas: list[bytes]) -> int:
    """The time in a TimeStampResp (RFC 3161, section 2.4.2), in whole seconds, as milliseconds."""
    check_der(whole(der))
    answer = inside(whole(der))
    require(inside(answer[0])[0].content in (b"\0", b"\1"), "the stamp was not granted")
    signed_data = inside(inside(inside(answer[1])[1])[0])
    told = inside(whole(inside(inside(signed_data[2])[1])[0].content))  # TSTInfo
    algorithm, digest = inside(told[2])
    ours = inside(algorithm)[0].content == SHA_256 and digest.content.hex() == digest_of(segment)
    require(ours, "the stamp is of another digest")
    time = time_of(told[4])

    require(signed_data[3].tag == 0xA0, "the stamp has no certificate")
    signer_info = inside(inside(signed_data[-1])[0])
    require(signer_info[3].tag == 0xA0, "the stamp has no signed attributes")
    for used in (*inside(signed_data[1]), signer_info[2], signer_info[4]):
        require(all(p.tag == 0x30 or p.der == b"\5\0" for p in inside(used)[1:]), "an algorithm is malformed")
    for certificate in inside(signed_data[3]):
        check_carried_certificate(certificate)
    signer = signer_info[1].content  # issuer and serial number
    carried = [c.der for c in inside(signed_data[3]) if read_certificate(c.der).id == signer]
    require(carried, "the stamp does not carry the certificate that it names")
    require(
        inside(signer_info[2])[0].content in SHA_2, "the stamp is not signed with SHA-256, SHA-384 or SHA-512"
    )
    anchors, chain_options = pem(tsa_cas or carried), f"-partial_chain -attime {time // 1000}"
    if count_named_certificates(signer_info[3], carried[0]) == 1:
        command = f"ts -verify -digest {digest_of(segment)} -in stamp -CAfile ca {chain_options}"
        is_signed = openssl(command, stamp=der, ca=anchors)
    else:
        # `ts -verify` fails unless every named certificate is in the chain, so check signature and chain separately.
        require(openssl("ts -reply -in stamp", stamp=der), "it is not a time stamp response")
        require(len(inside(signed_data[-1])) == 1, "the stamp has several signers")
        signature = "cms -verify -binary -inform DER -in token -noverify -nointern -certfile signer"
        chain = f"verify -purpose timestampsign -trusted ca -untrusted others {chain_options} signer"
        own, others = pem(carried[:1]), pem([each.der for each in inside(signed_data[3])])
        is_signed = openssl(signature, token=answer[1].der, signer=own) and openssl(
            chain, ca=anchors, others=others, signer=own
        )
    require(
        is_signed, "the stamp has no good signature" + (" of an authority under --tsa-ca" if tsa_cas else "")
    )
    require(time >= segment["until"] - EARLY_MS_MAX, f"the stamp of {utc(time)} is older than the records")
    return time


def count_named_certificates(attributes: Element, signer: bytes) -> int:
    """Count the certificates that the signed attributes name, and require that the first is the signer's (RFC 5035)."""
    values = {kind.content: value for kind, value in map(inside, inside(attributes))}
    lists = {
        kind: inside(inside(inside(values[kind])[0])[0])
        for kind in (SIGNING_CERTIFICATE_V2, SIGNING_CERTIFICATE)
        if kind in values
    }
    require(lists, "the stamp's signature does not name a certificate")
    kind = next(iter(lists))
    first = inside(lists[kind][0])
    hash_function = sha1 if kind == SIGNING_CERTIFICATE else sha256
    if first[0].tag == 0x30:
        algorithm = inside(first.pop(0))[0].content
        require(algorithm in SHA_2, "the stamp names its certificate with an unsupported hash function")
        hash_function = SHA_2[algorithm]
    require(
        first[0].content == hash_function(signer).digest(), "the stamp's signature names another certificate"
    )
    return max(map(len, lists.values()))


# openssl, and as much of DER as is needed to find names, times and keys

_verdicts: dict[bytes, bool] = {}


def openssl(arguments: str, **files: bytes) -> bool:
    """Whether it ends well, in a directory with these files."""
    asked = sha256(repr((arguments, files)).encode()).digest()
    if asked not in _verdicts:
        with tempfile.TemporaryDirectory() as directory:
            for name, content in files.items():
                Path(directory, name).write_bytes(content)
            _verdicts[asked] = run_openssl(arguments, directory).returncode == 0
    return _verdicts[asked]


def run_openssl(arguments: str, directory: str | None = None) -> subprocess.CompletedProcess[bytes]:
    command = ["openssl", *arguments.split()]
    try:
        ended = subprocess.run(command, cwd=directory, input=b"", capture_output=True, timeout=120)  # noqa: S603
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CannotCheck(f"the program openssl is needed, and did not run: {error}") from error
    if ended.returncode < 0:
        raise CannotCheck(f"openssl was ended by signal {-ended.returncode}")
    return ended


@cache
def require_openssl() -> None:
    """Another one would refuse our options, which would look like a bad signature."""
    version = run_openssl("version").stdout.decode(errors="replace").strip()
    if not re.match(r"OpenSSL (1\.1\.1|[3-9]\.|[1-9][0-9]\.)", version):
        raise CannotCheck(f"OpenSSL 1.1.1 or newer is needed, and the first in PATH is {version!r}")


class Element(NamedTuple):
    tag: int
    content: bytes
    der: bytes  # with tag and length


class Certificate(NamedTuple):
    id: bytes  # issuer and serial number
    not_before: int
    not_after: int
    uris: list[bytes]  # among the alternative names of its subject
    key: Element


def elements(der: bytes) -> list[Element]:
    found, at = [], 0
    while at < len(der):
        start, size = at + 2, der[at + 1]
        if size >= 0x80:
            start += size - 0x80
            size = int.from_bytes(der[at + 2 : start], "big")
            require(size >= 0x80 and der[at + 2], "it is not DER")
        require(start + size <= len(der), "its DER is cut off")
        found.append(Element(der[at], der[start : start + size], der[at : start + size]))
        at = start + size
    return found


def inside(element: Element) -> list[Element]:
    return elements(element.content)


def whole(der: bytes) -> Element:
    found = elements(der)
    require(len(found) == 1, "it is not one value of DER")
    return found[0]


def check_der(element: Element) -> None:
    """openssl overlooks a sequence or a set that is not marked as constructed."""
    require(element.tag not in (0x10, 0x11), "it is not DER")
    for inner in inside(element) if element.tag & 0x20 else ():
        check_der(inner)


def check_carried_certificate(certificate: Element) -> None:
    """Reject malformed fields that openssl tolerates."""
    problem = "a certificate in the stamp is malformed"
    version = inside(inside(certificate)[0])[0]
    require(version.tag != 0xA0 or version.content == b"\2\1\2", problem)
    key_algorithm = inside(read_certificate(certificate.der).key)[0]
    require(all(part.tag in (0x05, 0x06, 0x30) for part in inside(key_algorithm)), problem)
    pending = [certificate]
    while pending:
        tag, content, _ = pending.pop()
        require(tag in CERTIFICATE_TAGS, problem)
        require(tag != 0x01 or content == b"\xff", problem)  # DER omits a BOOLEAN that is false by default.
        require(tag != 0x03 or content[-1] % (1 << content[0]) == 0, problem)  # Unused bits must be zero.
        pending += elements(content) if tag & 0x20 else []


def read_certificate(der: bytes) -> Certificate:
    """RFC 5280, section 4.1."""
    fields = inside(inside(whole(der))[0])
    serial, _, issuer, validity, _, key = (fields[1:] if fields[0].tag == 0xA0 else fields)[:6]
    not_before, not_after = map(time_of, inside(validity))
    uris = []
    for extension in map(inside, inside(inside(fields[-1])[0]) if fields[-1].tag == 0xA3 else ()):
        if extension[0].content == ALTERNATIVE_NAMES:
            uris += [name.content for name in inside(whole(extension[-1].content)) if name.tag == 0x86]
    return Certificate(issuer.der + serial.der, not_before, not_after, uris, key)


def time_of(element: Element) -> int:
    text = element.content.decode()
    if element.tag == 0x17:  # UTCTime has no century
        text = ("19" if text >= "50" else "20") + text
    require(re.fullmatch(r"[0-9]{14}(\.[0-9]+)?Z", text), "a time in it cannot be read")
    return int(datetime.strptime(text[:14] + "Z", "%Y%m%d%H%M%S%z").timestamp()) * 1000


def certificates_in(text: str) -> list[bytes]:
    return [from_base64("".join(body.split())) for body in PEM.findall(text)]


def first_certificate(text: str) -> bytes:
    found = certificates_in(text)
    require(found, "the certificate is not PEM")
    return found[0]


def pem(certificates: list[bytes]) -> bytes:
    form = b"-----BEGIN CERTIFICATE-----\n%s-----END CERTIFICATE-----\n"
    return b"".join(form % base64.encodebytes(der) for der in certificates)


def from_base64(text: str) -> bytes:
    content = base64.b64decode(text)
    require(base64.b64encode(content).decode() == text, "it is not base64")
    return content


# JSON


def read(path: Path, bytes_max: int) -> bytes:
    with path.open("rb") as file:
        content = file.read(bytes_max + 1)
    require(len(content) <= bytes_max, f"it has more than {bytes_max // MIB} MiB")
    return content


def parse(text: bytes) -> Any:
    return json.loads(text.decode(), parse_constant=lambda word: require(False, f"{word} is no JSON"))


def shaped(value: Any, shape: Any, name: str) -> Any:
    """`value` with the fields of `shape` only, in their order."""
    if isinstance(shape, dict):
        require(isinstance(value, dict), f"`{name}` is no object")
        for field in shape:
            require(field in value, f"`{name}` has no `{field}`")
        return {field: shaped(value[field], inner, field) for field, inner in shape.items()}
    if shape is HASH:
        require(isinstance(value, str) and HASH.fullmatch(value), f"`{name}` is no hash")
    elif shape is int:
        require(type(value) is int and 0 <= value < 1 << 63, f"`{name}` is no whole number")
    else:
        require(isinstance(value, shape), f"`{name}` has another type")
    if isinstance(value, str):
        value.encode()  # refuses half a surrogate pair
    return value


def text_of(value: dict[str, Any]) -> bytes:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


def digest_of(segment: dict[str, Any]) -> str:
    return sha256(text_of(segment)).hexdigest()


# What is said


def notes_on(options: Options) -> list[str]:
    notes = []
    if not options.cas:
        notes.append("who has signed: the CA that came with the seals was taken on trust; give --ca")
    if not options.tsa_cas:
        notes.append("who has made the time stamps; give --tsa-ca")
    return notes


def joined(ranges: list[tuple[int, int]]) -> list[list[int]]:
    found: list[list[int]] = []
    for first, last in ranges:
        if found and found[-1][1] + 1 == first:
            found[-1][1] = last
        else:
            found.append([first, last])
    return found


def in_words(ranges: list[list[int]]) -> str:
    words = ", ".join(f"{first} to {last}" if first < last else str(first) for first, last in ranges[:20])
    return words + (f" and {len(ranges) - 20} more ranges" if len(ranges) > 20 else "")


def utc(ms: int) -> str:
    try:
        return f"{EPOCH + timedelta(milliseconds=ms):%Y-%m-%d %H:%M:%S} UTC"
    except OverflowError:
        return f"{ms} ms after 1970"


def report(result: dict[str, Any]) -> Iterator[str]:
    def outside(found: dict[str, Any], words: str) -> str:
        return "no outside time" if found["outside_time"] is None else f"{words} {utc(found['outside_time'])}"

    if not result["sound"]:
        where = [f"{part} {result[part]}" for part in ("cluster", "segment") if result[part] is not None]
        yield f"NOT SOUND ({result['kind']}): {', '.join(where) or 'the proof'}: {result['problem']}"
        return
    if "record" in result:
        yield (
            f"record {result['record']['number']} is in the log of cluster {result['cluster']}; "
            + outside(result, "outside time")
        )
        yield json.dumps(result["record"])
    for found in result.get("clusters", ()):
        which = f"cluster {found['cluster']}: " if len(result["clusters"]) > 1 else ""
        counted = "segments {} to {} are sound: records {} to {}".format(
            *found["segments"], *found["records"]
        )
        yield f"{which}{counted}; {outside(found, 'last outside time')}"
    for note in result["unchecked"]:
        yield f"not checked: {note}"


def certificates_of(paths: list[Path]) -> list[bytes]:
    certificates = []
    for path in paths:
        try:
            found = certificates_in(read(path, PROOF_BYTES_MAX).decode(errors="replace"))
            require([read_certificate(der) for der in found], "none is in it")
        except BROKEN as error:
            raise CannotCheck(f"{path} should have certificates, as PEM: {error}") from error
        certificates += found
    return certificates


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="verify.py", description=__doc__)
    add = parser.add_argument
    add("path", type=Path, help="the directory of an archive, or the file of a proof")
    add(
        "--ca",
        type=Path,
        action="append",
        default=[],
        metavar="PEM",
        help="a CA of the cluster; may be repeated",
    )
    add(
        "--tsa-ca",
        type=Path,
        action="append",
        default=[],
        metavar="PEM",
        help="a CA of time stamps; likewise",
    )
    add("--from", type=int, default=1, dest="start", metavar="N", help="begin with segment N")
    add("--late", type=float, default=24, metavar="HOURS", help="how late a time stamp may be (24)")
    add("--json", action="store_true", help="print the result for programs")
    try:
        given = parser.parse_args(argv)
        if given.start < 1 or not given.late >= 0:
            parser.error("--from is 1 at least, and --late 0")
    except SystemExit as ended:
        return 2 if ended.code else 0
    try:
        require_openssl()
        options = Options(certificates_of(given.ca), certificates_of(given.tsa_ca), given.start, given.late)
        result = (check_archive if given.path.is_dir() else check_proof)(given.path, options)
    except Fault as fault:
        kind, cluster, segment, problem = fault.args
        result = {"sound": False, "kind": kind, "cluster": cluster, "segment": segment, "problem": problem}
    except (CannotCheck, OSError, BrokenExecutor, KeyboardInterrupt) as error:
        print(f"cannot check: {str(error) or 'interrupted'}", file=sys.stderr)
        return 2
    try:
        for line in [json.dumps(result, separators=(",", ":"))] if given.json else report(result):
            print(re.sub(r"[^ -~]", "?", line), flush=True)  # nothing in a file gets to steer the terminal
    except BrokenPipeError:  # as behind `| head -1`
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 0 if result["sound"] else 1


if __name__ == "__main__":
    sys.exit(main())
