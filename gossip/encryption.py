"""Packet encryption with AES-256-GCM and a keyring. The cluster id and protocol version are authenticated.

The layout, with sizes in bytes:

    magic 2 | version 1 | cluster hint 4 | key hint 4 | session 8 | counter 4 | ciphertext | tag 16

The nonce is the session plus the counter. A session is random per process and belongs to one `PacketCipher`, which uses
each counter value once (NIST SP 800-38D, 8.2.1). The header and the full cluster id are associated data. The hints
explain why a packet is rejected, but only the tag authenticates it.

A sliding window per session drops replays. A receiver accepts a replayed packet once if it has just started, or if
`sessions_max` newer sessions have evicted the window. This is harmless, because the core orders updates by incarnation
and matches acks by sequence number.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence

from cachetools import LRUCache
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from gossip.errors import GossipError, PacketRejected, SettingsInvalid

PROTOCOL_VERSION = 1
_MAGIC = b"TG"
_HEADER_BYTES = 23
_TAG_BYTES = 16
OVERHEAD_BYTES = _HEADER_BYTES + _TAG_BYTES
SESSION_BYTES = 8
KEY_BYTES = 32
_COUNTER_MAX = 2**32 - 1

REASONS = ("oversized", "garbage", "version", "cluster", "key", "forged", "replayed")
"""The reasons for dropping a packet.

In order: too long, wrong format, another protocol version, another cluster, a key that is not in the keyring, an
invalid tag, and a counter that was already seen or is too old to check.
"""


class CounterExhausted(GossipError):
    """A session has encrypted 2**32 packets. Create a new `PacketCipher` with a new session."""

    code = "gossip_counter_exhausted"


class Keyring:
    """The cluster's gossip keys. The first (primary) key encrypts, and any key can decrypt.

    The keyring is shared with the `PacketCipher`. To rotate keys without losing a member, `install` the new key
    everywhere, `use` it everywhere, and then `remove` the old one. Keys beyond `keys_max` are rejected.
    """

    __slots__ = ("_keys", "keys_max")

    def __init__(self, keys: Iterable[bytes], *, keys_max: int = 8) -> None:
        """Create a keyring from 32-byte keys, with the primary key first. Raises `SettingsInvalid`."""
        self.keys_max = keys_max
        self._keys: dict[bytes, AESGCM] = {}  # by key hint; the primary key is first
        for key in keys:
            self.install(key)
        if not self._keys:
            raise SettingsInvalid("the keyring is empty: gossip needs at least one key of 32 bytes")

    def __len__(self) -> int:
        return len(self._keys)

    def install(self, key: bytes) -> None:
        """Add `key` for decryption. Raises `SettingsInvalid`."""
        hint = _key_hint(key)
        if hint not in self._keys and len(self._keys) >= self.keys_max:
            raise SettingsInvalid(f"the keyring already holds {self.keys_max} keys; remove an old one first")
        self._keys.setdefault(hint, AESGCM(key))

    def use(self, key: bytes) -> None:
        """Make `key` the primary key. Raises `SettingsInvalid` if it is not installed."""
        hint = _key_hint(key)
        if hint not in self._keys:
            raise SettingsInvalid("the key to use is not installed; install it on all members first")
        self._keys = {hint: self._keys.pop(hint), **self._keys}

    def remove(self, key: bytes) -> None:
        """Stop accepting packets encrypted with `key`. Raises `SettingsInvalid` for the primary key."""
        hint = _key_hint(key)
        if hint == self.primary()[0]:
            raise SettingsInvalid("the active key cannot be removed; activate another one first")
        self._keys.pop(hint, None)

    def replace(self, keys: Sequence[bytes]) -> None:
        """Replace all keys, with the primary key first. On `SettingsInvalid`, the keyring is unchanged."""
        self._keys = Keyring(keys, keys_max=self.keys_max)._keys

    def primary(self) -> tuple[bytes, AESGCM]:
        """Return the hint and the cipher of the primary key."""
        return next(iter(self._keys.items()))

    def find(self, hint: bytes) -> AESGCM | None:
        return self._keys.get(hint)


class PacketCipher:
    """Encrypts and decrypts one process's packets. Not thread-safe. Two instances must never share a `session`."""

    __slots__ = ("_cluster", "_cluster_hint", "_counter", "_keyring", "_session", "_sessions")

    def __init__(
        self, keyring: Keyring, cluster_id: str, *, session: bytes, sessions_max: int = 32_768
    ) -> None:
        """Create a cipher for `session`, which is 8 random bytes chosen by this process.

        `sessions_max` limits the replay windows, and defaults to twice the member limit. The least recently used window
        is evicted.
        """
        if len(session) != SESSION_BYTES:
            raise SettingsInvalid(f"a session id must have {SESSION_BYTES} bytes, not {len(session)}")
        self._keyring = keyring
        self._cluster = cluster_id.encode()
        self._cluster_hint = hashlib.sha256(b"thaiyyal gossip cluster\0" + self._cluster).digest()[:4]
        self._session = session
        self._counter = 0
        self._sessions: LRUCache[bytes, _ReplayWindow] = LRUCache(sessions_max)

    def encrypt(self, plain: bytes) -> bytes:
        """Encrypt `plain` into a packet that is `OVERHEAD_BYTES` longer. Raises `CounterExhausted`."""
        if self._counter >= _COUNTER_MAX:
            raise CounterExhausted("2**32 packets were encrypted in this session; restart the node")
        self._counter += 1
        hint, cipher = self._keyring.primary()
        nonce = self._session + self._counter.to_bytes(4, "big")
        header = b"".join((_MAGIC, bytes((PROTOCOL_VERSION,)), self._cluster_hint, hint, nonce))
        return header + cipher.encrypt(nonce, plain, header + self._cluster)

    def decrypt(self, packet: bytes, *, bytes_max: int) -> bytes:
        """Authenticate a packet, and return its plaintext.

        An invalid, foreign or replayed packet raises `PacketRejected` and has no effect.
        """
        if len(packet) > bytes_max:
            raise PacketRejected("oversized")
        if len(packet) < OVERHEAD_BYTES or packet[:2] != _MAGIC:
            raise PacketRejected("garbage")
        if packet[2] != PROTOCOL_VERSION:
            raise PacketRejected("version")
        if packet[3:7] != self._cluster_hint:
            raise PacketRejected("cluster")
        cipher = self._keyring.find(packet[7:11])
        if cipher is None:
            raise PacketRejected("key")
        header = packet[:_HEADER_BYTES]
        try:
            plain = cipher.decrypt(packet[11:_HEADER_BYTES], packet[_HEADER_BYTES:], header + self._cluster)
        except InvalidTag as error:
            raise PacketRejected("forged") from error
        if not self._passes_replay_check(packet[11:19], int.from_bytes(packet[19:23], "big")):
            raise PacketRejected("replayed")
        return plain

    def _passes_replay_check(self, session: bytes, counter: int) -> bool:
        window = self._sessions.get(session)
        if window is None:
            window = self._sessions[session] = _ReplayWindow()
        return window.admit(counter)


class _ReplayWindow:
    """Tracks which of the last `WIDTH` counters were received. Bit b of `seen` represents `highest - b`."""

    __slots__ = ("highest", "seen")
    WIDTH = 1024  # tolerated reordering, in packets per sender

    def __init__(self) -> None:
        self.highest = 0
        self.seen = 0

    def admit(self, counter: int) -> bool:
        delta = counter - self.highest
        if delta > 0:
            self.seen = ((self.seen << delta) | 1) & ((1 << self.WIDTH) - 1) if delta < self.WIDTH else 1
            self.highest = counter
            return True
        if -delta >= self.WIDTH or self.seen >> -delta & 1:
            return False
        self.seen |= 1 << -delta
        return True


def _key_hint(key: bytes) -> bytes:
    if len(key) != KEY_BYTES:
        raise SettingsInvalid(f"a gossip key must have {KEY_BYTES} bytes (AES-256), not {len(key)}")
    return hashlib.sha256(b"thaiyyal gossip key\0" + key).digest()[:4]
