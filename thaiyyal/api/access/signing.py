"""Checks SSH public keys and signatures before they are sent, so that a private key is never uploaded."""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from thaiyyal._generated.access_signing import SigningKey as SigningKey

_PRIVATE: Final = re.compile(r"PRIVATE KEY ?----|PuTTY-User-Key-File")
_BEGINS_PRIVATE: Final = re.compile(r"\s*(?:----[- ]BEGIN [\w ]*PRIVATE KEY|PuTTY-User-Key-File)")
_PUBLIC: Final = re.compile(r"(?:ssh|ecdsa)-[\w@.-]{1,60}\s+AAAA|BEGIN SSH2 PUBLIC KEY")


def public_key_text(key: str | bytes) -> str:
    """Return the content of a `.pub` file as text, or raise a `ValueError` that does not quote the input."""
    text = _decode(key)
    if _PRIVATE.search(text):
        raise ValueError("this is a private key, so it was not sent; use the matching .pub file")
    if not _PUBLIC.search(text):
        hint = "; convert it with `ssh-keygen -i -m PKCS8 -f FILE`" if "BEGIN PUBLIC KEY" in text else ""
        raise ValueError(f"this is not an SSH public key, which looks like `ssh-ed25519 AAAA…`{hint}")
    return text


def signature_text(signature: str | bytes) -> str:
    """Return the content of a `.sig` file as text, or raise a `ValueError` that does not quote the input."""
    text = _decode(signature)
    advice = "use the .sig file that `ssh-keygen -Y sign -n thaiyyal-workflow -f KEY FILE` writes"
    if _PRIVATE.search(text):
        raise ValueError(f"this is a private key, so it was not sent; {advice}")
    if "BEGIN SSH SIGNATURE" not in text:
        raise ValueError(f"this is not an SSH signature; {advice}")
    return text


def reject_private_key(file: bytes) -> None:
    """Raise `ValueError` if a private key was passed instead of the signed file."""
    if _BEGINS_PRIVATE.match(file[:1000].decode("utf-8-sig", "replace")):
        raise ValueError("this is a private key, so it was not sent; use the signed workflow file")


def signed_fields(
    file: Mapping[str, Any] | str | bytes, signatures: Sequence[str | bytes] | str | bytes
) -> dict[str, Any]:
    """Return the request fields that register a signed file. Raises `TypeError` or `ValueError`."""
    if not isinstance(file, bytes):  # reading as text loses the line endings and the BOM
        raise TypeError("a signature covers the exact bytes of a file; pass Path(…).read_bytes()")
    reject_private_key(file)
    several = [signatures] if isinstance(signatures, str | bytes) else signatures
    return {"file": base64.b64encode(file).decode(), "signatures": [signature_text(each) for each in several]}


def _decode(content: str | bytes) -> str:
    if isinstance(content, str):
        return content
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise ValueError(
            "the file is not UTF-8 text, so it was not sent; save it as UTF-8, not as UTF-16"
        ) from None
