"""GraphQL documents in files. A trusted one is known by the hash of its text, so all commands read them here."""

from __future__ import annotations

import hashlib
import re
from typing import Final, NamedTuple

from cli.common.files import InvalidDocumentFile, file_bytes_max, read_bytes, text_of

_BLANK: Final = " \t\n\x1a"  # the last is the end of a file to old programs of Windows


class DocumentFile(NamedTuple):
    """`is_as_saved`: the text in UTF-8 is the very bytes of the file, so that `sha256sum` gives its id."""

    path: str
    text: str
    is_as_saved: bool

    @property
    def id(self) -> str:
        """As a trusted document."""
        return f"sha256:{hashlib.sha256(self.text.encode()).hexdigest()}"


def read_document(path: str) -> DocumentFile:
    """Without what systems and editors add: encoding, byte-order marks, CR, blank lines at the end. Nothing is added,
    not even a last line end, and lines and columns stay. `-`: standard input. Ends the command for what is no text."""
    content = read_bytes(path, file_bytes_max)
    text = text_of(path, content).lstrip("\ufeff")
    end = len(text.rstrip(_BLANK))
    if not end:
        raise InvalidDocumentFile(
            path, "it is empty; a GraphQL document is such as { queues { name } }", None
        )
    last_line_end = re.match(r"[ \t]*\n?", text[end:])
    assert last_line_end is not None
    text = text[:end] + last_line_end[0]
    return DocumentFile(path, text, text.encode() == content)
