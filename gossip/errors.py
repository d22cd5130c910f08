"""The exceptions of the gossip library.

GossipError
├── SettingsInvalid         the local settings contradict each other
├── MetaTooLarge            the metadata exceeds its limit; nothing was announced
├── IdConflict              another live process has our node id
├── StreamFailed            a stream failed to open or broke; the request may have been processed
├── MalformedGossipMessage  an authenticated peer sent an invalid message
└── PacketRejected          the packet is not from a member of this cluster; counted by reason
"""

from __future__ import annotations

from typing import ClassVar


class GossipError(Exception):
    """The base class of gossip errors. Match on the stable `code`, never on the message."""

    code: ClassVar[str] = "gossip"
    definite: ClassVar[bool] = True  # the operation certainly had no effect


class SettingsInvalid(GossipError):
    code = "gossip_settings_invalid"


class MetaTooLarge(GossipError):
    code = "gossip_meta_too_large"


class IdConflict(GossipError):
    code = "gossip_id_conflict"


class StreamFailed(GossipError):
    code = "gossip_stream_failed"
    definite = False


class MalformedGossipMessage(GossipError):
    code = "gossip_malformed"


class PacketRejected(GossipError):
    """A packet could not be authenticated and decrypted. `reason` is one of `encryption.REASONS`."""

    code = "gossip_rejected"

    def __init__(self, reason: str) -> None:
        super().__init__(f"packet dropped: {reason}")
        self.reason = reason
