"""What a tenant is shown of texts that may be sealed, or only look so: any step can write one. And what is sealed of
kept values."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.cluster.payloads.value_crypto import ValueCrypto
from node.errors import RequestInvalid, Unavailable
from node.features.kv.queries import ListKv, PutKvMutation
from node.features.kv.state import CHANGES, VALUES
from node.language import codec
from node.language.values import Bytes
from node.values.encrypted_format import ENCRYPTED_TEXT_PLACEHOLDER
from tests.forward_rig import engine_of
from tests.transcripts import transcribed
from tests.unit.cluster.test_vault_keeper import Cluster
from tests.unit.coordinator.rig import running

FORGED = [f"the probe failed: ⟦sealed:{'a' * 16}.{token}⟧" for token in ("", "a", "abcde", "a" * 40)]


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with running(tmp_path, {}) as rig:
        yield Cluster(rig.engine)


@pytest.mark.parametrize("forged", FORGED)
async def test_a_text_that_only_looks_sealed_keeps_nobody_from_reading_the_others(
    cluster: Cluster, forged: str
) -> None:
    opening = ValueCrypto(cluster.leader)
    assert await opening.texts([forged, "plain"], "open") == [forged, "plain"]
    sealer = await cluster.leader.encryptor_for_new("shop")
    assert sealer is not None
    shown = await opening.texts([forged, sealer.encrypt_text("said")], "shop")
    assert shown == [f"the probe failed: {ENCRYPTED_TEXT_PLACEHOLDER}", "said"]


async def test_a_value_that_only_looks_sealed_can_be_read(cluster: Cluster) -> None:
    opening = ValueCrypto(cluster.leader)
    plain = [codec.encode({"said": text, "mark": "\x7fTNS"}) for text in FORGED]
    assert await opening.values(plain, "open") == plain
    sealer = await cluster.leader.encryptor_for_new("shop")
    assert sealer is not None
    sealed = sealer.encrypt(codec.encode("secret"))
    assert await opening.values([sealed], "shop") == [codec.encode("secret")]
    with pytest.raises(Unavailable, check=transcribed()):
        await opening.values([sealed], "open")


async def test_what_enters_is_readable_for_members_of_the_release_before(cluster: Cluster) -> None:
    level = 1
    opening = ValueCrypto(cluster.leader, lambda: level)
    file = codec.encode({"file": Bytes(b"a", "text/plain"), "n": 2**70})
    assert codec.decode(opening.for_members(file)) == {
        "file": {"$bytes": "YQ==", "type": "text/plain"},
        "n": 2.0**70,
    }
    with pytest.raises(RequestInvalid, check=transcribed()):
        opening.for_members(codec.encode(10**400))
    level = 2
    assert opening.for_members(file) == file


async def test_a_kept_value_is_sealed_and_the_name_of_its_change_does_not_tell_it(cluster: Cluster) -> None:
    leader = cluster.coordinator
    ask = engine_of(leader, payloads=None, opening=ValueCrypto(cluster.leader)).call_leader
    secret = codec.encode("a secret")
    for said in ("k/hash of a", "k/hash of a", "k/hash of b", ""):
        assert (await ask(PutKvMutation("shop", "flag", secret, operation=said))).value == secret
    entry = VALUES.of(leader.state).get(("shop", "flag"))
    assert entry is not None
    assert b"secret" not in entry.value
    assert entry.revision == 3, "the second is the first one again"
    assert (await ask(ListKv("shop", "", 10, None))).items[0].value == secret
    assert not any("hash of" in done.operation for done in CHANGES.of(leader.state).values())
