"""Expression functions that convert, encode and hash bytes and strings."""

from __future__ import annotations

import base64
import hashlib
import hmac
from codecs import BOM_UTF16_BE, BOM_UTF16_LE

from node.language.charsets import codec_for_charset
from node.language.v2.expressions.operators import kind_name
from node.language.v2.expressions.scope import TEXT_LENGTH_MAX, ExpressionError, emulate_release_0_1
from node.language.values import Bytes, Value

_UTF8 = frozenset({"utf-8", "utf8"})
_HMAC_ALGORITHMS = ("sha1", "sha256", "sha384", "sha512")


def raw_bytes_of(value: Value) -> bytes:
    """Return the data of a file, or a string encoded as UTF-8."""
    if type(value) is Bytes:
        return value.data
    if type(value) is str:
        return value.encode("utf-8", "surrogatepass")
    raise ExpressionError(f"needs bytes or a string, got {kind_name(value)}")


def decode_bytes(value: Bytes, encoding: Value = None) -> str:
    """Decode bytes to text. Without `encoding`, use the byte-order mark, or else UTF-8."""
    is_utf16 = encoding is None and value.data.startswith((BOM_UTF16_LE, BOM_UTF16_BE))
    codec = "utf-16" if is_utf16 else _codec(encoding)
    try:
        text = value.data.decode(codec)
    except UnicodeError:
        hint = 'name its encoding, as in text(file, "windows-1252"), or write base64(file)'
        raise ExpressionError(f"the bytes are not valid {encoding or 'UTF-8'}: {hint}") from None
    if len(text) > TEXT_LENGTH_MAX:
        raise ExpressionError(f"the text grows past {TEXT_LENGTH_MAX} characters")
    return text.removeprefix("\ufeff")


def to_bytes(value: Value, encoding: Value = None, type: Value = None, name: Value = None) -> Bytes:
    """Convert a string to bytes with a charset, base64 or hex, or give existing bytes a new type and name."""
    for label in (type, name):
        if label is not None and not isinstance(label, str):
            raise ExpressionError(f"the type and the name must be strings, got {kind_name(label)}")
    if isinstance(value, Bytes):
        return Bytes(value.data, value.type if type is None else type, value.name if name is None else name)
    if not isinstance(value, str):
        raise ExpressionError(f"needs a string or bytes, got {kind_name(value)}")
    try:
        if encoding == "base64":
            data = base64.b64decode(value, validate=True)
        elif encoding == "hex":
            data = bytes.fromhex(value)
        else:
            data = value.encode(_codec(encoding))
    except ValueError as error:
        what = (
            f"is not valid {encoding}"
            if encoding in ("base64", "hex")
            else f"cannot be written in {encoding or 'UTF-8'}"
        )
        raise ExpressionError(f"the text {what}: {error}") from None
    return Bytes(data, type, name)


def _codec(encoding: Value) -> str:
    if encoding is None:
        return "utf-8"
    if type(encoding) is not str:
        raise ExpressionError(f"the encoding must be a string, got {kind_name(encoding)}")
    codec = "utf-8" if encoding.strip().lower() in _UTF8 else codec_for_charset(encoding)
    if not codec:
        raise ExpressionError(
            f"unknown encoding {encoding[:40]!r}; use a name such as utf-8, utf-16 or windows-1252"
        )
    return codec


def to_base64(value: Value) -> str:
    """Encode bytes or a string as base64. Raises `ExpressionError` for other values."""
    return base64.b64encode(raw_bytes_of(value)).decode()


def from_base64(text: Value) -> Value:
    """Decode base64. Return a string if the data is valid UTF-8, and bytes otherwise."""
    found = to_bytes(text, "base64")
    try:
        return found.data.decode()
    except UnicodeDecodeError as error:
        if emulate_release_0_1.get():
            raise ExpressionError(f"not base64 of UTF-8 text: {error}") from None
        return found


def sha256(value: Value) -> str:
    """Return the SHA-256 hex digest of bytes or a string."""
    return hashlib.sha256(raw_bytes_of(value)).hexdigest()


def hmac_of(key: Value, message: Value, algorithm: Value = None, encoding: Value = None) -> str:
    """Return the HMAC of a message. Errors quote no argument, because a misplaced one could be the key."""
    if algorithm not in (None, *_HMAC_ALGORITHMS):
        raise ExpressionError(f"the algorithm must be one of {', '.join(_HMAC_ALGORITHMS)}")
    if encoding not in (None, "hex", "base64"):
        raise ExpressionError("the encoding must be hex or base64")
    digest = hmac.digest(raw_bytes_of(key), raw_bytes_of(message), str(algorithm or "sha256"))
    return base64.b64encode(digest).decode() if encoding == "base64" else digest.hex()
