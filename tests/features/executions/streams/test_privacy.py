"""Streams are masked, encrypted, exported, erased and backed up like step logs."""

import zipfile
from contextlib import contextmanager
from urllib.error import HTTPError

import pytest

from tests.process.privacy.test_encryption import found_in_files
from tests.support.code_packages import deploy
from tests.support.nodes.embedded_node import Endpoint, embedded_node, run_cli
from tests.support.rigs.classification_rig import options
from thaiyyal.client import SyncClient

pytestmark = [pytest.mark.shard("code-features"), pytest.mark.timeout(240)]

SHOP = """
    from thaiyyal import step_type, workflow

    @step_type("say", effect="read")
    def say(*, who: str, ctx) -> None:
        ctx.emit({"step": f"emitted {who}", "long": "é" * 60_000})

    async def greet(ctx, who):
        await ctx.call(say, who=who)
        ctx.emit([who])

    @workflow(subject="inputs.who", classes={"who": "personal"})
    async def classified(ctx, who: str):
        await greet(ctx, who)

    @workflow
    async def plain(ctx, who: str):
        await greet(ctx, who)
"""


@contextmanager
def running(folder, *more):
    with embedded_node(folder / "n", *options(folder), *more) as node, node.client() as client:
        deploy(client, SHOP)
        yield node, client


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    with running(tmp_path_factory.mktemp("classified")) as started:
        yield started


def shown(client, id):
    return [event.reason or event.value for event in client.stream(id)]


def emitted_for(who):
    return [{"step": f"emitted {who}", "long": "é" * 60_000}, [who]]


def token(node, role, tenant="default"):
    return node.request("POST", "/v1/access/tokens", {"name": role, "role": role, "tenant": tenant})["text"]


def test_classified_values_are_masked_exported_and_erased(started, tmp_path):
    (node, client), who = started, "streamed7391@example.org"
    id = client.run(workflow_id="classified", inputs={"who": who}).id
    assert shown(client, id) == emitted_for(who)
    with SyncClient(node.address, token=token(node, "viewer")) as viewer:
        assert shown(viewer, id) == ["[personal]"] * 2
    assert found_in_files(node.data_dir, who) == []
    client.subject_requests.export(who, tmp_path / "export.zip")
    with zipfile.ZipFile(tmp_path / "export.zip") as archive:
        assert f"emitted {who}" in b"".join(map(archive.read, archive.namelist())).decode()
    client.erasure.wait(client.erasure.erase(who, why="asked", now=True).id, timeout_s=60)
    assert [("erased" in each, who in each) for each in shown(client, id)] == [(True, False)] * 2


def test_values_from_before_a_reclassification_are_deleted(started):
    (node, client), who = started, "earlier7391@example.org"
    id = client.run(workflow_id="plain", inputs={"who": who}).id
    assert shown(client, id) == emitted_for(who)
    client.classification.put("plain", subjects=["inputs.who"])
    client.classification.reclassify("plain")
    assert node.cli("privacy", "scrub").returncode == 0
    assert shown(client, id) == ["reclassified"]
    assert found_in_files(node.data_dir, who) == []


def test_another_tenant_cannot_reach_a_stream_through_an_offset(started):
    node, client = started
    id = client.run(workflow_id="classified", inputs={"who": "ann@example.org"}).id
    other = Endpoint()
    other.address, other.token = node.address, token(node, "admin", "other")
    step = {"id": "a", "type": "expression", "data": {"expression": "1"}}
    with other.client() as others:
        own = others.run({"language": 2, "nodes": [step]}).id
    for path in (f"{id}/stream", f"{own}/stream?offset={id}:0"):
        with pytest.raises(HTTPError) as refused:
            other.request("GET", f"/v1/executions/{path}")
        assert refused.value.code == 404


def test_encrypted_values_survive_a_backup(tmp_path):
    who = "at-rest7391@example.org"
    with running(tmp_path, "--encrypt-payloads") as (node, client):
        id = client.run(workflow_id="plain", inputs={"who": who}).id
        first = next(iter(client.stream(id)))
        assert found_in_files(node.data_dir, who) == []
        assert node.cli("cluster", "backup", str(tmp_path / "backup")).returncode == 0
    key = ("--master-key-file", str(tmp_path / "key"))
    restore = run_cli(
        "cluster", "restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "restored")
    )
    assert restore.returncode == 0, restore.stderr
    with embedded_node(tmp_path / "restored", *key) as node, node.client() as client:
        assert shown(client, id) == emitted_for(who)
        assert [event.value for event in client.stream(id, offset=first.offset)] == [[who]]
