"""Tests OpenSSH keys and signatures, including files that editors and other tools have altered."""

from __future__ import annotations

import base64
import codecs
import hashlib
import json
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

from node.errors import RequestInvalid
from node.features.workflows.registry.signed_files import parse_signed_file
from node.identity.sshsig import SshFormatError, fingerprint, read_key, read_signatures
from tests.support.system.ssh_keys import NAMESPACE, Key, armored, blob_of, ssh_keygen, strings
from tests.transcripts import Transcribed, transcribed
from thaiyyal.api.access.signing import public_key_text, signature_text, signed_fields

pytestmark = pytest.mark.also_in("access")

FILE = b'{\n  "workflow_id": "refund",\n  "nodes": []\n}\n'
KINDS = {
    "ed25519": ("-t", "ed25519"),
    "p256": ("-t", "ecdsa", "-b", "256"),
    "p384": ("-t", "ecdsa", "-b", "384"),
    "p521": ("-t", "ecdsa", "-b", "521"),
    "rsa": ("-t", "rsa", "-b", "2048"),
}
SIGNED = b"SSHSIG" + strings(NAMESPACE.encode(), b"", b"sha512", hashlib.sha512(FILE).digest())


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Key]:
    folder = tmp_path_factory.mktemp("keys")
    return {name: Key(folder / name, *kind) for name, kind in KINDS.items()}


def signature_by(public: bytes, inner: bytes) -> str:
    return armored(b"SSHSIG\0\0\0\1" + strings(public, NAMESPACE.encode(), b"", b"sha512", inner))


@pytest.mark.parametrize("hash_name", ["sha512", "sha256"])
@pytest.mark.parametrize("kind", KINDS)
def test_an_ssh_keygen_signature_verifies_only_the_signed_file(
    keys: dict[str, Key], kind: str, hash_name: str
) -> None:
    [signature] = read_signatures(keys[kind].sign(FILE, "-O", f"hashalg={hash_name}"))
    key, comment = read_key(keys[kind].public)
    assert fingerprint(key.blob) == fingerprint(signature.key.blob) == keys[kind].fingerprint
    assert comment == f"{kind}@laptop"
    assert signature.is_valid_for(FILE)
    assert not any(signature.is_valid_for(FILE[:at] + b"x" + FILE[at + 1 :]) for at in range(len(FILE)))


@pytest.mark.parametrize("kind", ["ed25519", "p256", "rsa"])
def test_an_altered_or_truncated_signature_does_not_verify(keys: dict[str, Key], kind: str) -> None:
    blob = blob_of(keys[kind].sign(FILE))
    changed = [blob[:at] + bytes([blob[at] ^ 1]) + blob[at + 1 :] for at in range(len(blob))]
    for other in [*changed, *(blob[:at] for at in range(len(blob))), blob + b"\0"]:
        try:
            [signature] = read_signatures(armored(other))
        except SshFormatError:
            continue
        assert not signature.is_valid_for(FILE)


@pytest.mark.parametrize("kind", ["sk-ssh-ed25519@openssh.com", "sk-ecdsa-sha2-nistp256@openssh.com"])
def test_a_security_key_signature_verifies_as_it_does_for_ssh_keygen(tmp_path: Path, kind: str) -> None:
    """The device is simulated, and `ssh-keygen` confirms that its signature has the real format."""
    touch = b"\x01\0\0\0\x07"
    asked = hashlib.sha256(b"ssh:").digest() + touch + hashlib.sha256(SIGNED).digest()
    if "ed25519" in kind:
        device = ed25519.Ed25519PrivateKey.generate()
        fields, value = [device.public_key().public_bytes_raw()], device.sign(asked)
    else:
        other = ec.generate_private_key(ec.SECP256R1())
        form = serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint
        pair = decode_dss_signature(other.sign(asked, ec.ECDSA(hashes.SHA256())))
        fields = [b"nistp256", other.public_key().public_bytes(*form)]
        value = strings(*(number.to_bytes(number.bit_length() // 8 + 1) for number in pair))
    public, inner = strings(kind.encode(), *fields, b"ssh:"), strings(kind.encode(), value)
    (tmp_path / "sig").write_text(text := signature_by(public, inner + touch))
    said = ssh_keygen("-Y", "check-novalidate", "-n", NAMESPACE, "-s", tmp_path / "sig", given=FILE).decode()
    assert fingerprint(read_key(f"{kind} {base64.b64encode(public).decode()}")[0].blob) in said
    [signature] = read_signatures(text)
    assert signature.is_valid_for(FILE)
    assert not signature.is_valid_for(FILE + b" ")
    assert not read_signatures(signature_by(public, inner + b"\0" + touch[1:]))[0].is_valid_for(FILE)


def test_weak_keys_and_algorithms_are_rejected_by_name(keys: dict[str, Key], tmp_path: Path) -> None:
    short = Key(tmp_path / "short", "-t", "rsa", "-b", "1024")
    with pytest.raises(SshFormatError, check=transcribed("1024")):
        read_key(short.public)
    with pytest.raises(SshFormatError, check=transcribed("1024")):
        read_signatures(short.sign(FILE))
    with pytest.raises(SshFormatError, check=transcribed()):
        read_key(f"ssh-dss {base64.b64encode(strings(b'ssh-dss', b'p')).decode()}")
    private = serialization.load_ssh_private_key(keys["rsa"].path.read_bytes(), None)
    assert isinstance(private, rsa.RSAPrivateKey)
    value = private.sign(SIGNED, padding.PKCS1v15(), hashes.SHA1())
    with pytest.raises(SshFormatError, match="SHA-1"):
        read_signatures(signature_by(read_key(keys["rsa"].public)[0].blob, strings(b"ssh-rsa", value)))


def test_a_key_is_read_in_common_formats_and_encodings(keys: dict[str, Key]) -> None:
    key = keys["p256"]
    exported = ssh_keygen("-e", "-f", key.public_path).decode()  # as PuTTYgen saves it
    for text in (key.public, exported, f"# ann\n\n  {key.public}\n", " ".join(key.public.split()[:2])):
        for encoding in ("utf-8", "utf-8-sig"):
            for end in ("\n", "\r\n", "\r"):
                found, _ = read_key(public_key_text(text.replace("\n", end).encode(encoding)))
                assert found.blob == base64.b64decode(key.public.split()[1])


def test_anything_but_a_single_key_is_rejected_with_the_cause(keys: dict[str, Key]) -> None:
    public = keys["ed25519"].public
    ssh_keygen("-q", "-s", keys["p256"].path, "-I", "ann", keys["ed25519"].public_path)
    for text, cause in (
        (public + keys["rsa"].public, transcribed(2)),
        (f'ann valid-before="20200101" {public}', transcribed()),
        (public[:40], transcribed()),
        (public.replace("ssh-ed25519", "ssh-rsa"), transcribed()),
        (keys["ed25519"].path.with_name("ed25519-cert.pub").read_text(), transcribed()),
        (
            ssh_keygen("-e", "-m", "PKCS8", "-f", keys["rsa"].public_path).decode(),
            transcribed("ssh-keygen -i -m PKCS8"),
        ),
    ):
        with pytest.raises(SshFormatError, check=cause):
            read_key(text)


def test_the_client_refuses_a_key_file_that_is_not_utf_8(keys: dict[str, Key]) -> None:
    with pytest.raises(ValueError, match="UTF-8"):
        public_key_text(keys["ed25519"].public.encode("utf-16"))


def test_a_private_key_stays_with_the_client_and_is_in_no_error(keys: dict[str, Key]) -> None:
    private = keys["ed25519"].path.read_text()
    lines, signature = private.splitlines()[1:-1], keys["ed25519"].sign(FILE)
    for given in (
        private,
        private.encode("utf-8-sig"),
        "\n".join(lines),
        private + keys["rsa"].public + signature,
    ):
        for text_of in (public_key_text, signature_text):
            with pytest.raises(ValueError, check=transcribed()) as error:
                text_of(given)
            assert not any(line in str(error.value) for line in lines)
    with pytest.raises(ValueError, check=transcribed()):
        signed_fields(private.encode(), [signature])


@pytest.mark.parametrize(
    "file",
    [
        codecs.BOM_UTF8 + FILE.replace(b"\n", b"\r\n"),
        b"# refunds\r\nworkflow_id: refund\r\nlanguage: 2\r\nnodes: []",
        b"{workflow_id: refund, language: 2, nodes: []}",
    ],
)
def test_a_file_means_the_same_however_it_is_saved(file: bytes) -> None:
    meant = parse_signed_file(file)
    assert (meant.workflow_id, json.loads(meant.payload) | {"language": 2}) == (
        "refund",
        json.loads(FILE) | {"language": 2},
    )


def test_a_signed_yaml_file_needs_a_language() -> None:
    with pytest.raises(RequestInvalid, match="language: 2"):
        parse_signed_file(b"workflow_id: refund\nnodes: []")


@pytest.mark.parametrize(
    ("file", "cause"),
    [
        (b'{"nodes": []}', transcribed()),
        (b"workflow_id: 7", transcribed("7")),
        (b'{"workflow_id": "a b"}', transcribed()),
        (b'{"workflow_id": "\\ud83d"}', transcribed()),
        (b"[]", transcribed()),
        (b'{"workflow_id": "a"', transcribed("1", "20")),
        (b'{"workflow_id": "\xe9"}', transcribed()),
    ],
)
def test_a_file_that_names_no_workflow_is_refused_with_the_cause(file: bytes, cause: Transcribed) -> None:
    with pytest.raises(RequestInvalid, check=cause):
        parse_signed_file(file)
