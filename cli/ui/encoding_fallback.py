"""Replaces characters that a non-UTF-8 output stream cannot encode, so that printing never fails."""

from __future__ import annotations

import codecs
import io
import sys
from typing import Final

_ASCII_FALLBACKS: Final = str.maketrans("✓✗■▶◷–·…×└━→", "+x#>~-..x+->")
_HANDLER: Final = "thaiyyal.stand_in"
_ASCII: Final = "thaiyyal_ascii"
"""An alias for ASCII. click assumes that an `ascii` stream is misconfigured, and writes UTF-8 to it."""


def install_encoding_fallback() -> None:
    """Enable the replacement on standard output and standard error."""
    codecs.register_error(_HANDLER, _replace_character)
    codecs.register(_find_codec)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and not is_unicode(stream.encoding):
            is_ascii = codecs.lookup(stream.encoding).name == "ascii"
            stream.reconfigure(encoding=_ASCII if is_ascii else stream.encoding, errors=_HANDLER)


def is_unicode(encoding: str | None) -> bool:
    """Return whether the encoding can represent every character."""
    return encoding is None or codecs.lookup(encoding).name.startswith("utf-")


def _replace_character(error: UnicodeError) -> tuple[str | bytes, int]:
    """Return a replacement of the same display width, so that columns stay aligned."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    character = error.object[error.start]
    if "\udc80" <= character <= "\udcff":  # A surrogate-escaped byte of a file name.
        return bytes([ord(character) - 0xDC00]), error.start + 1
    replacement = character.translate(_ASCII_FALLBACKS)
    if not replacement.isascii():
        from rich.cells import cell_len  # Most short commands never need Rich.

        replacement = "?" * cell_len(character)
    return replacement, error.start + 1


def _find_codec(name: str) -> codecs.CodecInfo | None:
    if name != _ASCII:
        return None
    found = codecs.lookup("ascii")
    return codecs.CodecInfo(
        found.encode, found.decode, found.streamreader, found.streamwriter, found.incrementalencoder,
        found.incrementaldecoder, name=_ASCII,
    )  # fmt: skip
