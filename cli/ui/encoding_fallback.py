"""Text on a terminal, or for a program, that takes other characters than UTF-8 has: what it has none for gets a
stand-in, and no command fails by it.
"""

from __future__ import annotations

import codecs
import io
import sys
from typing import Final

_ASCII_FALLBACKS: Final = str.maketrans("✓✗■▶◷–·…×└━→", "+x#>~-..x+->")
_HANDLER: Final = "thaiyyal.stand_in"
_ASCII: Final = "thaiyyal_ascii"
"""click takes a stream in `ascii` for one that nobody has set up, and writes UTF-8 to it."""


def install_encoding_fallback() -> None:
    """For standard output and error, from now on."""
    codecs.register_error(_HANDLER, _replace_character)
    codecs.register(_find_codec)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and not is_unicode(stream.encoding):
            is_ascii = codecs.lookup(stream.encoding).name == "ascii"
            stream.reconfigure(encoding=_ASCII if is_ascii else stream.encoding, errors=_HANDLER)


def is_unicode(encoding: str | None) -> bool:
    """Whether there is no character that it does not have."""
    return encoding is None or codecs.lookup(encoding).name.startswith("utf-")


def _replace_character(error: UnicodeError) -> tuple[str | bytes, int]:
    """As wide as the character is, so that columns stay where they are."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    character = error.object[error.start]
    if "\udc80" <= character <= "\udcff":  # a byte of a file's name, as Python keeps it
        return bytes([ord(character) - 0xDC00]), error.start + 1
    replacement = character.translate(_ASCII_FALLBACKS)
    if not replacement.isascii():
        from rich.cells import cell_len  # of no use to most commands that are short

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
