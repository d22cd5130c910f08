"""Tests an archive's `verify.py` on archives that are built with `openssl`, following only `FORMAT.md`."""

from __future__ import annotations

import ast
import base64
import gzip
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

from node.features.audit.log.enclosed import verify
from tests.transcripts import transcribed

VECTORS = Path(__file__).parents[5] / "shared" / "public" / "merkle" / "testdata" / "inclusion"
CLUSTER = "c1" * 16
HOUR = 3_600_000
TSA = """
[tsa]
default_tsa = ours
[ours]
serial = serial
signer_cert = tsa.crt
signer_key = tsa.key
certs = tsa-ca.crt
signer_digest = sha256
default_policy = 1.2.3.4
digests = sha256
ess_cert_id_alg = sha256
clock_precision_digits = 3
"""


def text_of(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def split(leaves: list[bytes]) -> int:
    return 1 << (len(leaves) - 1).bit_length() - 1


def root_of(leaves: list[bytes]) -> bytes:
    """Return the Merkle root exactly as RFC 9162, section 2.1.1 defines it."""
    if len(leaves) == 1:
        return sha256(b"\0" + leaves[0]).digest()
    return sha256(b"\1" + root_of(leaves[: split(leaves)]) + root_of(leaves[split(leaves) :])).digest()


def path_of(index: int, leaves: list[bytes]) -> list[bytes]:
    if len(leaves) == 1:
        return []
    left, right = leaves[: split(leaves)], leaves[split(leaves) :]
    if index < len(left):
        return [*path_of(index, left), root_of(right)]
    return [*path_of(index - len(left), right), root_of(left)]


class Keys:
    """Keys for a cluster's CAs and nodes, an untrusted CA, and a timestamp authority."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        for ca, node in (("ca", "n1"), ("next-ca", "n2"), ("other-ca", "n3")):
            self.issue(ca)
            names = f"subjectAltName=critical,URI:thaiyyal:role:voter,URI:thaiyyal:node:{node},DNS:n2"
            self.issue(node, f"-CA {ca}.crt -CAkey {ca}.key -addext {names}")
        self.issue("tsa-ca")
        self.issue("tsa", "-CA tsa-ca.crt -CAkey tsa-ca.key -addext extendedKeyUsage=critical,timeStamping")
        (directory / "tsa.cnf").write_text(TSA)
        self.now = int(time.time()) * 1000

    def run(self, arguments: str, given: bytes = b"") -> bytes:
        command = ["openssl", *arguments.split()]
        return subprocess.run(
            command, cwd=self.directory, input=given, capture_output=True, check=True
        ).stdout

    def issue(self, name: str, more: str = "-addext basicConstraints=critical,CA:TRUE") -> None:
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key"
        self.run(f"req -config /dev/null -x509 {key} -subj /CN={name} -days 2 -out {name}.crt {more}")

    def pem(self, name: str) -> str:
        return (self.directory / f"{name}.crt").read_text()

    def seal(self, chain: str, number: int, digest: str, by: str = "n1", **other: Any) -> dict[str, Any]:
        head = {"format": "thaiyyal-chain-1", "cluster": CLUSTER, "chain": chain, "number": number}
        head |= {"hash": digest, "node": by, "at": self.now} | other
        signature = base64.b64encode(self.run(f"dgst -sha256 -sign {by}.key", text_of(head))).decode()
        return {"head": head, "signature": signature, "certificate": self.pem(by)}

    def stamp(self, digest: str) -> bytes:
        self.run(f"ts -query -sha256 -digest {digest} -cert -out query")
        return self.run("ts -reply -config tsa.cnf -queryfile query")


class Archive:
    """An archive on disk whose segments have five records each."""

    def __init__(self, path: Path, keys: Keys) -> None:
        self.path, self.keys = path, keys
        self.trust = ["--ca", f"{keys.directory}/ca.crt", "--tsa-ca", f"{keys.directory}/tsa-ca.crt"]

    def file(self, number: int, ending: str) -> Path:
        (seal,) = (self.path / CLUSTER / "segments").glob(f"{number:010}-*.seal.json")
        return seal.with_name(seal.name.replace("seal.json", ending))

    def sealed(self, number: int) -> dict[str, Any]:
        return json.loads(self.file(number, "seal.json").read_bytes())

    def texts(self, number: int) -> list[bytes]:
        return gzip.decompress(self.file(number, "jsonl.gz").read_bytes()).splitlines()

    def add(
        self, number: int, chain: str = "audit-segment", *, age: int = HOUR, who: str = "ann",
        stamped: bool = True, signed: dict[str, Any] | None = None, **other: Any,
    ) -> None:  # fmt: skip
        first, at = number * 5 - 4, self.keys.now - age
        texts = [text_of({"number": first + n, "at": at + n, "who": who}) for n in range(5)]
        previous = other.get("previous") or (
            self.sealed(number - 1)["segment"]["hash"] if number > 1 else "0" * 64
        )
        head = bytes.fromhex(previous)
        for text in texts:
            head = sha256(head + sha256(text).digest()).digest()
        segment = {"format": "thaiyyal-segment-1", "number": number, "first": first, "last": first + 4}
        segment |= {"since": at, "until": at + 4, "previous": previous, "hash": head.hex()}
        segment |= {"root": root_of(texts).hex()} | other
        digest = sha256(text_of(segment)).hexdigest()
        seal_file = {"segment": segment, "seal": self.keys.seal(chain, number, digest, **signed or {})}
        (self.path / CLUSTER / "segments" / f"{number:010}-{head.hex()[:16]}.seal.json").write_bytes(
            text_of(seal_file)
        )
        if chain == "audit-segment":
            self.file(number, "jsonl.gz").write_bytes(b"".join(gzip.compress(text + b"\n") for text in texts))
        if stamped:
            self.file(number, "tsr").write_bytes(self.keys.stamp(digest))

    def add_authority(self, name: str, by: str | None = None) -> None:
        fingerprint = sha256(self.keys.run(f"x509 -in {name}.crt -outform DER")).hexdigest()
        vouched = by and self.keys.seal("authority", 0, fingerprint, by)
        authority = {"certificate": self.keys.pem(name), "vouched": vouched}
        (self.path / CLUSTER / "authorities" / f"{fingerprint}.json").write_bytes(text_of(authority))

    def change(self, number: int, ending: str, how: Callable[[bytes], bytes]) -> None:
        self.file(number, ending).write_bytes(how(self.file(number, ending).read_bytes()))

    def change_records(self, number: int, how: Callable[[bytes], bytes]) -> None:
        self.change(number, "jsonl.gz", lambda packed: gzip.compress(how(gzip.decompress(packed))))

    def remove(self, number: int, *endings: str) -> None:
        for path in [self.file(number, ending) for ending in endings or ("jsonl.gz", "tsr", "seal.json")]:
            path.unlink()

    def proof(self) -> dict[str, Any]:
        """Return the proof of record 8."""
        return {
            "format": "thaiyyal-proof-1",
            "record": self.texts(2)[2].decode(),
            "path": [one.hex() for one in path_of(2, self.texts(2))],
            **self.sealed(2),
            "stamp": base64.b64encode(self.file(2, "tsr").read_bytes()).decode(),
            "authorities": [
                json.loads(p.read_bytes()) for p in (self.path / CLUSTER / "authorities").iterdir()
            ],
        }


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Archive:
    archive = Archive(tmp_path_factory.mktemp("archive"), Keys(tmp_path_factory.mktemp("keys")))
    for name in ("segments", "authorities"):
        (archive.path / CLUSTER / name).mkdir(parents=True)
    archive.add_authority("ca")
    for number in (1, 2, 3):
        archive.add(number)
    return archive


@pytest.fixture
def archive(original: Archive, tmp_path: Path) -> Archive:
    return Archive(shutil.copytree(original.path, tmp_path / "archive"), original.keys)


@pytest.fixture
def judge(capsys: pytest.CaptureFixture[str]) -> Callable[..., dict[str, Any]]:
    def judge(path: Path, *options: str) -> dict[str, Any]:
        status = verify.main([str(path), "--json", *options])
        result = json.loads(capsys.readouterr().out)
        assert status == (0 if result["sound"] else 1)
        return result

    return judge


def fault(result: dict[str, Any]) -> tuple[str | None, int | None]:
    return result.get("kind"), result.get("segment")


def test_the_standalone_script_verifies_an_archive_and_lists_what_it_could_not_check(archive, tmp_path):
    alone = shutil.copy(verify.__file__, tmp_path)
    ended = subprocess.run(
        [sys.executable, "-IS", alone, archive.path], capture_output=True, text=True, check=True
    )
    first, *notes = ended.stdout.splitlines()
    assert first == transcribed(1, 3, 15)
    assert [word for word in ("--ca", "--tsa-ca", "behind 3") if word not in "".join(notes)] == []
    ast.parse(Path(alone).read_text(), feature_version=(3, 9))


def test_records_that_are_missing_or_stored_elsewhere_are_listed(archive, judge):
    for number, chain in ((4, "audit-missing"), (5, "audit-missing"), (6, "audit-elsewhere")):
        archive.add(number, chain, age=100 * HOUR, stamped=number == 4)
    result = judge(archive.path, *archive.trust)
    (found,) = result["clusters"]
    assert found.pop("outside_time") in range(archive.keys.now, archive.keys.now + HOUR, 1000)
    ranges = {"segments": [1, 6], "records": [1, 30], "missing": [[16, 25]], "elsewhere": [[26, 30]]}
    assert found == {"cluster": CLUSTER, **ranges}
    assert "".join(result["unchecked"]) == transcribed("5", "6")


def signed_twice(text: bytes) -> bytes:
    seal_file = json.loads(text)
    seal_file["seal"]["signature"] = base64.b64encode(
        base64.b64decode(seal_file["seal"]["signature"]) * 2
    ).decode()
    return text_of(seal_file)


FAULTS: dict[str, tuple[str, int, Callable[[Archive], object]]] = {
    "first gone": ("missing", 1, lambda a: a.remove(1)),
    "one between gone": ("missing", 2, lambda a: a.remove(2)),
    "last seal gone, its stamp not": ("missing", 3, lambda a: a.remove(3, "seal.json")),
    "all gone": ("missing", 1, lambda a: shutil.rmtree(a.path / CLUSTER)),
    "two names": ("doubled", 2, lambda a: a.file(2, "tsr").with_name(f"{2:010}-{'0' * 16}.tsr").touch()),
    "seal cut": ("seal", 2, lambda a: a.change(2, "seal.json", lambda b: b[:-1])),
    "seal deep": ("seal", 2, lambda a: a.change(2, "seal.json", lambda b: b"[" * 100_000)),
    "seal long": ("seal", 2, lambda a: a.change(2, "seal.json", lambda b: b + b" " * (1 << 20))),
    "seal changed": ("seal", 2, lambda a: a.change(2, "seal.json", lambda b: b.replace(b'"last":10', b'"last":9'))),
    "true for 1": ("seal", 4, lambda a: a.add(4, since=True)),
    "unknown chain": ("seal", 4, lambda a: a.add(4, "audit")),
    "another's seal": ("moved", 2, lambda a: a.change(2, "seal.json", lambda b: text_of(a.sealed(3)))),
    "another cluster": ("moved", 4, lambda a: a.add(4, signed={"cluster": "d2" * 16})),
    "a stranger": ("signature", 4, lambda a: a.add(4, signed={"by": "n3"})),
    "another node": ("signature", 4, lambda a: a.add(4, signed={"node": "n2"})),
    "expired": ("signature", 4, lambda a: a.add(4, signed={"at": a.keys.now + 49 * HOUR})),
    "not yet valid": ("signature", 4, lambda a: a.add(4, signed={"at": a.keys.now - HOUR})),
    "said to be missing": (
        "signature", 2, lambda a: a.change(2, "seal.json", lambda b: b.replace(b"audit-segment", b"audit-missing"))
    ),
    "bytes behind the signature": ("signature", 2, lambda a: a.change(2, "seal.json", signed_twice)),
    "another past": ("chain", 4, lambda a: a.add(4, previous="1" * 64)),
    "a number left out": ("chain", 4, lambda a: a.add(4, first=17)),
    "no record": ("chain", 4, lambda a: a.add(4, "audit-missing", last=15)),
    "records gone": ("records", 2, lambda a: a.remove(2, "jsonl.gz")),
    "a word changed": ("records", 2, lambda a: a.change_records(2, lambda b: b.replace(b"ann", b"bob", 1))),
    "no last line feed": ("records", 2, lambda a: a.change_records(2, lambda b: b[:-1])),
    "half a line more": ("records", 2, lambda a: a.change_records(2, lambda b: b + b"{")),
    "a long record": ("records", 4, lambda a: a.add(4, who="x" * (1 << 20))),
    "gzip cut": ("records", 2, lambda a: a.change(2, "jsonl.gz", lambda b: b[:-1])),
    "zeros behind gzip": ("records", 2, lambda a: a.change(2, "jsonl.gz", lambda b: b + b"\0")),
    "another root": ("records", 4, lambda a: a.add(4, root="1" * 64)),
    "another time": ("records", 4, lambda a: a.add(4, since=1)),
    "the earlier of two": ("records", 1, lambda a: (a.remove(2), a.remove(1, "jsonl.gz"))),
    "another's stamp": ("stamp", 2, lambda a: a.change(2, "tsr", lambda b: a.file(3, "tsr").read_bytes())),
    "stamp changed": ("stamp", 2, lambda a: a.change(2, "tsr", lambda b: b[:-1] + bytes([b[-1] ^ 1]))),
    "a stamp's set is no DER": (
        "stamp", 2, lambda a: a.change(2, "tsr", lambda b: b.replace(b"\2\1\3\x31", b"\2\1\3\x11", 1))
    ),
    "bytes behind the stamp": ("stamp", 2, lambda a: a.change(2, "tsr", lambda b: b + b"\0\0")),
    "stamped before it was": ("stamp", 4, lambda a: a.add(4, age=-HOUR)),
    "stamped late": ("late", 4, lambda a: a.add(4, age=25 * HOUR)),
}  # fmt: skip


@pytest.mark.parametrize("name", FAULTS)
def test_a_broken_archive_gives_the_same_fault_with_and_without_trusted_cas(name, archive, judge):
    kind, number, spoil = FAULTS[name]
    spoil(archive)
    assert fault(judge(archive.path, *archive.trust)) == fault(judge(archive.path)) == (kind, number)


def test_a_segment_that_is_being_written_is_no_fault(archive, judge):
    archive.remove(3, "tsr", "seal.json")
    assert judge(archive.path)["clusters"][0]["segments"] == [1, 2]
    assert fault(judge(archive.path, "--from", "3")) == ("missing", 3)


def test_options_excuse_deleted_segments_and_late_stamps(archive, judge):
    archive.add(4, age=25 * HOUR)
    archive.remove(1)
    assert judge(archive.path, "--from", "2", "--late", "26")["clusters"][0]["records"] == [6, 20]
    assert fault(judge(archive.path, "--from", "9")) == ("missing", 9)


def test_a_replaced_ca_is_followed_only_if_a_trusted_node_vouches_for_it(archive, judge):
    archive.add(4, signed={"by": "n3"})
    archive.add_authority("other-ca")
    assert judge(archive.path)["sound"]
    assert fault(judge(archive.path, *archive.trust)) == ("signature", 4)
    archive.add_authority("other-ca", by="n2")
    archive.add_authority("next-ca", by="n3")
    assert fault(judge(archive.path, *archive.trust)) == ("signature", 4)
    archive.add_authority("next-ca", by="n1")
    assert judge(archive.path, *archive.trust)["sound"]


def test_stamps_of_another_authority_are_refused(archive, judge):
    assert fault(judge(archive.path, "--tsa-ca", f"{archive.keys.directory}/ca.crt")) == ("stamp", 1)
    assert judge(archive.path, "--tsa-ca", f"{archive.keys.directory}/tsa.crt")["sound"]


def test_a_ca_that_is_not_self_signed_is_not_trusted(archive, judge):
    archive.add(4, signed={"by": "n3"})
    archive.add_authority("n3")
    assert fault(judge(archive.path)) == ("signature", 4)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_proof_is_read_as_windows_saves_it(encoding, original, judge, tmp_path):
    (tmp_path / "proof.json").write_text(json.dumps(original.proof()), encoding)
    assert judge(tmp_path / "proof.json")["sound"]


def test_parallel_verification_gives_the_same_verdict(archive, judge, monkeypatch):
    monkeypatch.setattr(verify, "ALONE_BYTES_MAX", 0)
    assert judge(archive.path)["sound"]
    archive.remove(3, "jsonl.gz")
    archive.change(2, "tsr", lambda stamp: b"")
    assert fault(judge(archive.path)) == ("stamp", 2)


def test_records_of_the_greatest_length_are_read(archive, judge):
    empty = text_of({"number": 16, "at": archive.keys.now, "who": ""})
    archive.add(4, who="x" * ((1 << 20) - len(empty)))
    assert judge(archive.path)["sound"]


@pytest.mark.parametrize(
    ("changed", "kind"),
    [
        ({}, None),
        ({"stamp": None}, None),
        ({"format": "other"}, "seal"),
        ({"path": ["zz"]}, "seal"),
        ({"authorities": [7]}, "signature"),
        ({"record": '{"number":8,"at":1,"who":"bob"}'}, "records"),
        ({"record": "8"}, "records"),
        ({"path": []}, "records"),
        ({"stamp": "AAAA"}, "stamp"),
    ],
)
def test_a_proof_shows_its_record_and_no_other(changed, kind, original, judge, tmp_path):
    (tmp_path / "proof.json").write_bytes(text_of(original.proof() | changed))
    result = judge(tmp_path / "proof.json")
    assert fault(result) == (kind, None if kind == "seal" else 2)
    assert kind or result["record"] == json.loads(original.texts(2)[2])


@pytest.mark.parametrize(
    "options", [["--ca", "/dev/null"], ["--tsa-ca", "nowhere"], ["--from", "0"], ["--what"]]
)
def test_invalid_options_give_no_verdict(options, original, capsys):
    assert verify.main([str(original.path), *options]) == 2
    assert capsys.readouterr().out == ""


def test_without_openssl_there_is_no_verdict(original, tmp_path):
    command = [sys.executable, verify.__file__, original.path]
    ended = subprocess.run(command, env={"PATH": str(tmp_path)}, capture_output=True, text=True)
    assert (ended.returncode, ended.stdout) == (2, "")
    assert ended.stderr == transcribed()


def test_trees_and_paths_of_each_size_are_those_of_the_definition():
    tree, leaves = verify.Tree(), []
    for size in range(1, 35):
        leaves.append(b"%d" % size)
        tree.add(leaves[-1])
        assert tree.root() == root_of(leaves)
        for index, leaf in enumerate(leaves):
            assert verify.root_by_path(root_of([leaf]), index, size, path_of(index, leaves)) == tree.root()


def test_inclusion_proofs_match_the_published_vectors():
    if not VECTORS.is_dir():
        pytest.skip(f"LEFT OUT: the vectors of Merkle proofs are not here ({VECTORS})")
    cases = {path: json.loads(path.read_bytes()) for path in VECTORS.rglob("*.json")}
    assert len(cases) > 90
    for path, case in cases.items():
        leaf, root, *hashes = map(base64.b64decode, (case["leafHash"], case["root"], *(case["proof"] or ())))
        found = verify.root_by_path(leaf, case["leafIdx"], case["treeSize"], hashes)
        # The verifier always computes a leaf's hash, so the hash cannot have another length.
        assert (len(leaf) == 32 and found == root) != case["wantErr"], path
