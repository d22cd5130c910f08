"""An approval that uses every form feature, for tests and for screenshots of its two pages."""

from __future__ import annotations

import struct
import zlib
from typing import Any, Final, NamedTuple

from tests.waiting import eventually
from thaiyyal import File
from thaiyyal.client import SyncClient

REFUND: Final[dict[str, Any]] = {
    "title": "Refund {{ inputs.order.paid }} € to {{ inputs.order.customer }}?",
    "text": "The lamp came a week late, and its shade was cracked. The customer has sent a photo.",
    "show": {"Order": "{{ inputs.order }}", "Photo": "{{ inputs.photo }}"},
    "choices": ["refund", "voucher", "nothing"],
    "form": {
        "worth": {"type": "number", "title": "Worth of the voucher", "required_when": "voucher"},
        "comment": {"type": "string", "format": "lines", "required_when": "nothing"},
    },
    "link": True,
    "timeout": "72h",
}
ORDER: Final = {"customer": "Bo Lind", "number": "A-1042", "paid": 120}


def photo(width: int = 240, height: int = 120) -> File:
    """Return a PNG of a cracked lamp."""

    def colour(x: float, y: float) -> bytes:
        if 0.15 < y < 0.55 and abs(x) < 0.04 + y / 4:
            is_crack = abs(x - 0.02 - abs(y * 10 % 1 - 0.5) / 25) < 0.005 and y > 0.27
            return b"\x4a\x3b\x28" if is_crack else b"\xf0\xc0\x68"
        is_stand = (0.55 <= y < 0.85 and abs(x) < 0.008) or (0.85 <= y < 0.89 and abs(x) < 0.08)
        return b"\x3a\x41\x50" if is_stand else b"\xb8\xa6\x8e" if y >= 0.89 else b"\xdd\xe3\xec"

    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    rows = [
        b"\0" + b"".join(colour(x / width - 0.5, y / height) for x in range(width)) for y in range(height)
    ]
    head = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    chunks = chunk(b"IHDR", head) + chunk(b"IDAT", zlib.compress(b"".join(rows))) + chunk(b"IEND", b"")
    return File(b"\x89PNG\r\n\x1a\n" + chunks, "image/png", "lamp.png")


class PendingApproval(NamedTuple):
    """An execution that is waiting at the approval step `boss`."""

    id: str
    link: str

    @property
    def page(self) -> str:
        """The console route of the approval, without the leading `#/`."""
        return f"approvals/{self.id}/boss"


def start_approval(client: SyncClient, **changes: Any) -> PendingApproval:
    """Start an execution and wait until its approval is open. `changes` overrides the step's data."""
    mail = {"id": "mail", "type": "expression", "data": {"expression": 'link("boss", "ann@example.org")'}}
    workflow = {
        "language": 2,
        "workflow_id": "refund",
        "nodes": [mail, {"id": "boss", "type": "approval", "data": REFUND | changes}],
        "edges": [{"source": "mail", "target": "boss"}],
    }
    id = client.start(workflow, inputs={"order": ORDER, "photo": photo()}).id

    def link() -> str:
        found = client.get(id)
        return str(found.node_results["mail"]) if found.status == "waiting" else ""

    return PendingApproval(id, eventually(link, what="the approval"))
