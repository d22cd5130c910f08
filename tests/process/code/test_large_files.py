"""Passes files of 60 MiB between the steps of a project's code workflows, and replays them."""

from __future__ import annotations

import hashlib
import json
import os
import signal
from urllib.request import Request, urlopen

import pytest

from tests.support.code_packages import deploy
from tests.support.nodes.cluster_load import kill
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_node import embedded_node
from tests.support.nodes.node_process import node, run_cli
from tests.support.rigs.classification_rig import options as privacy_options
from tests.waiting import eventually
from thaiyyal import ApiError

pytestmark = pytest.mark.shard("code-files")

MIB = 1 << 20
WAIT_S = 240
SOURCE = """
import asyncio, hashlib, os
from thaiyyal import File, step_type, workflow

@step_type("make", effect="read")
def make(*, seed: int, size: int) -> File:
    return File(hashlib.shake_128(bytes([seed])).digest(size), "application/pdf", f"{seed}.pdf")

@step_type("digest", effect="write")
def digest(*, data: File) -> str:
    return f"{data.name} {hashlib.sha256(data).hexdigest()}"

@workflow
async def files(ctx, count: int, size: int):
    digests = []
    for seed in range(count):
        data = await ctx.call(make, seed=seed, size=size)
        digests.append(await ctx.call(digest, data=data))
    ctx.log("waiting", pid=os.getpid())
    await ctx.signal("go")
    return [*digests, await ctx.call(digest, data=data)]

@workflow
async def together(ctx, count: int, size: int):
    made = await asyncio.gather(*(ctx.call(make, seed=seed, size=size) for seed in range(count)))
    return await asyncio.gather(*(ctx.call(digest, data=each) for each in made))

@workflow
async def text(ctx, size: int):
    return await ctx.call(length, text="x" * size)

@step_type("length", effect="pure")
def length(*, text: str) -> int:
    return len(text)
"""
CLASSIFIED = """
@step_type("passport", effect="read")
def passport(*, size: int, pid_file: str) -> File:
    os.kill(int(open(pid_file).read()), 9)  # The turn that receives this file is therefore a replay.
    return File(bytes(size), "application/pdf", "ann.pdf")

@workflow(classes={"passport": "personal"})
async def classified(ctx, size: int, pid_file: str):
    print(os.getpid())
    await ctx.call(make, seed=0, size=size)
    await ctx.signal("go")
    return (await ctx.call(passport, size=size, pid_file=pid_file)).name
"""


def digests(count, size=60 * MIB):
    contents = (hashlib.shake_128(bytes([seed])).digest(size) for seed in range(count))
    return [f"{seed}.pdf {hashlib.sha256(each).hexdigest()}" for seed, each in enumerate(contents)]


def apply(folder, target):
    assert run_cli("init", str(folder)).returncode == 0
    (folder / "workflows" / "files.py").write_text(SOURCE)
    done = run_cli("apply", str(folder), node=target, timeout_s=WAIT_S)
    assert done.returncode == 0, done.stdout + done.stderr


def ended(client, id):
    execution = client.wait(id, timeout_s=WAIT_S)
    return execution.error or execution.final_output


def waiting_function(client, count):
    """Start `files`, and return its ID and its process once it waits for the signal."""
    id = client.start(workflow_id="files", inputs={"count": count, "size": 60 * MIB}).id

    def log_line():
        return client.get(id).error or next(
            (line for line in client.logs(id) if line.text == "waiting"), None
        )

    line = eventually(log_line, what="the wait", every_s=0.5, timeout_s=WAIT_S)
    assert client.get(id).error is None
    return id, int(line.fields["pid"])


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    folder = tmp_path_factory.mktemp("files")
    with node(folder / "data") as running, running.client() as client:
        apply(folder / "shop", running)
        yield client


@pytest.mark.timeout(600)
def test_a_history_of_eight_files_replays_after_its_process_is_lost(client):
    id, pid = waiting_function(client, 8)
    os.kill(pid, signal.SIGKILL)
    with pytest.raises(ApiError) as refused:
        client.stack(id)
    assert refused.value.status == 409
    client.signal(id, "go")
    expected = digests(8)
    assert ended(client, id) == [*expected, expected[-1]]


def test_several_files_pass_at_the_same_time(client):
    id = client.start(workflow_id="together", inputs={"count": 3, "size": 60 * MIB}).id
    assert ended(client, id) == digests(3)


def test_a_value_above_its_limit_fails_at_once_and_names_the_limit(client):
    def outcome(workflow, **inputs):
        return ended(client, client.start(workflow_id=workflow, inputs=inputs).id)

    assert outcome("text", size=30_000_000) == 30_000_000
    argument, result = outcome("text", size=63 * MIB), outcome("together", count=1, size=65 * MIB)
    assert (argument.code, str(62 * MIB) in argument.message) == ("not_storable", True), argument
    assert (result.code, str(64 * MIB) in result.message) == ("result_invalid", True), result


@pytest.mark.timeout(600)
def test_encrypted_files_replay_after_the_leader_is_killed(tmp_path):
    (key := tmp_path / "master.key").write_text(run_cli("cluster", "encryption", "create-key").stdout)
    key.chmod(0o600)
    options = "--encrypt-payloads", "--master-key-file", str(key)
    with (
        running_cluster(tmp_path / "cluster", voters=3, options=options) as cluster,
        cluster.client(attempts_max=100, total_max_s=WAIT_S) as client,
    ):
        apply(tmp_path / "shop", cluster.nodes["v1"])
        id, pid = waiting_function(client, 2)
        os.kill(pid, signal.SIGKILL)
        kill(cluster, cluster.leader().data_dir.name)
        client.signal(id, "go")
        expected = digests(2)
        assert ended(client, id) == [*expected, expected[-1]]
        plain = hashlib.shake_128(b"\0").digest(1000)[500:]
        stored = [path for path in (tmp_path / "cluster").glob("**/objects/*/*") if path.is_file()]
        assert len(stored) > 240
        assert not any(plain in path.read_bytes() for path in stored)


@pytest.mark.timeout(600)
def test_a_replay_gives_the_data_classes_of_its_files_to_later_calls(tmp_path):
    with embedded_node(tmp_path / "data", *privacy_options(tmp_path)) as running, running.client() as client:
        deploy(client, SOURCE + CLASSIFIED)
        pid_file = tmp_path / "pid"
        id = client.start(workflow_id="classified", inputs={"size": 33 * MIB, "pid_file": str(pid_file)}).id
        pid_file.write_text(eventually(lambda: client.logs(id), what="the log")[0].text)
        client.signal(id, "go")
        assert ended(client, id) == "ann.pdf"
        headers = running.headers | {"X-Thaiyyal-Masks": "all"}
        with urlopen(Request(f"{running.address}/v1/executions/{id}", headers=headers)) as response:
            assert "personal" in json.load(response)["final_output"]
