"""Tests the encryption of stored values, and the decryption of text for a tenant.

Any step can write text that only looks encrypted, so such text must not break reads.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.cluster.payloads.value_crypto import ValueCrypto
from node.errors import Unavailable
from node.features import schema
from node.features.kv.queries import ListKv, PutKvMutation
from node.features.kv.state import CHANGES, VALUES
from node.language import codec
from node.values.encrypted_format import ENCRYPTED_TEXT_PLACEHOLDER
from tests.support.rigs.forwarding_rig import engine_of
from tests.transcripts import transcribed
from tests.unit.cluster.test_vault_manager import Cluster
from tests.unit.coordinator.rig import running

FORGED = [f"the probe failed: ⟦sealed:{'a' * 16}.{token}⟧" for token in ("", "a", "abcde", "a" * 40)]


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with running(tmp_path, {}) as rig:
        yield Cluster(rig.engine)


@pytest.mark.parametrize("forged", FORGED)
async def test_text_that_only_looks_encrypted_does_not_block_other_reads(
    cluster: Cluster, forged: str
) -> None:
    crypto = ValueCrypto(cluster.leader, schema().extensions)
    assert await crypto.texts([forged, "plain"], "open") == [forged, "plain"]
    cipher = await cluster.leader.encryptor_for_new("shop")
    assert cipher is not None
    shown = await crypto.texts([forged, cipher.encrypt_text("said")], "shop")
    assert shown == [f"the probe failed: {ENCRYPTED_TEXT_PLACEHOLDER}", "said"]


async def test_a_value_that_only_looks_encrypted_can_be_read(cluster: Cluster) -> None:
    crypto = ValueCrypto(cluster.leader, schema().extensions)
    plain = [codec.encode({"said": text, "mark": "\x7fTNS"}) for text in FORGED]
    assert await crypto.values(plain, "open") == plain
    cipher = await cluster.leader.encryptor_for_new("shop")
    assert cipher is not None
    encrypted = cipher.encrypt(codec.encode("secret"))
    assert await crypto.values([encrypted], "shop") == [codec.encode("secret")]
    with pytest.raises(Unavailable, check=transcribed()):
        await crypto.values([encrypted], "open")


async def test_a_kv_value_is_encrypted_and_its_operation_id_does_not_reveal_it(cluster: Cluster) -> None:
    leader = cluster.coordinator
    ask = engine_of(
        leader,
        payloads=None,
        extensions=schema().extensions,
        opening=ValueCrypto(cluster.leader, schema().extensions),
    ).call_leader
    secret = codec.encode("a secret")
    for operation in ("k/hash of a", "k/hash of a", "k/hash of b", ""):
        assert (await ask(PutKvMutation("shop", "flag", secret, operation=operation))).value == secret
    entry = VALUES.of(leader.state).get(("shop", "flag"))
    assert entry is not None
    assert b"secret" not in entry.value
    assert entry.revision == 3, "the second is the first one again"
    assert (await ask(ListKv("shop", "", 10, None))).items[0].value == secret
    assert not any("hash of" in done.operation for done in CHANGES.of(leader.state).values())
