"""Reads GraphQL documents from files.

A trusted document is identified by the hash of its text, so every command must normalize it through this module.
"""

from __future__ import annotations

import hashlib
import re
from typing import Final, NamedTuple

from cli.common.files import InvalidDocumentFile, file_bytes_max, read_bytes, text_of

_BLANK: Final = " \t\n\x1a"  # Old Windows programs end a file with Ctrl-Z.


class DocumentFile(NamedTuple):
    """A GraphQL document read from a file.

    `is_as_saved` is true if normalization changed no byte, so that `sha256sum` gives the document's id.
    """

    path: str
    text: str
    is_as_saved: bool

    @property
    def id(self) -> str:
        """The id that the text has as a trusted document."""
        return f"sha256:{hashlib.sha256(self.text.encode()).hexdigest()}"


def read_document(path: str) -> DocumentFile:
    """Read and normalize a document from a file, or from standard input for `-`.

    Byte-order marks, CRs and trailing blank lines are removed. Nothing is added, not even a final newline, and line and
    column numbers are preserved. A file that is empty or not text ends the command.
    """
    content = read_bytes(path, file_bytes_max)
    text = text_of(path, content).lstrip("\ufeff")
    end = len(text.rstrip(_BLANK))
    if not end:
        raise InvalidDocumentFile(
            path, "the file is empty; it needs a GraphQL document, such as { queues { name } }", None
        )
    last_line_end = re.match(r"[ \t]*\n?", text[end:])
    assert last_line_end is not None
    text = text[:end] + last_line_end[0]
    return DocumentFile(path, text, text.encode() == content)
