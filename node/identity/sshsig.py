"""Parses and verifies OpenSSH public keys and signatures (PROTOCOL.sshsig, PROTOCOL.u2f; RFC 4251, 4716, 8332).

The module does no I/O, and leaves the cryptography to the `cryptography` package. Errors never quote the input, which
may be a private key.
"""

from __future__ import annotations

import base64
import hashlib
import re
from typing import Final, NamedTuple

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature

RSA_BITS_MIN: Final = 2048
RSA_BITS_MAX: Final = 16_384  # as OpenSSH
COMMENT_CHARS_MAX: Final = 200

_MAGIC: Final = b"SSHSIG"
_RSA: Final = "ssh-rsa"
_EDWARDS: Final = ("ssh-ed25519", "sk-ssh-ed25519@openssh.com")
_CURVES: Final[dict[str, tuple[ec.EllipticCurve, hashes.HashAlgorithm]]] = {
    "ecdsa-sha2-nistp256": (ec.SECP256R1(), hashes.SHA256()),
    "ecdsa-sha2-nistp384": (ec.SECP384R1(), hashes.SHA384()),
    "ecdsa-sha2-nistp521": (ec.SECP521R1(), hashes.SHA512()),
    "sk-ecdsa-sha2-nistp256@openssh.com": (ec.SECP256R1(), hashes.SHA256()),
}
_RSA_HASHES: Final = {"rsa-sha2-256": hashes.SHA256(), "rsa-sha2-512": hashes.SHA512()}
_KEY_LINE: Final = re.compile(r"(?<!\S)((?:sk-)?(?:ssh|ecdsa)-[\w@.-]+)[^\S\n]+(AAAA\S*)(.*)")
_KEY_BLOCK: Final = re.compile(
    r"---- BEGIN SSH2 PUBLIC KEY ----(.*?)---- END SSH2 PUBLIC KEY ----", re.DOTALL
)
_SIGNATURE_BLOCK: Final = re.compile(r"-----BEGIN SSH SIGNATURE-----([^-]*)-----END SSH SIGNATURE-----")
_PRIVATE: Final = re.compile(r"PRIVATE KEY ?----|PuTTY-User-Key-File")
_DAMAGED: Final = "it is truncated or damaged"

_Checker = ed25519.Ed25519PublicKey | ec.EllipticCurvePublicKey | rsa.RSAPublicKey


class SshFormatError(ValueError):
    """An SSH key or signature is malformed or not supported."""


class SshPublicKey(NamedTuple):
    """An SSH public key. `blob` is its wire form. `application` is set for security keys, which also sign it."""

    type: str
    blob: bytes
    checker: _Checker
    application: bytes | None


class SshSignature(NamedTuple):
    """A well-formed but unverified SSH signature. `touch` holds a security key's flags and counter."""

    key: SshPublicKey
    namespace: bytes
    reserved: bytes
    hash_name: str
    algorithm: str
    value: bytes
    touch: bytes

    def is_valid_for(self, content: bytes) -> bool:
        """Return whether the signature's key signed exactly this content, in the signature's namespace."""
        digest = hashlib.new(self.hash_name, content).digest()
        fields = (self.namespace, self.reserved, self.hash_name.encode(), digest)
        signed = _MAGIC + b"".join(len(each).to_bytes(4) + each for each in fields)
        if self.key.application is not None:
            signed = (
                hashlib.sha256(self.key.application).digest() + self.touch + hashlib.sha256(signed).digest()
            )
        checker = self.key.checker
        try:
            if isinstance(checker, rsa.RSAPublicKey):  # some agents omit leading zeros
                whole = self.value.rjust((checker.key_size + 7) // 8, b"\0")
                checker.verify(whole, signed, padding.PKCS1v15(), _RSA_HASHES[self.algorithm])
            elif isinstance(checker, ec.EllipticCurvePublicKey):
                checker.verify(self.value, signed, ec.ECDSA(_CURVES[self.algorithm][1]))
            else:
                checker.verify(self.value, signed)
        except InvalidSignature:
            return False
        return True


def fingerprint(blob: bytes) -> str:
    """Return a key's fingerprint in the format of `ssh-keygen -l`."""
    return "SHA256:" + base64.b64encode(hashlib.sha256(blob).digest()).decode().rstrip("=")


def read_key(text: str) -> tuple[SshPublicKey, str]:
    """Parse the single key in a `.pub` or PuTTYgen file, and return it with its comment. Raises `SshFormatError`."""
    text = _normalize(text, "the matching .pub file")
    found = [_in_block(block) for block in _KEY_BLOCK.findall(text)]
    for line in _KEY_BLOCK.sub("", text).split("\n"):
        match = None if line.lstrip().startswith("#") else _KEY_LINE.search(line)
        if match is None:
            continue
        if line[: match.start()].strip():
            raise SshFormatError(
                "there is text before the key; the names and options of authorized_keys or allowed_signers "
                "are not supported, so provide only the key, as it appears in its .pub file"
            )
        found.append((match[1], match[2], match[3]))
    if len(found) > 1:
        raise SshFormatError(f"found {len(found)} keys: add them one at a time")
    if not found:
        raise SshFormatError(
            "this is not an SSH public key, which is a line such as `ssh-ed25519 AAAA…`; to convert a PEM "
            "key, run `ssh-keygen -i -m PKCS8 -f FILE`"
        )
    declared_type, encoded, comment = found[0]
    key = _key_of(_decoded(encoded))
    if declared_type not in ("", key.type):
        raise SshFormatError(f"the type at the start of the line does not match the key, which is {key.type}")
    return key, "".join(filter(str.isprintable, " ".join(comment.split())))[:COMMENT_CHARS_MAX]


def read_signatures(text: str) -> list[SshSignature]:
    """Parse the signatures in one `.sig` file, or in several concatenated ones. Raises `SshFormatError`."""
    text = _normalize(text, "the .sig file that `ssh-keygen -Y sign` wrote")
    blocks, header_count = _SIGNATURE_BLOCK.findall(text), text.count("BEGIN SSH SIGNATURE")
    if not header_count:
        raise SshFormatError("this is not an SSH signature, which starts with -----BEGIN SSH SIGNATURE-----")
    if len(blocks) != header_count:
        raise SshFormatError(_DAMAGED)
    return [_signature_of(_decoded(block)) for block in blocks]


def _normalize(text: str, instead: str) -> str:
    if _PRIVATE.search(text):
        raise SshFormatError(
            f"this is a private key, and it was sent over the network, so you should replace it. Send {instead} instead"
        )
    return re.sub(r"\r\n?", "\n", text.replace("\ufeff", ""))


def _in_block(block: str) -> tuple[str, str, str]:
    lines = block.replace("\\\n", "").split("\n")
    comments = (line.partition(":")[2].strip().strip('"') for line in lines if line.startswith("Comment:"))
    return "", "".join(line for line in lines if ":" not in line), next(comments, "")


def _decoded(text: str) -> bytes:
    try:
        return base64.b64decode("".join(text.split()), validate=True)
    except ValueError:
        raise SshFormatError(_DAMAGED) from None


class _Reader:
    """Reads fields in the SSH wire format. Raises `SshFormatError`."""

    def __init__(self, content: bytes) -> None:
        self._left = content

    def take(self, count: int) -> bytes:
        if count > len(self._left):
            raise SshFormatError(_DAMAGED)
        taken, self._left = self._left[:count], self._left[count:]
        return taken

    def string(self) -> bytes:
        return self.take(int.from_bytes(self.take(4)))

    def name(self) -> str:
        return self.string().decode("ascii", "replace")

    def number(self) -> int:
        """Read a positive integer. Only the canonical encoding is accepted, so that each key has one fingerprint."""
        digits = self.string()
        number = int.from_bytes(digits, signed=True)
        if number <= 0 or len(digits) != number.bit_length() // 8 + 1:
            raise SshFormatError(_DAMAGED)
        return number

    def end(self) -> None:
        if self._left:
            raise SshFormatError(_DAMAGED)


def _key_of(blob: bytes) -> SshPublicKey:
    reader = _Reader(blob)
    kind = reader.name()
    if "-cert-" in kind:
        raise SshFormatError(
            "its key is a certificate, and SSH certificates are not supported: use the plain key"
        )
    if kind not in (_RSA, *_EDWARDS, *_CURVES):
        what = "a DSA key, which is too weak" if kind == "ssh-dss" else "of an unknown type"
        raise SshFormatError(f"its key is {what}: create one with `ssh-keygen -t ed25519`")
    try:
        checker = _checker_of(kind, reader)
    except SshFormatError:
        raise
    except ValueError:
        raise SshFormatError(_DAMAGED) from None
    application = reader.string() if kind.startswith("sk-") else None
    reader.end()
    return SshPublicKey(kind, blob, checker, application)


def _checker_of(kind: str, reader: _Reader) -> _Checker:
    if kind in _EDWARDS:
        return ed25519.Ed25519PublicKey.from_public_bytes(reader.string())
    if kind in _CURVES:
        curve, point = _CURVES[kind][0], (reader.name(), reader.string())
        if point[0] != f"nistp{curve.key_size}" or point[1][:1] != b"\x04":
            raise SshFormatError(_DAMAGED)
        return ec.EllipticCurvePublicKey.from_encoded_point(curve, point[1])
    exponent, modulus = reader.number(), reader.number()
    if not RSA_BITS_MIN <= modulus.bit_length() <= RSA_BITS_MAX:
        raise SshFormatError(
            f"its RSA key has {modulus.bit_length()} bits, but must have {RSA_BITS_MIN} to {RSA_BITS_MAX}: "
            "create a key with `ssh-keygen -t ed25519`"
        )
    if exponent.bit_length() > 64:
        raise SshFormatError(_DAMAGED)
    return rsa.RSAPublicNumbers(exponent, modulus).public_key()


def _signature_of(blob: bytes) -> SshSignature:
    reader = _Reader(blob)
    if reader.take(len(_MAGIC)) != _MAGIC:
        raise SshFormatError(_DAMAGED)
    if int.from_bytes(reader.take(4)) != 1:
        raise SshFormatError("its format version is not 1")
    key, namespace, reserved, hash_name = (
        _key_of(reader.string()),
        reader.string(),
        reader.string(),
        reader.name(),
    )
    inner = _Reader(reader.string())
    reader.end()
    if hash_name not in ("sha256", "sha512"):
        raise SshFormatError("its hash algorithm is not sha256 or sha512")
    algorithm, value = inner.name(), inner.string()
    if algorithm == key.type == _RSA:
        raise SshFormatError(
            "it uses SHA-1, which is insecure: sign with OpenSSH 8.1 or newer, including the SSH agent"
        )
    if algorithm not in (_RSA_HASHES if key.type == _RSA else (key.type,)):
        raise SshFormatError(f"its algorithm does not match the key type {key.type}")
    touch = inner.take(5) if key.application is not None else b""
    inner.end()
    if key.type in _CURVES:
        pair = _Reader(value)
        value = encode_dss_signature(pair.number(), pair.number())
        pair.end()
    return SshSignature(key, namespace, reserved, hash_name, algorithm, value, touch)
