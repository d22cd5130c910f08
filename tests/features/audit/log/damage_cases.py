"""Seeded archives and proofs with one modification each, and the verdict that `FORMAT.md` requires.

A damage is a function that modifies a `Case`. It returns the kind of fault and its segment, or `None` if the result is
still valid.
"""

from __future__ import annotations

import base64
import gzip
import json
import random
import ssl
from collections.abc import Callable
from datetime import UTC, datetime
from functools import cached_property
from hashlib import sha256
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from node.features.audit.log.timestamps.rfc3161 import members, parse_timestamp
from tests.features.audit.log.archives import (
    CLUSTER,
    ELSEWHERE,
    HOUR,
    MISSING,
    RECORDS,
    SEAL,
    STAMP,
    START_MS,
    ZEROS,
    Node,
    files_of,
    segments_of,
    text,
    write,
)
from tests.support.servers import der
from tests.support.servers.timestamp_authority import ALWAYS, TimeAuthority

Verdict = tuple[str, int | None] | None
Outcome = Verdict | set[Verdict]
"""The expected verdict, or a set of them if it depends on chance, as when a changed byte may be insignificant."""
Damage = Callable[["Case"], Outcome]
DAMAGES: list[Damage] = []
OTHER = "d2" * 16
DAY = 24 * HOUR
MIB = 1024 * 1024


def damage(function: Damage) -> Damage:
    DAMAGES.append(function)
    return function


class Parties:
    """The key holders: cluster nodes, a forger, and timestamp authorities."""

    def __init__(self, directory: Path) -> None:
        self.node, self.second, self.third, self.forger = Node("n1"), Node("n2"), Node("n3"), Node("n1")
        self.ca_file = write(directory, {"ca.crt": self.node.ca}) / "ca.crt"
        self.stampers = [
            TimeAuthority(directory / "plain"),
            TimeAuthority(directory / "rsa", key=rsa.generate_private_key(65537, 2048), between=True),
            TimeAuthority(
                directory / "short", valid=(ALWAYS[0], datetime.fromtimestamp(START_MS / 1000 + 9e5, UTC))
            ),
        ]
        # Microsoft's authority names a second certificate that is not in its chain.
        self.like_microsoft = TimeAuthority(directory / "two-names", between=True)
        self.like_microsoft.also_named = (bytes(32),)
        self.stranger = TimeAuthority(directory / "stranger")
        names = x509.NameConstraints([x509.DNSName("example.org")], None)
        self.constrained = TimeAuthority(directory / "constrained", between=True, between_extensions=(names,))
        stamping, serving = ExtendedKeyUsageOID.TIME_STAMPING, ExtendedKeyUsageOID.SERVER_AUTH
        self.unfit = [
            TimeAuthority(directory / "expired", valid=(ALWAYS[0], datetime(2020, 1, 1, tzinfo=UTC))),
            TimeAuthority(directory / "future", valid=(datetime(2026, 6, 1, tzinfo=UTC), ALWAYS[1])),
            TimeAuthority(directory / "no-purpose", purposes=()),
            TimeAuthority(directory / "server", purposes=(serving,)),
            TimeAuthority(directory / "both", purposes=(stamping, serving)),
        ]


class Case:
    """A random valid archive for a damage to modify.

    Change `segments` and `authorities` first. `files` and `proof` are built from them on first use.
    """

    def __init__(self, parties: Parties, seed: int) -> None:
        self.parties, self.rng = parties, random.Random(seed)
        rng = self.rng
        self.stamper = rng.choice(parties.stampers)
        sizes = [rng.choice([2, 3, 4, 7, 8, 33]) for _ in range(rng.randint(3, 4))]
        self.segments = segments_of(sizes, parties.node, self.stamper)
        self.one = rng.choice(self.segments)
        self.inner = rng.choice(self.segments[:-1])
        self.end = self.segments[-1]
        for each in self.segments:
            if each not in (self.one, self.inner, self.end) and rng.random() < 0.5:
                each.stamper = None
        self.authorities = [parties.node.authority()]
        self.has_ca, self.has_tsa_ca = rng.random() < 0.7, rng.random() < 0.7
        self.options: list[str] = []
        self.saved: bytes | None = None  # Overrides the content of the proof file.

    @cached_property
    def files(self) -> dict[str, bytes]:
        return files_of(self.segments, *self.authorities)

    @cached_property
    def proof(self) -> dict[str, Any]:
        return self.one.proof(self.rng.randrange(len(self.one.texts)), self.authorities)

    def arguments(self, directory: Path, *, as_proof: bool = False) -> list[str]:
        """Write the archive or proof to `directory`, and return the arguments for a verifier."""
        if as_proof or self.saved is not None or "proof" in vars(self):
            content = text(self.proof) if self.saved is None else self.saved
            source = write(directory, {"proof.json": content}) / "proof.json"
        else:
            source = write(directory, self.files)
        ca = ["--ca", str(self.parties.ca_file)] if self.has_ca else []
        tsa_ca = ["--tsa-ca", str(self.stamper.ca_file)] if self.has_tsa_ca else []
        return [str(source), *ca, *tsa_ca, *self.options]

    def choose(self, *choices: Any) -> Any:
        return self.rng.choice(choices)

    def edit(self, end: str, change: Callable[[bytes], bytes]) -> None:
        name = self.one.name(end)
        self.files[name] = change(self.files[name])

    def put_lines(self, lines: list[bytes]) -> Verdict:
        self.files[self.one.name(RECORDS)] = gzip.compress(b"".join(each + b"\n" for each in lines))
        return "records", self.one.number

    def remove(self, prefix: str) -> None:
        for name in [name for name in self.files if name.startswith(prefix)]:
            del self.files[name]

    def flipped(self, content: bytes) -> bytes:
        at = self.rng.randrange(len(content))
        return content[:at] + bytes([content[at] ^ 1 << self.rng.randrange(8)]) + content[at + 1 :]

    def spoiled(self, content: bytes) -> bytes:
        """Return `content` with one bit flipped, or with a few bytes replaced, removed or inserted."""
        at, noise = self.rng.randrange(len(content)), self.rng.randbytes(self.rng.randint(1, 4))
        before, after = content[:at], content[at + len(noise) :]
        return self.choose(
            *[self.flipped(content)] * 3,
            before + noise + after,
            before + after,
            before + noise + content[at:],
        )

    def cut(self, content: bytes) -> bytes:
        return content[: self.rng.randrange(len(content))]

    def place_in(self, value: Any) -> tuple[Any, str]:
        """Pick a random (object, field name) at any depth of a seal."""
        holder = self.choose(value, value["segment"], value["segment"], value["seal"], value["seal"]["head"])
        return holder, self.rng.choice(list(holder))

    def shuffled(self, value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        pairs = [*value.items(), ("later", [1.5, None, {"é": True}])]
        return {name: self.shuffled(each) for name, each in self.rng.sample(pairs, len(pairs))}


# Stubs.


def _with_stubs(case: Case, *, justified: bool = True, **others: Any) -> list[bytes]:
    """Replace the first record of an inner segment with a stub, and return that segment's lines.

    `others` overrides fields of the record that justifies the stub.
    """
    case.one = case.inner
    lines = [_stub_of(case.one.texts[0]), *case.one.texts[1:]]
    if justified:
        about = "stubs " + sha256(lines[0] + b"\n").hexdigest()
        record = {"number": case.end.last, "at": case.end.until, "tenant": "", "who": "node:n1"}
        record |= {"action": "removeAuditRecords", "target": "default", "about": about}
        case.end.texts[-1] = text(record | others)
    case.put_lines(lines)
    return lines


def _stub_of(record: bytes) -> bytes:
    place = {name: json.loads(record)[name] for name in ("number", "at")}
    return text(place | {"removed": sha256(record).hexdigest(), "leaf": sha256(b"\0" + record).hexdigest()})


@damage
def justified_stub(case: Case) -> Outcome:
    _with_stubs(case)
    return None


@damage
def stub_without_a_removal_record(case: Case) -> Outcome:
    _with_stubs(case, justified=False)
    return "records", case.one.number


@damage
def stub_next_to_a_justified_one(case: Case) -> Outcome:
    lines = _with_stubs(case)
    return case.put_lines([*lines[:-1], _stub_of(lines[-1])])


@damage
def stub_instead_of_a_justified_one(case: Case) -> Outcome:
    _with_stubs(case)
    return case.put_lines([*case.one.texts[:-1], _stub_of(case.one.texts[-1])])


@damage
def stub_justified_by_a_tenant(case: Case) -> Outcome:
    _with_stubs(case, tenant="default")
    return "records", case.one.number


@damage
def stub_whose_removal_record_was_cut_off(case: Case) -> Outcome:
    _with_stubs(case)
    case.remove(case.end.name(""))
    return "records", case.one.number


# Valid archives.


@damage
def nothing(case: Case) -> Outcome:
    return None


@damage
def no_stamps(case: Case) -> Outcome:
    for each in case.segments:
        each.stamper = None
    return None


@damage
def gzip_in_members(case: Case) -> Outcome:
    lines = case.one.lines()
    at = case.rng.randrange(len(lines))
    case.edit(RECORDS, lambda _: b"".join(map(gzip.compress, (lines[:at], b"", lines[at:]))))
    return None


@damage
def files_of_others(case: Case) -> Outcome:
    stem = f"{CLUSTER}/segments/0000000009-{'a' * 16}"
    names = [f"{stem}.index", f"{stem}{SEAL}.part", f"{stem}{SEAL}/x", f"{stem}{STAMP}\n", "notes/segments/x"]
    names += [
        f"{CLUSTER}/segments/{'0' * 10}-{'a' * 16}{SEAL}",
        stem.upper() + SEAL,
        f"{OTHER}/segments/x",
        "e" * 32,
    ]
    case.files.update(dict.fromkeys([*names, case.one.name(".index")], b"?"))
    return None


@damage
def seal_written_otherwise(case: Case) -> Outcome:
    case.edit(
        SEAL, lambda old: json.dumps(case.shuffled(json.loads(old)), indent=case.choose(None, 2)).encode()
    )
    return None


@damage
def last_is_being_written(case: Case) -> Outcome:
    case.remove(case.end.name(SEAL))
    case.remove(case.end.name(STAMP))
    case.files[case.end.name(RECORDS)] = case.cut(case.files[case.end.name(RECORDS)])
    return None


@damage
def records_named_as_gone(case: Case) -> Outcome:
    for each in case.segments:
        if each is case.one or case.rng.random() < 0.5:
            each.chain, each.says = case.choose(MISSING, ELSEWHERE), case.choose({}, {"root": ZEROS})
    if case.choose(True, False):
        case.files[case.one.name(RECORDS)] = b"not read"
    return None


@damage
def old_ones_deleted(case: Case) -> Outcome:
    for each in case.segments[: case.inner.number]:
        case.remove(each.name(""))
    start = case.rng.randint(1, case.end.number + 2)
    case.options += ["--from", str(start)]
    return None if case.inner.number < start <= case.end.number else ("missing", start)


@damage
def second_cluster(case: Case) -> Outcome:
    node = case.parties.node
    segments = segments_of([2, 1], node, case.stamper)
    for each in segments:
        each.head = {"cluster": OTHER}
    is_whole = case.choose(True, False)
    case.files.update(files_of(segments if is_whole else segments[1:], node.authority()))
    return None if is_whole else ("missing", 1)


@damage
def longest_record(case: Case) -> Outcome:
    extra = case.choose(0, 1)
    case.end.texts[0] = case.end.texts[0].ljust(MIB + extra)
    return ("records", case.end.number) if extra else None


# Records.


@damage
def record_changed(case: Case) -> Outcome:
    lines = list(case.one.texts)
    at = case.rng.randrange(len(lines))
    lines[at] = case.choose(
        lines[at].replace(b"zo", b"jo"), lines[at] + b"\r", lines[at] + b" ", case.flipped(lines[at])
    )
    return case.put_lines(lines)


@damage
def record_moved(case: Case) -> Outcome:
    lines = list(case.one.texts)
    a, b = case.rng.sample(range(len(lines)), 2)
    lines[a], lines[b] = lines[b], lines[a]
    return case.put_lines(lines)


@damage
def record_removed(case: Case) -> Outcome:
    lines = list(case.one.texts)
    del lines[case.choose(0, -1, slice(None), case.rng.randrange(len(lines)))]
    return case.put_lines(lines)


@damage
def record_added(case: Case) -> Outcome:
    lines = list(case.one.texts)
    following = b'{"number":%d,"at":%d,"who":"x"}' % (case.one.last + 1, case.one.until)
    lines.insert(case.choose(0, 1, len(lines)), case.choose(case.rng.choice(lines), b"", following))
    return case.put_lines(lines)


@damage
def records_cut(case: Case) -> Outcome:
    case.edit(
        RECORDS, case.choose(case.cut, lambda old: old[:-1], lambda _: gzip.compress(case.one.lines()[:-1]))
    )
    return "records", case.one.number


@damage
def trailing_bytes_after_the_records(case: Case) -> Outcome:
    case.edit(
        RECORDS,
        lambda old: old + case.choose(b"\0", bytes(512), b"\n", b"\x1f\x8b", old, gzip.compress(b"x")),
    )
    return "records", case.one.number


@damage
def records_not_there(case: Case) -> Outcome:
    other = case.rng.choice([each for each in case.segments if each is not case.one])
    case.edit(RECORDS, lambda _: case.choose(b"", case.one.lines(), case.files[other.name(RECORDS)]))
    if case.choose(True, False):
        case.remove(case.one.name(RECORDS))
    return "records", case.one.number


@damage
def bytes_of_records(case: Case) -> Outcome:
    case.edit(RECORDS, case.spoiled)
    try:
        is_same = gzip.decompress(case.files[case.one.name(RECORDS)]) == case.one.lines()
    except Exception:
        is_same = False
    return {None, ("records", case.one.number)} if is_same else ("records", case.one.number)


@damage
def signed_with_an_invalid_record(case: Case) -> Outcome:
    at = case.rng.randrange(len(case.end.texts))
    old, new = case.choose(
        (b'"number":', b'"number":1'),
        (b'"number":', b'"number":0'),
        (b'"number":', b'"number": '),
        (b'"at":', b'"at":-'),
        (b'"at":', b'"at":0'),
        (b'"at":', b'"at":9999999'),
        (b',"tenant"', b'.0,"tenant"'),
        (b"{", b" {"),
    )
    case.end.texts[at] = case.end.texts[at].replace(old, new, 1)
    return "records", case.end.number


@damage
def signed_statement_differs_from_records(case: Case) -> Outcome:
    name = case.choose("last", "since", "until", "hash", "root")
    true = case.one.statement()[name]
    case.one.says = {name: "ab" * 32 if isinstance(true, str) else true + case.choose(-1, 1)}
    return "records", case.one.number


# Files.


@damage
def segment_removed(case: Case) -> Outcome:
    case.remove(case.one.name(""))
    return None if case.one is case.end else ("missing", case.one.number)


@damage
def seal_removed(case: Case) -> Outcome:
    case.remove(case.one.name(SEAL))
    return "missing", case.one.number


@damage
def no_seal_at_all(case: Case) -> Outcome:
    case.remove(case.choose("", f"{CLUSTER}/segments"))
    if case.choose(True, False):
        case.files[case.segments[0].name(RECORDS)] = b""
    return "missing", 1


@damage
def file_far_after_the_last(case: Case) -> Outcome:
    number = case.choose(case.end.number + 2, 10**10 - 1)
    case.files[f"{CLUSTER}/segments/{number:010}-{'a' * 16}{case.choose(RECORDS, SEAL, STAMP)}"] = b""
    return "missing", case.end.number + 1


@damage
def doubled(case: Case) -> Outcome:
    end = case.choose(RECORDS, SEAL, STAMP)
    take = case.choose(case.files.get, case.files.pop)
    case.files[case.one.name("")[:-16] + case.choose("0", "f") * 16 + end] = take(case.one.name(end))
    return "doubled", case.one.number


@damage
def segments_exchanged(case: Case) -> Outcome:
    for end in (RECORDS, SEAL, STAMP):
        a, b = case.inner.name(end), case.end.name(end)
        case.files[a], case.files[b] = case.files[b], case.files[a]
    return "moved", case.inner.number


@damage
def renamed(case: Case) -> Outcome:
    old, new, number = case.choose((case.one.name("")[-16:], "a" * 16, case.one.number), (CLUSTER, OTHER, 1))
    case.files = {name.replace(old, new): content for name, content in case.files.items()}
    case.has_ca = True
    return "moved", number


# Seals.


@damage
def seal_cut(case: Case) -> Outcome:
    case.edit(SEAL, case.cut)
    return "seal", case.one.number


@damage
def seal_says_something_else(case: Case) -> Outcome:
    seal_file = case.one.sealed()
    name = case.rng.choice(list(seal_file["segment"]))
    true = seal_file["segment"][name]
    seal_file["segment"][name] = "ab" * 32 if isinstance(true, str) else true + 1
    case.edit(SEAL, lambda _: text(seal_file))
    return "seal", case.one.number


@damage
def head_says_something_else(case: Case) -> Outcome:
    seal_file = case.one.sealed()
    head = seal_file["seal"]["head"]
    head.update(case.choose({"chain": MISSING}, {"chain": ELSEWHERE}, {"node": "n2"}, {"at": head["at"] + 1}))
    case.edit(SEAL, lambda _: text(seal_file))
    return "signature", case.one.number


def _break_field(case: Case, value: Any) -> None:
    holder, name = case.place_in(value)
    old = holder.pop(name)
    others: list[Any] = [True, 1.5, *([] if isinstance(old, list) else [[old]])]
    if isinstance(old, str):
        others += [old + "\ud800"]
    if isinstance(old, int):
        others += [str(old), float(old), -1, 2**63, 10**400, None]
    elif name in ("hash", "root", "previous"):
        others += ["A" + old[1:], old[1:], old + "\n", 0, None]
    if case.rng.random() < 0.8:
        holder[name] = case.rng.choice(others)


@damage
def field_of_another_type(case: Case) -> Outcome:
    seal_file = case.one.sealed()
    _break_field(case, seal_file)
    case.edit(SEAL, lambda _: json.dumps(seal_file).encode())
    return "seal", case.one.number


@damage
def signed_in_another_format(case: Case) -> Outcome:
    case.one.says, case.one.head = case.choose(
        ({"format": "thaiyyal-segment-2"}, {}),
        ({"since": -1}, {}),
        ({"last": 2**63}, {}),
        ({"root": "AB" * 32}, {}),
        ({}, {"format": "thaiyyal-chain-2"}),
        ({}, {"chain": case.choose("audit", "authority")}),
        ({}, {"number": 0}),
        ({}, {"at": -1}),
    )
    return "seal", case.one.number


@damage
def seal_is_odd_json(case: Case) -> Outcome:
    old = text(case.one.sealed())
    odd = [
        b"",
        b"null",
        b"[]",
        b"[" * 100_000,
        old + old,
        old + b"\0",
        old.ljust(MIB + 1),
        b"\xef\xbb\xbf" + old,
    ]
    odd += [
        old.decode().encode("utf-16"),
        *(old[:-1] + b',"x":%b}' % each for each in (b"NaN", b'"\xff"', b"01")),
    ]
    case.edit(SEAL, lambda _: case.rng.choice(odd))
    return "seal", case.one.number


@damage
def seal_is_odd_and_good_json(case: Case) -> Outcome:
    old = text(case.one.sealed())
    odd = [
        old.ljust(MIB),
        b"\r\n" + old,
        old.replace(b"thaiyyal", b"\\u0074haiyyal"),
        b'{"seal":1,' + old[1:],
    ]
    odd += [old[:-1] + b',"x":%b}' % each for each in (b"1e999", b'"\\ud800"', b"[" * 50 + b"]" * 50)]
    case.edit(SEAL, lambda _: case.rng.choice(odd))
    return None


@damage
def bytes_of_a_seal(case: Case) -> Outcome:
    case.edit(SEAL, case.spoiled)
    return {None, *((kind, case.one.number) for kind in ("seal", "moved", "signature"))}


def _break_signature(case: Case, seal: dict[str, Any]) -> None:
    certificate, signature, forger = seal["certificate"], seal["signature"], case.parties.forger
    signatures = [
        "",
        "é",
        signature + "\n",
        base64.b64encode(case.flipped(base64.b64decode(signature))).decode(),
    ]
    certificates = ["", "é", forger.certificate, case.parties.node.ca.decode(), certificate[:300]]
    name, values = case.choose(("signature", signatures), ("certificate", certificates))
    seal[name] = case.rng.choice(values)


@damage
def signature_or_certificate_replaced(case: Case) -> Outcome:
    seal_file = case.one.sealed()
    _break_signature(case, seal_file["seal"])
    case.edit(SEAL, lambda _: json.dumps(seal_file).encode())
    return "signature", case.one.number


@damage
def signed_by_another_key(case: Case) -> Outcome:
    case.one.node = case.parties.forger
    return "signature", case.one.number


@damage
def signed_under_another_name_or_out_of_time(case: Case) -> Outcome:
    times = (0, START_MS - 9 * DAY, START_MS + 30 * DAY + 1000, 2**63 - 1)
    case.one.head = case.choose({"node": case.choose("n2", "", "n", "ñ\n")}, {"at": case.rng.choice(times)})
    return "signature", case.one.number


@damage
def signed_in_the_last_second(case: Case) -> Outcome:
    case.one.head = {"at": START_MS + 30 * DAY + 999}
    return None


@damage
def one_rewritten_with_the_clusters_key(case: Case) -> Outcome:
    case.inner.texts[0] = case.inner.texts[0].replace(b"zo", b"jo")
    return "chain", case.inner.number + 1


@damage
def signed_outside_the_chain(case: Case) -> Outcome:
    one = case.one
    one.chain = case.choose(one.chain, MISSING)
    one.says = case.choose({"first": one.first + 1}, {"previous": "ab" * 32}, {"last": one.first - 1})
    return "chain", one.number


# Authorities.


@damage
def all_made_anew_with_another_ca(case: Case) -> Outcome:
    case.authorities = [case.parties.forger.authority()]
    for each in case.segments:
        each.node = case.parties.forger
    return ("signature", 1) if case.has_ca else None


@damage
def ca_replaced_twice(case: Case) -> Outcome:
    parties = case.parties
    case.inner.node, case.end.node = parties.second, parties.third
    case.authorities[:0] = [parties.third.authority(parties.second), parties.second.authority(parties.node)]
    return None


@damage
def ca_replaced_without_endorsement(case: Case) -> Outcome:
    case.one.node = case.parties.second
    case.authorities.append(case.parties.second.authority())
    return ("signature", case.one.number) if case.has_ca else None


@damage
def ca_replaced_with_invalid_endorsement(case: Case) -> Outcome:
    parties, new = case.parties, case.parties.second
    case.one.node = new
    others = case.choose(
        {"cluster": OTHER}, {"chain": "audit"}, {"number": 1}, {"hash": ZEROS}, {"at": 0}, {"format": ""}
    )
    voucher = case.choose(new, parties.forger, parties.third)
    case.authorities.append(case.choose(new.authority(voucher), new.authority(parties.node, **others)))
    case.authorities.append(parties.third.authority(new))
    return "signature", case.one.number


@damage
def file_of_the_ca_unfit(case: Case) -> Outcome:
    name = next(iter(case.files))
    old = case.files.pop(name)
    contents = [
        case.cut(old),
        old.ljust(MIB + 1),
        old.replace(b',"vouched":null', b""),
        old.replace(b"null", b"0"),
    ]
    contents += [text(case.parties.forger.authority()), b"[]"]
    case.files.update(
        case.choose({}, {f"{name[:-69]}{ZEROS}.json": old}, *({name: each} for each in contents))
    )
    return None if case.has_ca else ("signature", 1)


@damage
def bytes_of_a_vouched_ca(case: Case) -> Outcome:
    new = case.one.node = case.parties.second
    case.files[f"{CLUSTER}/authorities/{new.fingerprint}.json"] = case.spoiled(
        text(new.authority(case.parties.node))
    )
    return {None, ("signature", case.one.number)}


# Timestamps.


@damage
def stamp_of_another_segment(case: Case) -> Outcome:
    case.files[case.inner.name(STAMP)] = case.files[case.end.name(STAMP)]
    return "stamp", case.inner.number


@damage
def stamp_cut_or_longer_or_refused(case: Case) -> Outcome:
    granted, refused = bytes.fromhex("3003020100"), bytes.fromhex("3003020102")
    old = case.files[case.one.name(STAMP)]
    new = [
        case.cut(old),
        b"",
        old + b"\0",
        old + old,
        old.replace(granted, refused, 1),
        b"\x30\x05" + granted,
        old[9:],
    ]
    case.edit(STAMP, lambda _: case.rng.choice(new))
    return "stamp", case.one.number


@damage
def stamp_that_openssl_reads_and_is_not_der(case: Case) -> Outcome:
    digests, attribute = der.integer(3), der.oid("1.2.840.113549.1.9.4")
    before = case.choose(digests, attribute)  # Precedes the SET whose constructed bit is cleared.
    case.edit(STAMP, lambda old: old.replace(before + b"\x31", before + b"\x11", 1))
    return "stamp", case.one.number


@damage
def stamp_granted_with_changes(case: Case) -> Outcome:
    case.edit(STAMP, lambda old: old.replace(bytes.fromhex("3003020100"), bytes.fromhex("3003020101"), 1))
    return None


@damage
def time_in_a_stamp_changed(case: Case) -> Outcome:
    at = datetime.fromtimestamp((case.one.until + 4000) // 1000, UTC)
    case.edit(STAMP, lambda old: old.replace(f"{at:%Y%m%d%H%M%S}".encode(), f"{at:%Y%m%d%H%M}00".encode()))
    return "stamp", case.one.number


@damage
def bytes_of_a_stamp(case: Case) -> Outcome:
    case.edit(STAMP, case.spoiled)
    return {None, ("stamp", case.one.number)}


@damage
def a_name_in_a_stamp_that_its_signature_does_not_cover(case: Case) -> Outcome:
    """OpenSSL compares names case-insensitively, and also parses the names of certificates that it does not need."""
    old, new = case.choose((b"Time CA", b"time CA"), (b"Time CA 2", b"\xffime CA 2"))
    case.edit(STAMP, lambda data: new.join(data.rsplit(old, 1)))
    return {None, ("stamp", case.one.number)}


def _replace_in_stamp(case: Case, old: bytes, new: bytes) -> Verdict:
    """Replace the last match in a stamp that carries an intermediate CA, and check it without `--tsa-ca`."""
    case.one.stamper, case.has_tsa_ca = case.parties.stampers[1], False
    assert old in case.files[case.one.name(STAMP)]
    case.edit(STAMP, lambda data: new.join(data.rsplit(old, 1)))
    return "stamp", case.one.number


@damage
def intermediate_with_an_unknown_critical_extension(case: Case) -> Outcome:
    return _replace_in_stamp(case, der.oid("2.5.29.19"), der.oid("2.5.29.3"))


@damage
def intermediate_expired(case: Case) -> Outcome:
    return _replace_in_stamp(case, b"21010101000000Z", b"20010101000000Z")


@damage
def intermediate_with_a_ber_boolean(case: Case) -> Outcome:
    return _replace_in_stamp(case, bytes.fromhex("0101ff0405"), bytes.fromhex("0101fe0405"))


@damage
def intermediate_with_a_constructed_octet_string(case: Case) -> Outcome:
    return _replace_in_stamp(case, bytes.fromhex("0101ff0405"), bytes.fromhex("0101ff2405"))


@damage
def intermediate_with_an_unknown_version(case: Case) -> Outcome:
    return _replace_in_stamp(case, bytes.fromhex("a003020102"), bytes.fromhex("a003020103"))


@damage
def intermediate_with_a_curve_that_is_not_an_oid(case: Case) -> Outcome:
    return _replace_in_stamp(
        case, bytes.fromhex("06082a8648ce3d030107"), bytes.fromhex("04082a8648ce3d030107")
    )


@damage
def intermediate_with_an_unknown_key_type_and_malformed_parameters(case: Case) -> Outcome:
    return _replace_in_stamp(case, bytes.fromhex("2a8648ce3d020106"), bytes.fromhex("2a8648ce3d0205a9"))


@damage
def intermediate_with_a_name_of_an_unknown_type(case: Case) -> Outcome:
    return _replace_in_stamp(case, b"\x0c\x07Time CA", b"\x0d\x07Time CA")


@damage
def intermediate_with_a_name_that_is_an_octet_string(case: Case) -> Outcome:
    return _replace_in_stamp(case, b"\x0c\x07Time CA", b"\x04\x07Time CA")


@damage
def intermediate_with_an_unused_bit_set(case: Case) -> Outcome:
    signed = parse_timestamp(case.parties.stampers[1].stamp_at(bytes(32), START_MS)).signed_data
    assert signed.certificates is not None
    signature = bytes(members(signed.certificates[-1])[-1].data)
    return _replace_in_stamp(case, signature, b"\x01" + signature[1:-1] + b"\x01")


@damage
def intermediate_with_critical_name_constraints_is_accepted(case: Case) -> Outcome:
    case.one.stamper, case.has_tsa_ca = case.parties.constrained, False
    return None


@damage
def stamp_with_malformed_algorithm_parameters(case: Case) -> Outcome:
    name = der.oid("1.2.840.113549.1.1.1")
    return _replace_in_stamp(case, name + der.encode(der.NULL), name + der.encode(der.BOOLEAN))


def _stamp_like_microsoft(case: Case) -> None:
    for each in case.segments:
        each.stamper = None
    case.stamper = case.one.stamper = case.end.stamper = case.parties.like_microsoft


@damage
def stamp_that_names_a_certificate_outside_its_chain_is_accepted(case: Case) -> Outcome:
    _stamp_like_microsoft(case)
    return None


@damage
def damaged_stamp_that_names_two_certificates(case: Case) -> Outcome:
    _stamp_like_microsoft(case)
    return bytes_of_a_stamp(case)


@damage
def stamped_by_a_stranger(case: Case) -> Outcome:
    case.one.stamper = case.parties.stranger
    return ("stamp", case.one.number) if case.has_tsa_ca else None


@damage
def stamped_with_an_unfit_certificate(case: Case) -> Outcome:
    case.one.stamper = case.rng.choice(case.parties.unfit)
    case.options += ["--tsa-ca", str(case.one.stamper.ca_file)] if case.has_tsa_ca else []
    return "stamp", case.one.number


@damage
def stamped_early(case: Case) -> Outcome:
    case.one.stamped_after = case.choose(-299_000, -301_000, -DAY)
    return ("stamp", case.one.number) if case.one.stamped_after < -300_000 else None


@damage
def stamped_late_from_one_on(case: Case) -> Outcome:
    after = case.choose(DAY, DAY + 1000, 5 * DAY)
    for each in case.segments[case.one.number - 1 :]:
        each.stamped_after = after
    hours = case.choose(24, 24, 2, 48)
    case.options += [] if hours == 24 else ["--late", str(hours)]
    return ("late", case.one.number) if after > hours * HOUR else None


@damage
def stamped_late_and_covered_or_without_records(case: Case) -> Outcome:
    one = case.choose(case.inner, case.end)
    one.stamped_after, one.chain = 3 * DAY, MISSING if one is case.end else one.chain
    return None


@damage
def two_faults(case: Case) -> Outcome:
    for each in case.segments:
        each.stamped_after = 3 * DAY
    case.files[case.inner.name(STAMP)] = b""
    case.remove(case.end.name(SEAL))
    return "stamp", case.inner.number


# Proofs. The damages above that do not touch the files are also applied to proofs.

ALSO_TO_PROOFS: list[Damage] = [
    nothing,
    no_stamps,
    signed_by_another_key,
    signed_under_another_name_or_out_of_time,
    signed_in_the_last_second,
    ca_replaced_twice,
    ca_replaced_without_endorsement,
    ca_replaced_with_invalid_endorsement,
    stamped_by_a_stranger,
    stamped_with_an_unfit_certificate,
    stamped_early,
    stamped_late_from_one_on,
]


@damage
def proof_of_an_open_segment(case: Case) -> Outcome:
    case.one.number, case.one.stamper = 0, None
    case.saved = text(case.proof)
    return None


@damage
def proof_saved_otherwise(case: Case) -> Outcome:
    again = json.dumps(
        case.shuffled(case.proof), indent=case.choose(None, 2), ensure_ascii=case.choose(True, False)
    )
    again = (again + "\n").replace("\n", case.choose("\n", "\r\n"))
    case.saved = case.choose(
        again.encode(), *(f"\ufeff{again}".encode(each) for each in ("utf-8", "utf-16-le"))
    )
    return None


@damage
def proof_of_a_changed_record(case: Case) -> Outcome:
    old = case.proof["record"]
    other = case.rng.choice([each.decode() for each in case.one.texts if each.decode() != old])
    case.proof["record"] = case.choose(old.replace("zo", "jo"), old + "\n", "", "{}", other)
    case.saved = json.dumps(case.proof).encode()
    return "records", case.one.number


@damage
def proof_with_another_path(case: Case) -> Outcome:
    old = case.proof["path"]
    case.proof["path"] = case.choose([], old[1:], old[:-1], [*old, old[0]], [ZEROS, *old[1:]], old * 500)
    return "records", case.one.number


@damage
def proof_of_what_is_no_record(case: Case) -> Outcome:
    change = case.choose(lambda old: old[:-1], lambda old: old + b"\n", lambda old: old.ljust(MIB + 1))
    case.one.texts = [change(each) for each in case.one.texts[:2]]
    case.saved = text(case.proof)
    return "records", case.one.number


@damage
def proof_with_a_field_of_another_type(case: Case) -> Outcome:
    _break_field(case, case.proof)
    case.saved = json.dumps(case.proof).encode()
    return "seal", None


@damage
def proof_that_cannot_be_read(case: Case) -> Outcome:
    case.one.chain = case.choose(case.one.chain, case.one.chain, MISSING)
    old = text(case.proof)
    unfit = [
        case.cut(old),
        b"",
        b"[]",
        old + old,
        old.replace(b"proof-1", b"proof-2"),
        text(case.proof | {"path": ["x"]}),
    ]
    case.saved = old if case.one.chain == MISSING else case.rng.choice(unfit)
    return "seal", None


@damage
def proof_with_another_signature(case: Case) -> Outcome:
    _break_signature(case, case.proof["seal"])
    case.saved = json.dumps(case.proof).encode()
    return "signature", case.one.number


@damage
def proof_with_another_stamp(case: Case) -> Outcome:
    other = base64.b64encode(case.stamper.stamp_at(bytes(32), case.one.until)).decode()
    case.proof["stamp"] = case.choose("", "?", case.proof["stamp"][:-8], case.proof["stamp"] + "\n", other)
    return "stamp", case.one.number


@damage
def proof_with_odd_authorities(case: Case) -> Outcome:
    keeps = case.choose(True, False)
    case.proof["authorities"] = [None, 1, {}, {"certificate": "", "vouched": None}, *case.authorities[:keeps]]
    return None if keeps or case.has_ca else ("signature", case.one.number)


@damage
def proof_with_a_ca_that_has_not_signed_itself(case: Case) -> Outcome:
    whole = ssl.PEM_cert_to_DER_cert(case.parties.node.ca.decode())
    case.proof["authorities"][0]["certificate"] = ssl.DER_cert_to_PEM_cert(
        whole[:-8] + case.flipped(whole[-8:])
    )
    case.has_ca = False
    return "signature", case.one.number


@damage
def bytes_of_a_proof(case: Case) -> Outcome:
    case.saved = case.spoiled(text(case.proof))
    return {None, ("seal", None), *((kind, case.one.number) for kind in ("signature", "records", "stamp"))}
