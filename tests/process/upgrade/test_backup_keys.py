"""Tests that erased data cannot be recovered from a restore with the newest keys, or from a former voter's disk."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from cli.main import commands
from node.coordinator.state.store.sqlite import open_reader
from node.features.backup.format import BACKUP_MAGIC, KEY_FILE_MAGIC, BackupDecoder
from node.values.key_row_format import KeyRow, decode_row
from raft.journal_format import end_of_content
from tests.features.backup.test_keys import unpacked
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node, run_cli
from tests.support.rigs.classified_data import Person, flow, node_options, step
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal import ApiError, Client

pytestmark = pytest.mark.timeout(300)

ANN = "xyzzy-ann-73915@example.org"
BOB = "xyzzy-bob-11873@example.org"
CLASSIFICATION = {
    "subject": ["inputs.email"],
    "inputs": {"email": {"class": "personal"}, "scan": {"class": "health"}},
}
GREET = step("greet", "expression", expression='"hello " + inputs.email')
AT_ONCE = flow(GREET, **CLASSIFICATION)
LATER = flow(step("wait", "wait_signal", name="go"), GREET, edges="wait>greet", **CLASSIFICATION)


def secrets_of(key_file: Path, *executions: dict) -> list[bytes]:
    with key_file.open("rb") as source:
        frames = BackupDecoder(source, "", KEY_FILE_MAGIC).frames()
        rows: dict[str, KeyRow] = {id.hex(): decode_row(row) for _, _, found in frames for id, row in found}
    secrets = [secret for x in executions for secret in (rows[x["id"]].seed, rows[x["id"]].subjects)]
    assert all(secrets)
    return secrets


def written(file: Path) -> bytes:
    """Return the file's content without most of the zero padding at the end of a segment."""
    content = file.read_bytes()
    return content[: end_of_content(content, 0) + 64]


def files_with(secrets: list[bytes], directory: Path) -> list[Path]:
    files = [file for file in directory.rglob("*") if file.is_file()]
    return [file for file in files if any(map(written(file).__contains__, secrets))]


def index_of(directory: Path) -> list[tuple[bytes, bytes]]:
    with closing(open_reader(directory / "live.db")) as reader:
        return reader.execute("SELECT * FROM key_subjects ORDER BY subject, id").fetchall()


def erase(admin: Person, subject: str) -> None:
    id = admin.post("/v1/data/erasures", subject=subject, why="asked", now=True)["id"]
    eventually(lambda: admin.get(f"/v1/data/erasures/{id}")["status"] == "done", what="erased")


def command(*arguments: object, **more):
    done = run_cli(*map(str, arguments), **more)
    assert done.returncode == 0, done.stderr
    return done


def restore(*arguments: object):
    done = CliRunner().invoke(commands, ["cluster", "restore", *map(str, arguments)])
    assert done.exit_code == 0, done.output
    return done


async def test_an_older_backup_with_the_newest_keys_decrypts_all_but_erased_subjects(tmp_path):
    options = node_options(tmp_path)
    first, second, old, new = (tmp_path / name for name in ("first", "second", "old", "new"))
    first_keys, second_keys = tmp_path / "first.keys", tmp_path / "second.keys"
    with node(old, *options) as running:
        admin = Person(running)
        scan = {"$payload": admin.send("PUT", "/v1/payloads", ANN * 5000)["payload"]}
        ann, bob = admin.run(AT_ONCE, {"email": ANN, "scan": scan}), admin.run(AT_ONCE, {"email": BOB})
        live_ann, live_bob = (admin.start(LATER, {"email": each}) for each in (ANN, BOB))
        assert json.loads(command("cluster", "backup", first, "--json", node=running).stdout)["keys"][
            "file"
        ] == str(first_keys)
        of_ann, of_bob = secrets_of(first_keys, ann, live_ann), secrets_of(first_keys, bob, live_bob)
        erase(admin, ANN)
        command("cluster", "backup", second, node=running)
        async with Client([running.address]) as client:
            with pytest.raises(ApiError, match="keys=1"):
                await anext(client.cluster.backup())
            assert b"".join([part async for part in client.cluster.backup(keys=False)]).startswith(
                BACKUP_MAGIC
            )
    assert first_keys.stat().st_mode & 0o777 == 0o600
    for secret in [*of_ann, *of_bob, ANN.encode(), BOB.encode()]:
        assert secret not in unpacked(first) + unpacked(second)
    assert not any(secret in unpacked(second_keys, KEY_FILE_MAGIC) for secret in of_ann)

    assert f"--keys {second_keys}" in restore(first, "--dry-run").stderr
    first_keys.unlink()
    assert restore(first, "--dry-run").stderr == transcribed()
    restored = restore(first, "--keys", second_keys, "--data-dir", new)
    assert restored.stdout.splitlines()[2] == transcribed(2)
    assert restored.stderr == transcribed()
    assert index_of(new) == index_of(old)
    with node(new, *options) as running:
        admin = Person(running)
        assert admin.ended(ann)["final_output"].startswith("[personal, erased 20")
        assert admin.ended(bob)["final_output"] == f"hello {BOB}"
        admin.post(f"/v1/executions/{live_bob['id']}/signals/go")
        running.request("POST", "/v1/cluster/resume", {"repeat_writes": True})
        assert admin.ended(live_ann)["error"]["code"] == "erased"
        assert admin.ended(live_bob)["final_output"] == f"hello {BOB}"
    assert files_with(of_bob, new)
    assert files_with([*of_ann, ANN.encode()], old) == files_with([*of_ann, ANN.encode()], new) == []


@pytest.mark.slow
def test_a_demoted_voter_also_erases_its_keys(tmp_path):
    with running_cluster(tmp_path / "cluster", options=node_options(tmp_path)) as cluster:
        leader = cluster.leader()
        admin = Person(leader)
        ann = admin.run(AT_ONCE, {"email": ANN})
        command("cluster", "backup", tmp_path / "file", node=leader)
        secrets = secrets_of(tmp_path / "file.keys", ann)
        name = next(name for name, each in cluster.nodes.items() if each is not leader)
        command("cluster", "drain", cluster.ids[name], "--give-up-vote", "--yes", "--wait", node=leader)
        assert files_with(secrets, cluster.directory / name)
        erase(admin, ANN)
    assert files_with(secrets, cluster.directory) == []
