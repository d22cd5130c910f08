"""Public keys and signatures of SSH on their way to a node. What is neither stays here: it may be a private key."""

from __future__ import annotations

import base64
import codecs
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

_PRIVATE: Final = re.compile(r"PRIVATE KEY ?----|PuTTY-User-Key-File")
_BEGINS_PRIVATE: Final = re.compile(r"\s*(?:----[- ]BEGIN [\w ]*PRIVATE KEY|PuTTY-User-Key-File)")
_PUBLIC: Final = re.compile(r"(?:ssh|ecdsa)-[\w@.-]{1,60}\s+AAAA|BEGIN SSH2 PUBLIC KEY")
_UTF16_BOMS: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


@dataclass(frozen=True, slots=True)
class SigningKey:
    """A key whose signatures count as those of `name`."""

    name: str
    fingerprint: str
    type: str
    comment: str
    added_at: str
    added_by: str


def public_key_text(key: str | bytes) -> str:
    """What a `.pub` file has. Raises ValueError, which quotes nothing of it."""
    text = _decode(key)
    if _PRIVATE.search(text):
        raise ValueError(
            "this is a private key, and was not sent: give the file beside it that ends with .pub"
        )
    if not _PUBLIC.search(text):
        hint = "; `ssh-keygen -i -m PKCS8 -f FILE` makes one of it" if "BEGIN PUBLIC KEY" in text else ""
        raise ValueError(f"this is no public key of SSH, a line as `ssh-ed25519 AAAA…`{hint}")
    return text


def signature_text(signature: str | bytes) -> str:
    """What a `.sig` file has. Raises ValueError, which quotes nothing of it."""
    text = _decode(signature)
    advice = "give the .sig file that `ssh-keygen -Y sign -n thaiyyal-workflow -f KEY FILE` writes"
    if _PRIVATE.search(text):
        raise ValueError(f"this is a private key, and was not sent: {advice}")
    if "BEGIN SSH SIGNATURE" not in text:
        raise ValueError(f"this is no signature of SSH: {advice}")
    return text


def reject_private_key(file: bytes) -> None:
    """Raises ValueError for a private key in the place of the signed file."""
    if _BEGINS_PRIVATE.match(_decode(file[:1000])):
        raise ValueError("this is a private key, and was not sent: give the workflow that it has signed")


def signed_fields(
    file: Mapping[str, Any] | str | bytes, signatures: Sequence[str | bytes] | str | bytes
) -> dict[str, Any]:
    """Of the body that registers a signed file. Raises TypeError, ValueError."""
    if not isinstance(file, bytes):  # a text has lost its line ends and its byte-order mark when it was read
        raise TypeError("a signature is of the very bytes of a file: give Path(…).read_bytes()")
    reject_private_key(file)
    several = [signatures] if isinstance(signatures, str | bytes) else signatures
    return {"file": base64.b64encode(file).decode(), "signatures": [signature_text(each) for each in several]}


def _decode(content: str | bytes) -> str:
    """PowerShell writes what is redirected as UTF-16."""
    if isinstance(content, bytes):
        content = content.decode("utf-16" if content.startswith(_UTF16_BOMS) else "utf-8-sig", "replace")
    return content.replace("\0", "")
