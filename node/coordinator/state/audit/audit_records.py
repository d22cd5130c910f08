"""Audit log records and their canonical text.

The text is JSON without spaces. Fields appear in declaration order, and fields with their default value are omitted.
These exact bytes are hashed, stored and exported; a record is never encoded again. Add new fields only at the end and
with defaults, so that older records are unaffected.

A record contains only names, ids and codes, and never values, inputs, secrets or error messages.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec import Struct

from node.authorization.caller import LoggedCaller

TEXT_CHARS_MAX: Final = 200
"""The maximum length of each string in a record, so that client-supplied names and ids cannot fill the log."""
CLUSTER: Final = ""
"""The tenant name for cluster-wide objects such as nodes, queues and join tokens."""
DONE: Final = "done"
REPEATED: Final = "repeated"
INITIAL_SETTINGS: Final = "first start: "
"""The prefix of `about` in the `changeNodeSettings` records of a node's first start."""


class AuditRecord(Struct, frozen=True, omit_defaults=True, rename={"address": "from"}, gc=False):
    """One API call, or `count` identical calls that were rejected."""

    number: int
    """The position in the log, starting at 1, without gaps."""
    at: int
    """Cluster time in milliseconds since 1970."""
    tenant: str
    who: str
    """The caller's subject: `token:4f1c… (ci)`, `local:alice`, `node:ID`."""
    action: str
    target: str = ""
    """The id or name of the affected object."""
    about: str = ""
    """Additional detail, such as the workflow of a start or the name of a signal."""
    outcome: str = DONE
    """`done`, `repeated` (the call had already taken effect), or the error code of a rejection."""
    how: str = ""
    """The authentication method."""
    role: str = ""
    address: str = ""
    request: str = ""
    """The request id, which also appears in the response and in the node's log."""
    node: str = ""
    """The node that handled the call, if the call produced no command."""
    count: int = 1
    salt: str = ""
    """A random value that prevents guessing a record's content from its hash."""
    receipt: str = ""
    """The complete signed receipt of an erasure."""


text_of: Final[Callable[[AuditRecord], bytes]] = msgspec.json.Encoder().encode
"""Encodes a record as its canonical text."""
record_of: Final = msgspec.json.Decoder(AuditRecord).decode


def clean(text: str) -> str:
    """Reduce a client-supplied string to one printable line of bounded length."""
    if len(text) <= TEXT_CHARS_MAX and text.isprintable():
        return text
    printable = "".join([char if char.isprintable() else "\ufffd" for char in text[:TEXT_CHARS_MAX]])
    return printable + "…" if len(text) > TEXT_CHARS_MAX else printable


class ReportedCall(Struct, frozen=True, array_like=True, gc=False):
    """An API call that produced no command, as reported to the leader by the node that handled it.

    The call was either rejected or did not change the state. `count` is the number of identical calls.
    """

    caller: LoggedCaller
    action: str
    target: str
    outcome: str
    count: int = 1
