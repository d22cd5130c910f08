"""A record of the audit log, and its one canonical text.

The text is JSON without spaces, fields in the order below, those with their default left out. It is what is hashed,
kept and exported, byte for byte; nobody encodes a record a second time. So fields are only added at the end, with
defaults: to older records they add nothing.

Values, inputs, secrets and error texts are never in a record: only names, ids and codes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec import Struct

from node.caller import LoggedCaller

TEXT_CHARS_MAX: Final = 200
"""Of each text in a record: what a client sends in names and ids must not fill the log."""
CLUSTER: Final = ""
"""The tenant of what belongs to no tenant: nodes, queues, join tokens."""
DONE: Final = "done"
REPEATED: Final = "repeated"
INITIAL_SETTINGS: Final = "first start: "
"""The prefix of `about` in the `changeNodeSettings` records of a node's first start."""


class AuditRecord(Struct, frozen=True, omit_defaults=True, rename={"address": "from"}, gc=False):
    """One call, or `count` equal ones that were refused."""

    number: int
    """Its place in the log, from 1, without gaps."""
    at: int
    """Cluster time in milliseconds since 1970."""
    tenant: str
    who: str
    """The caller's subject: `token:4f1c… (ci)`, `local:alice`, `node:ID`."""
    action: str
    target: str = ""
    """The id or name of what it was done to."""
    about: str = ""
    """What else tells it from others: the workflow of a start, the name of a signal."""
    outcome: str = DONE
    """Or `repeated` (it had been done before), or the code of the error that refused it."""
    how: str = ""
    """How the caller was authenticated."""
    role: str = ""
    address: str = ""
    request: str = ""
    """The request id: in the answer, and in the log lines of the node."""
    node: str = ""
    """Who answered it, where it left no command."""
    count: int = 1
    salt: str = ""
    """Random: who may see only the hash of a record cannot find out what it says by trying."""
    receipt: str = ""
    """Of an erasure: the signed document, whole."""


text_of: Final[Callable[[AuditRecord], bytes]] = msgspec.json.Encoder().encode
"""The canonical text."""
record_of: Final = msgspec.json.Decoder(AuditRecord).decode


def clean(text: str) -> str:
    """A text of a client as records have it: one printable line of bounded length."""
    if len(text) <= TEXT_CHARS_MAX and text.isprintable():
        return text
    printable = "".join([char if char.isprintable() else "\ufffd" for char in text[:TEXT_CHARS_MAX]])
    return printable + "…" if len(text) > TEXT_CHARS_MAX else printable


class ReportedCall(Struct, frozen=True, array_like=True, gc=False):
    """A call without a command in the log, as the node that answered it tells the leader: it was refused, or did
    something else than to change the state. `count`: equal ones."""

    caller: LoggedCaller
    action: str
    target: str
    outcome: str
    count: int = 1
