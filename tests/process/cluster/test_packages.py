"""Tests step packages on real nodes through the CLI. No node has access to a package index."""

from __future__ import annotations

import json
import os
import platform
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import msgspec
import pytest

from node.identity.master_keys import VARIABLE, new_key_text
from node.system.disk import sha256_of
from tests.support.nodes import fork_server
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.support.samples.wheels import make_wheel
from tests.support.servers.package_index import PASSWORD, package_index
from tests.transcripts import normalize, transcribed
from tests.waiting import eventually
from thaiyyal import ApiError, SyncClient


def source(step: str, result: str = "'hello'", imports: str = "os") -> str:
    return (
        f"import {imports}\nfrom thaiyyal import step_type\n\n"
        f"@step_type({step!r}, effect='read')\ndef step() -> str:\n    return {result}\n"
    )


def workflow(*types: str, on: str = "", **data: Any) -> dict[str, Any]:
    policy = {"policy": {"labels": {"name": on}}} if on else {}
    steps = [{"id": f"s{number}", "type": each, "data": data, **policy} for number, each in enumerate(types)]
    return {"language": 2, "nodes": steps, "edges": []}


def results(via: NodeProcess, definition: dict[str, Any]) -> list[Any]:
    view = via.request("POST", "/v1/executions", {"workflow": definition, "wait_s": 60}, timeout_s=70)
    assert view["status"] == "completed", view
    return [result for _, result in sorted(view["node_results"].items())]


def packages(via: NodeProcess, *arguments: str | Path, status: int = 0) -> str:
    done = run_cli("integrations", *map(str, arguments), node=via)
    assert done.returncode == status, done.stderr
    return done.stdout + done.stderr


def states(via: NodeProcess, name: str) -> list[str]:
    return [each["state"] for each in via.request("GET", f"/v1/packages/{name}")["nodes"]]


def change_a_byte(voter: NodeProcess, wheel: Path) -> Path:
    [stored] = eventually(lambda: list(voter.data_dir.rglob(sha256_of(wheel))), what="its copy")
    stored.write_bytes(b"Q" + stored.read_bytes()[1:])
    return stored


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("cluster"), options=["--slots", "1"])
    try:
        for name in ("v0", "w0", "w1"):
            made.add(name, options=["--labels", f"name={name}"])
        made.wait_formed(voters=1, up=3)
        yield made
    finally:
        made.close()


@pytest.fixture
def voter(cluster: Cluster) -> NodeProcess:
    return cluster.nodes["v0"]


def test_a_new_package_is_built_added_and_runs_on_each_of_three_nodes(cluster, voter, tmp_path):
    # Build with the installed hatchling.
    env = {
        **os.environ,
        "THAIYYAL_NODE": voter.address,
        "UV_NO_BUILD_ISOLATION": "1",
    }
    for words in (["create", "acme"], ["add", "./acme", "--no-index"]):
        subprocess.run([*fork_server.AS_SCRIPT, "integrations", *words], cwd=tmp_path, env=env, check=True)
    definition = json.loads((tmp_path / "acme" / "workflow.json").read_text())
    for name, via in cluster.nodes.items():
        assert "Hello, Ada!" in str(results(via, definition | {"policy": {"labels": {"name": name}}}))


def test_a_version_that_is_no_longer_bundled_can_be_added_again_only_if_the_cluster_has_it(voter, tmp_path):
    assert packages(voter, "add", "thaiyyal-slack==1.0.0", "--no-index", status=1) == transcribed()
    packages(voter, "add", make_wheel(tmp_path, "thaiyyal-slack", source("slack.old")), "--no-index")
    added = json.loads(packages(voter, "add", "thaiyyal-slack==1.0.0", "--no-index", "--json"))
    assert (added["version"], added["steps"]) == ("1.0.0", ["slack.old"])
    packages(voter, "delete", "thaiyyal-slack==1.0.0")


def test_a_tenant_sees_packages_but_not_their_wheels_nor_who_else_needs_them(voter, tmp_path):
    wheel = make_wheel(tmp_path, "shared", source("shared.say"))
    packages(voter, "add", wheel, "--no-index")
    voter.request("POST", "/v1/workflows", {"id": "ours", "workflow": workflow("shared.say")})
    token = run_cli("access", "tokens", "create", "shop", "--role", "admin", "--tenant", "shop", node=voter)
    assert token.returncode == 0, token.stderr
    with SyncClient(voter.address, token=token.stdout.strip()) as client:
        seen = client.packages.get("Shared==1.0")
        assert (seen.steps, seen.needed_total, seen.nodes[0].node) == (["shared.say"], 0, "#1")
        for change in (lambda: client.packages.add([wheel]), lambda: client.packages.remove("shared")):
            with pytest.raises(ApiError, match="code:deploy"):
                change()
    stored = voter.request("PUT", f"/v1/wheels/{wheel.name}", "bytes")
    with pytest.raises(HTTPError, match="404"):
        voter.request("GET", f"/v1/payloads/{stored['payload']}")


def test_one_workflow_runs_two_packages_that_need_different_versions_of_a_node_dependency(
    cluster, voter, tmp_path
):
    """Runners import msgspec themselves. Only one release before the node's has wheels for this Python."""
    versions = {"left": "0.22.0", "right": msgspec.__version__}
    assert versions["left"] != versions["right"]
    for name, version in versions.items():
        pip = [
            sys.executable,
            "-m",
            "pip",
            "download",
            "-q",
            "--no-deps",
            "--only-binary=:all:",
            "-d",
            tmp_path,
        ]
        subprocess.run([*pip, f"msgspec=={version}"], check=True)
        said = source(f"{name}.version", "msgspec.json.encode(msgspec.__version__).decode()", "msgspec")
        make_wheel(tmp_path, name, said, requires=[f"msgspec=={version}"])
    with package_index(tmp_path) as url:
        told = [packages(voter, "add", name, "--index-url", url) for name in versions]
    assert all(re.search(r"\b3\b.*\b3\b", each) and PASSWORD not in each for each in told)
    imported = results(voter, workflow("left.version", "right.version", on="w0"))
    assert imported == [json.dumps(version) for version in versions.values()]
    components = cluster.nodes["w0"].request("GET", "/v1/sbom")["components"]
    assert {each["version"] for each in components if each["name"] == "msgspec"} == set(versions.values())
    assert sha256_of(next(tmp_path.glob("msgspec-0.22*"))) in packages(voter, "show", "left", "--lock")
    assert not [
        each
        for each in voter.data_dir.rglob("*")
        if each.is_file() and PASSWORD.encode() in each.read_bytes()
    ]


def test_a_version_in_use_stays_and_one_that_is_removed_leaves_every_disk(cluster, voter, tmp_path):
    with SyncClient(voter.address) as client:
        client.packages.add([make_wheel(tmp_path, "used", source("used.say", "'one'"), version="1")])
        voter.request("POST", "/v1/workflows", {"id": "order", "workflow": workflow("used.say")})
        client.packages.add([make_wheel(tmp_path, "used", source("used.say", "'two'"), version="2")])
        assert results(voter, workflow("used.say", on="w0")) == ["two"]
        view = voter.request("POST", "/v1/executions", {"workflow_id": "order", "wait_s": 60}, timeout_s=70)
        assert view["node_results"] == {"s0": "one"}
        assert packages(voter, "delete", "used", status=4) == transcribed("used==2", "used==1")
        assert packages(voter, "delete", "used==1", status=4) == transcribed("order@1")
        assert "\torder@1" in packages(cluster.nodes["w1"], "show", "used==1")
        assert run_cli("workflows", "delete", "order", "--yes", node=voter).returncode == 0
        packages(voter, "delete", "used==1")
        eventually(lambda: not list(cluster.directory.glob("*/packages/used-1-*")), what="no folder")
        client.packages.remove("used")
        client.packages.add([make_wheel(tmp_path, "used", source("used.say", "'anew'"), version="2")])
        assert results(voter, workflow("used.say", on="w0")) == ["anew"]
        assert "used\t2\tinstalled\t" in packages(voter, "list")


@pytest.mark.parametrize(
    ("made", "said"),
    [
        ({"source": "import absent_library"}, transcribed("absent_library")),
        ({"source": source("http")}, transcribed("http")),
        ({"source": ""}, transcribed()),
        ({"requires": ["lib"]}, transcribed("lib")),
        (
            {"tag": "cp39-cp39-win_amd64"},
            transcribed("<platform>"),
        ),
    ],
)
def test_an_unusable_package_is_rejected_and_leaves_no_files(voter, tmp_path, made, said):
    with SyncClient(voter.address) as client:
        with pytest.raises(ApiError) as refused:
            client.packages.add([make_wheel(tmp_path, "bad", **made)])
        message = re.sub(r"cpython-\S+", "<platform>", normalize(str(refused.value)))
        assert message.replace(", <id>", "") == said
        assert "bad" not in [each.name for each in client.packages.list()]
    assert not list(voter.data_dir.glob("packages/bad*"))


def test_an_oversized_package_a_wrong_hash_and_a_worker_credential_are_rejected(cluster, voter, tmp_path):
    wheel = make_wheel(tmp_path, "big", source("big.say"))
    assert packages(cluster.nodes["w0"], "add", wheel, "--no-index", status=4) == transcribed()
    with zipfile.ZipFile(wheel, "a") as archive:
        archive.writestr("big/zeros", b"")
        archive.getinfo("big/zeros").file_size = 3 * 1024**3
    assert "unpacked_bytes_max" in packages(voter, "add", wheel, "--no-index", status=4)
    stored = voter.request("PUT", f"/v1/wheels/{wheel.name}", "no wheel")
    with pytest.raises(HTTPError) as refused:
        voter.request("POST", "/v1/packages", {"wheels": [stored | {"sha256": "0" * 64}]})
    with refused.value as answer:
        assert json.load(answer)["detail"] == transcribed()


def test_a_corrupt_stored_wheel_never_runs_and_adding_it_again_repairs_it(cluster, voter, tmp_path):
    wheel, late = make_wheel(tmp_path, "harmed", source("harmed.say")), cluster.nodes["w1"]
    late.stop()
    packages(voter, "add", wheel, "--no-index")
    change_a_byte(voter, wheel)
    late.start()
    eventually(lambda: "lacking" in states(voter, "harmed"), what="it is noticed")
    said = packages(voter, "show", "harmed")
    assert re.search(rf"{cluster.ids['w1']}.*{re.escape(wheel.name)}.*thaiyyal-node integrations add", said)
    assert not list(late.data_dir.glob("packages/harmed*"))
    assert "3 of 3" in packages(voter, "add", wheel, "--no-index")
    assert results(voter, workflow("harmed.say", on="w1")) == ["hello"]


def test_a_new_member_with_another_architecture_gets_tasks_once_it_has_a_build(tmp_path):
    def build(processor: str) -> None:
        make_wheel(
            tmp_path / "wheels",
            "native",
            source("native.say", repr(processor)),
            tag=f"py3-none-linux_{processor}",
        )

    with running_cluster(tmp_path / "cluster", voters=1, options=["--slots", "1"]) as cluster:
        voter = cluster.nodes["v0"]
        assert not (voter.data_dir / "packages").exists()
        build(platform.machine())
        packages(voter, "add", tmp_path / "wheels", "--no-index")
        cluster.env = {"_PYTHON_HOST_PLATFORM": "linux-s390x"}
        cluster.add("w0", options=["--labels", "name=w0"])
        eventually(lambda: "lacking" in states(voter, "native"), what="it has told")
        assert set(results(voter, workflow(*["native.say"] * 8))) == {platform.machine()}
        waiting = voter.request("POST", "/v1/executions", {"workflow": workflow("native.say", on="w0")})["id"]
        lack = rf"{cluster.ids['w0']}.*native 1\.0\.0.*cpython"
        [reason] = voter.request("GET", f"/v1/executions/{waiting}/why")["reasons"]
        assert (reason["code"], bool(re.search(lack, reason["text"]))) == ("no_package", True)
        assert re.search(lack, run_cli("doctor", "--json", node=voter).stdout)
        assert "--partial" in packages(voter, "add", tmp_path / "wheels", "--no-index", status=1)
        build("s390x")
        packages(voter, "add", tmp_path / "wheels", "--no-index")
        assert voter.request("GET", f"/v1/executions/{waiting}?wait_s=30", timeout_s=40)["node_results"] == {
            "s0": "s390x"
        }


def test_new_voters_fetch_wheels_repair_their_copies_and_continue_without_the_first_voter(tmp_path):
    wheel = make_wheel(tmp_path, "acme", source("acme.say"))
    with running_cluster(tmp_path / "cluster", voters=1, options=["--slots", "1"]) as cluster:
        first = cluster.nodes["v0"]
        packages(first, "add", wheel, "--no-index")
        second, _ = cluster.add("v1", options=["--labels", "name=v1"]), cluster.add("v2")
        cluster.wait_formed(voters=3, up=3)
        eventually(lambda: states(first, "acme") == ["ready"] * 3, what="all have it")
        stored = change_a_byte(second, wheel)
        shutil.rmtree(second.data_dir / "packages")
        first.stop()
        assert results(second, workflow("acme.say", on="v1")) == ["hello"]
        eventually(lambda: stored.read_bytes() == wheel.read_bytes(), what="a whole copy")
        packages(second, "delete", "acme")
        first.start()
        eventually(lambda: not list(cluster.directory.glob("*/packages/*")), what="no folder")


def test_an_encrypted_backup_restores_packages_that_another_user_can_run(tmp_path):
    options, env = ["--slots", "1", "--encrypt-payloads"], {VARIABLE: new_key_text(b"k" * 32)}
    with node(tmp_path / "old", *options, env=env) as old:
        packages(
            old, "add", make_wheel(tmp_path, "acme", source("acme.user", "str(os.getuid())")), "--no-index"
        )
        assert run_cli("cluster", "backup", str(tmp_path / "backup"), node=old).returncode == 0
    assert (
        run_cli(
            "cluster", "restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "new")
        ).returncode
        == 0
    )
    options += ["--runner-user", "nobody"] if os.geteuid() == 0 else []
    with node(tmp_path / "new", *options, env=env) as new:
        new.request("POST", "/v1/cluster/resume", {"repeat_writes": True})
        assert results(new, workflow("acme.user")) != ["0"]
