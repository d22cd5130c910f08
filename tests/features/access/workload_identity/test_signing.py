"""Tests which requests the leader signs when a node calls it directly, bypassing its own access broker."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import jwt
import msgspec
import pytest
from cryptography import x509

from node.cluster.leader_watch import LeaderWatch
from node.cluster.partitions.directory import DEFAULT
from node.cluster.partitions.local import LocalPartitions
from node.cluster.workload_identity_settings import NameSettings
from node.errors import Forbidden, Overloaded, RequestInvalid
from node.features.access.workload_identity.background import WorkloadIdentityService
from node.features.access.workload_identity.queries import (
    FETCH_KEYS,
    SIGN,
    WorkloadCredential,
    WorkloadCredentialRequest,
)
from node.features.access.workload_identity.state import get_issuer_state
from node.identity.authority import make_key_and_csr, read_certificate
from node.identity.sites import NO_SITE
from node.schema.feature_levels import LEVEL_0_24
from node.worker.broker.access_broker import AccessBroker, StepRefused
from tests.support.rigs.cluster_rig import Links, MemoryCalls
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import chain, done
from tests.unit.coordinator.rig import running, settle

PLAN = chain(2, level=2)
RULES = """
permit (principal, action == Action::"identity", resource);
forbid (principal, action == Action::"identity", resource == Audience::"cloud");
permit (principal == Step::"inline/s0", action == Action::"secret", resource == Secret::"db");
"""


@asynccontextmanager
async def leading(directory):
    """The node n1, whose worker w1 runs the first step of an execution."""
    async with running(directory, {"plan": PLAN}, behave=lambda task: None, level=LEVEL_0_24) as rig:
        links, watch, audit_events = Links(), LeaderWatch(), []
        watch.set("n1", 1)
        access_broker = AccessBroker(SimpleNamespace(rule_texts=lambda tenant: (RULES,)))
        access_broker.set_linked_secrets(
            SimpleNamespace(stores_of=lambda tenant: {"db": "vault", "salaries": "safe"})
        )
        node = SimpleNamespace(
            node_id="n1", cluster_id="cluster", data_dir=directory, coordinator=rig.engine, watch=watch,
            access_broker=access_broker,
            calls=MemoryCalls(links, "n1"), voters=lambda: frozenset({"n1"}), names=NameSettings(),
            full_voters=lambda: frozenset({"n1"}), witnesses=frozenset, site=NO_SITE,
            partition=DEFAULT, partitions=LocalPartitions(),
            api_url=lambda: "http://n1", level=lambda: rig.engine.state.level, report_audit_event=audit_events.append,
        )  # fmt: skip
        part = asyncio.create_task(WorkloadIdentityService.of(node).run())
        await rig.engine.starts.start([rig.request()])
        await settle()
        [key] = rig.workers.running

        async def call(method, payload, by="w1"):
            return await MemoryCalls(links, by).call("n1", method, payload, timeout_s=20)

        async def sign(step="s0", audience="bank", request="", by="w1"):
            answer = await call(
                SIGN, msgspec.msgpack.encode(WorkloadCredentialRequest(key, step, audience, request)), by
            )
            return msgspec.msgpack.decode(answer, type=WorkloadCredential).text

        try:
            yield SimpleNamespace(rig=rig, call=call, sign=sign, told=audit_events)
        finally:
            part.cancel()
            await asyncio.wait([part])


async def test_a_node_gets_identities_only_for_its_own_attempts_and_permitted_audiences(tmp_path):
    async with leading(tmp_path) as leader:
        for audience in ("bank", "thaiyyal:store:vault"):
            claims = jwt.decode(await leader.sign(audience=audience), options={"verify_signature": False})
            assert (claims["sub"], claims["aud"]) == ("spiffe://cluster/default/inline/s0", [audience])
        refused = [
            ({"by": "w2"}, transcribed("w2")),
            ({"step": "s1"}, transcribed("s1")),
            ({"audience": "cloud"}, transcribed()),
            ({"audience": "thaiyyal:store:safe"}, transcribed("safe")),
            ({"audience": "thaiyyal:store:other"}, transcribed("other")),
            ({"audience": "thaiyyal:other"}, transcribed()),
        ]
        for asked, words in refused:
            with pytest.raises(StepRefused, check=words):
                await leader.sign(**asked)
        assert [each.caller.subject for each in leader.told] == ["node:w2"] + ["node:w1"] * 5

        found = await asyncio.gather(*[leader.sign() for _ in range(60)], return_exceptions=True)
        assert isinstance(found[-1], Overloaded)

        leader.rig.workers.finish(leader.rig.workers.seen[0], done(PLAN, 0))
        await settle()
        with pytest.raises(StepRefused, check=transcribed()):
            await leader.sign()


async def test_only_the_public_key_of_a_csr_is_used_and_only_voters_get_private_keys(tmp_path):
    async with leading(tmp_path) as leader:
        _, request = make_key_and_csr("n1", "voter")
        text = await leader.sign(audience="thaiyyal:certificate", request=request.decode())
        certificate = read_certificate(text.encode())
        [name] = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        assert name.value == "spiffe://cluster/default/inline/s0"
        assert certificate.public_key() == x509.load_pem_x509_csr(request).public_key()
        with pytest.raises(RequestInvalid, match="PEM"):
            await leader.sign(audience="thaiyyal:certificate", request="none")
        with pytest.raises(RequestInvalid, check=transcribed()):
            await leader.call(SIGN, b"\xc1")
        with pytest.raises(Forbidden, check=transcribed()):
            await leader.call(FETCH_KEYS, get_issuer_state(leader.rig.engine.state).now.id.encode(), by="n2")
        assert not any(b"PRIVATE" in entry for _, entries in leader.rig.log.entries for entry in entries)
