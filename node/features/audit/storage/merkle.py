"""Merkle trees as in RFC 9162, section 2.1: root hashes and inclusion proofs."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256

from node.coordinator.state.audit.audit_chain import HASH_BYTES


def leaves_of(texts: Sequence[bytes]) -> list[bytes]:
    """Return the leaf hash of each text."""
    return [sha256(b"\0" + text).digest() for text in texts]


def root_of(hashes: Sequence[bytes]) -> bytes:
    """Return the root hash of leaves or subtrees. All subtrees but the last must have the same power-of-two size."""
    while len(hashes) > 1:
        hashes = _parent_level(hashes)
    return hashes[0] if hashes else sha256().digest()


def path_of(hashes: Sequence[bytes], index: int) -> list[bytes]:
    """Return the inclusion proof of `hashes[index]`. For nested trees, append the outer proof to the inner one."""
    path = []
    while len(hashes) > 1:
        if index ^ 1 < len(hashes):
            path.append(hashes[index ^ 1])
        hashes, index = _parent_level(hashes), index // 2
    return path


def verify_inclusion(root: bytes, leaf: bytes, index: int, size: int, path: Sequence[bytes]) -> bool:
    """Return whether `path` proves that the leaf is at zero-based `index` in the tree with this root and size."""
    if not 0 <= index < size or any(len(each) != HASH_BYTES for each in (leaf, *path)):
        return False
    left = list(reversed(path))
    while size > 1:
        if index ^ 1 < size:
            if not left:
                return False
            pair = left.pop() + leaf if index & 1 else leaf + left.pop()
            leaf = sha256(b"\1" + pair).digest()
        index, size = index // 2, (size + 1) // 2
    return not left and leaf == root


def _parent_level(hashes: Sequence[bytes]) -> list[bytes]:
    """Return the next level of the tree. A hash without a sibling is promoted unchanged."""
    pairs = zip(hashes[::2], hashes[1::2], strict=False)
    level = [sha256(b"\1" + left + right).digest() for left, right in pairs]
    return [*level, hashes[-1]] if len(hashes) % 2 else level
