"""Merkle trees against RFC 9162's own definition, and the vectors of transparency-dev/merkle."""

from __future__ import annotations

import json
from base64 import b64decode
from hashlib import sha256
from pathlib import Path

import pytest

from node.features.audit.storage.merkle import leaves_of, path_of, root_of, verify_inclusion

VECTORS = Path(__file__).resolve().parents[5] / "shared" / "public" / "merkle" / "testdata" / "inclusion"
FILES = sorted(VECTORS.rglob("*.json"))


def defined_root(texts: list[bytes]) -> bytes:
    """Return the Merkle root as RFC 9162, section 2.1.1 defines it."""
    if len(texts) < 2:
        return sha256(b"\0" + texts[0] if texts else b"").digest()
    half = 1 << (len(texts) - 1).bit_length() - 1
    return sha256(b"\1" + defined_root(texts[:half]) + defined_root(texts[half:])).digest()


def test_an_inclusion_path_is_valid_only_at_the_index_of_its_leaf() -> None:
    for size in range(35):
        texts = [b"%d" % each for each in range(size)]
        leaves, root = leaves_of(texts), defined_root(texts)
        assert root_of(leaves) == root
        for index, leaf in enumerate(leaves):
            path = path_of(leaves, index)
            assert [at for at in range(-1, size + 1) if verify_inclusion(root, leaf, at, size, path)] == [
                index
            ]


def test_a_tree_of_trees_has_the_same_root_and_paths() -> None:
    for size in range(1, 35):
        leaves = leaves_of([b"%d" % each for each in range(size)])
        blocks = [leaves[start : start + 4] for start in range(0, size, 4)]
        roots = [root_of(block) for block in blocks]
        assert root_of(roots) == root_of(leaves)
        for index in range(size):
            assert path_of(blocks[index // 4], index % 4) + path_of(roots, index // 4) == path_of(
                leaves, index
            )


@pytest.mark.skipif(not FILES, reason="no shared/public/merkle beside the project")
def test_inclusion_proofs_match_the_published_vectors() -> None:
    for file in FILES:
        case = json.loads(file.read_bytes())
        root, leaf = b64decode(case["root"] or ""), b64decode(case["leafHash"] or "")
        path = [b64decode(each) for each in case["proof"] or ()]
        assert verify_inclusion(root, leaf, case["leafIdx"], case["treeSize"], path) != case["wantErr"], file
