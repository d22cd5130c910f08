"""`thaiyyal-node debug dap` as editors start it: driven by VS Code's test client, and attached to real nodes."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import pytest

from cli.debugging.dap.arguments import AttachArguments, LaunchArguments
from tests.support.nodes import fork_server
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import ROOT, NodeProcess, node
from tests.support.rigs.dap_rig import (
    FIRST_LINE,
    NOWHERE,
    ORDER,
    Editor,
    Failed,
    computing,
    editor,
    flow,
    line_of,
    project,
    saved,
    step,
)
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(180)

MODULES: Final = ROOT / "build/tools/dap/node_modules"
NODE_JS: Final = shutil.which("node") if (MODULES / "@vscode/debugadapter-testsupport").is_dir() else None
EXTENSION: Final = ROOT / "deploy/vscode"
[DEBUGGER] = json.loads((EXTENSION / "package.json").read_text())["contributes"]["debuggers"]
PAY: Final = flow(
    "pay",
    [
        step("each", "for_each", items="{{ inputs.amounts }}"),
        computing("gross", "{total: item * 2}"),
        computing("charge", "input.total"),
        computing("sum", "sum(input.results)"),
    ],
    *("each:item gross", "gross charge", "each:done sum"),
)


@pytest.mark.skipif(
    NODE_JS is None,
    reason="no test client: npm install --prefix dap @vscode/debugadapter-testsupport in build/tools",
)
def test_the_vs_code_client_breaks_steps_back_enters_python_and_changes_a_variable(
    tmp_path: Path,
) -> None:
    file = project(tmp_path) / "order.json"
    lines = {each["id"]: line_of(file, each["id"]) for each in ORDER["nodes"]} | {"function": FIRST_LINE}
    command = [Path(sys.executable).with_name(DEBUGGER["runtime"]), " ".join(DEBUGGER["runtimeArgs"])]
    driven = subprocess.run(
        [
            NODE_JS,
            Path(__file__).with_name("dap_client") / "drive.cjs",
            MODULES,
            *command,
            tmp_path,
            json.dumps(lines),
        ],
        env=os.environ | {"THAIYYAL_NODE": NOWHERE},
        capture_output=True,
        text=True,
        timeout=170,
    )
    assert (driven.returncode, len(driven.stdout.splitlines())) == (0, 6), driven.stdout + driven.stderr


def test_the_extension_describes_what_the_adapter_takes() -> None:
    attributes = DEBUGGER["configurationAttributes"]
    assert set(attributes["launch"]["properties"]) == set(LaunchArguments.__struct_encode_fields__) - {
        "noDebug"
    }
    assert set(attributes["attach"]["properties"]) == set(AttachArguments.__struct_encode_fields__)
    for config in [
        *DEBUGGER["initialConfigurations"],
        *(each["body"] for each in DEBUGGER["configurationSnippets"]),
    ]:
        assert (
            config.keys() - {"type", "request", "name"} <= attributes[config["request"]]["properties"].keys()
        )
    assert (EXTENSION / "LICENSE").read_text() == (ROOT / "LICENSE").read_text()


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("npm"), reason="no npm")
@pytest.mark.timeout(600)
def test_vsce_packs_the_extension(tmp_path: Path) -> None:
    folder = shutil.copytree(EXTENSION, tmp_path / "vscode")
    subprocess.run(
        ["npm", "install", "--prefix", tmp_path / "vsce", "--ignore-scripts", "@vscode/vsce@4"], check=True
    )
    vsce = tmp_path / "vsce/node_modules/.bin/vsce"
    subprocess.run(
        [vsce, "package", "--allow-missing-repository", "--out", "thaiyyal.vsix"], cwd=folder, check=True
    )
    with zipfile.ZipFile(folder / "thaiyyal.vsix") as packed:
        names = {name.lower() for name in packed.namelist() if name.startswith("extension/")}
    assert names == {"extension/package.json", "extension/readme.md", "extension/license.txt"}


@contextmanager
def adapter(address: str) -> Iterator[tuple[Editor, Any]]:
    """Start `thaiyyal-node debug dap --node ADDRESS`, and yield a connected editor and the process."""
    ours, theirs = socket.socketpair()
    with ours:
        with theirs:
            streams = theirs.fileno(), theirs.fileno(), 2
            process = fork_server.start(
                [*fork_server.AS_SCRIPT, "debug", "dap", "--node", address],
                cwd=ROOT,
                env=dict(os.environ),
                streams=streams,
            )
        try:
            yield Editor(ours), process
        finally:
            if process.poll() is None:
                process.kill()
                process.wait()


def test_invalid_input_ends_the_adapter_with_a_reason_and_only_protocol_output() -> None:
    with adapter(NOWHERE) as (e, process):
        e.line.sendall(b"hello")
        assert "Content-Length" in e.event("output")["output"]
        assert (process.wait(60), e.line.recv(1)) == (2, b"")


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with node(tmp_path_factory.mktemp("dap") / "data") as made, made.client() as client:
        client.register_workflow(PAY)
        yield made


def test_attach_pauses_live_steps_as_threads_and_resumes_them_with_a_changed_input(
    running: NodeProcess, tmp_path: Path
) -> None:
    file = saved(tmp_path / "pay.json", PAY | {"nodes": [*PAY["nodes"], computing("new", "1")]})
    with running.client() as client, adapter(running.address) as (e, process):
        with pytest.raises(Failed, check=transcribed("nobody", "workflowId")):
            e.ask("attach", workflow=str(file), workflowId="nobody")
        e.begin("attach", {"workflow": str(file)})
        marks = e.mark(file, "charge", "new", condition="input.total > 2")
        assert [each["verified"] for each in marks] == [True, False]
        assert marks[1]["message"] == transcribed("new")
        e.ask("configurationDone")
        first = client.start(workflow_id="pay", inputs={"amounts": [1, 5]}).id
        assert (e.stop(), e.frames[0]["line"]) == ("charge[1]", line_of(file, "charge"))
        assert (e.frames[1]["name"], list(e.threads())) == (
            transcribed("each", 1),
            [transcribed("charge[1]", first)],
        )
        assert e.variables("Step") == {"input": '{"total": 10}', "item": "5", "index": "1"}
        assert e.value("node.gross.total + item") == "15"
        with pytest.raises(Failed, check=transcribed("input")):
            e.set("Step", "item", value="1")
        with pytest.raises(Failed, check=transcribed()):
            e.go("next")
        assert (e.set("Step", "input", "total", value="input.total * 10"), e.value("input.total")) == (
            "100",
            "100",
        )
        e.ask("continue", threadId=e.thread)
        assert (client.wait(first).final_output, e.threads()) == (102, {})

        second = client.start(
            workflow_id="pay", inputs={"amounts": [7], "scan": b"abc", "big": "x" * 2**21}
        ).id
        assert (e.stop(), e.variables("inputs")["scan"], e.value("inputs.scan")) == (
            "charge[0]",
            *["<3 bytes>"] * 2,
        )
        for _ in ("by the cluster", "by the adapter, as the input is changed"):
            assert e.set("Step", "input", "total", value="length(inputs.big)") == str(2**21)
        e.line.shutdown(socket.SHUT_WR)
        assert (process.wait(60), client.breakpoints.list(), client.wait(second).final_output) == (0, (), 14)

    with running.client() as client, adapter(running.address) as (e, process):
        e.begin("attach", {"workflow": str(file)})
        e.mark(file, "sum")
        assert len(client.breakpoints.list()) == 1
        process.terminate()
        assert (process.wait(60), client.breakpoints.list()) == (0, ())

    with editor() as e:
        e.begin("launch", {"execution": first, "node": running.address})
        saved(file, PAY)
        e.mark(file, "charge", "sum", condition="input.total != 2")
        e.ask("configurationDone")
        assert (e.stop(), e.value("input.total")) == ("charge[1]", "100")
        assert e.said.splitlines()[-1] == transcribed()


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_a_long_attach_survives_a_failover_and_steps_resume_after_the_adapter_is_killed(
    tmp_path: Path,
) -> None:
    file = saved(tmp_path / "pay.json", PAY)
    with running_cluster(tmp_path / "cluster") as cluster, cluster.client() as client:
        client.register_workflow(PAY)
        leader = cluster.leader()
        addresses = sorted(
            (each.address for each in cluster.alive()), key=lambda each: each != leader.address
        )
        with adapter(",".join(addresses)) as (e, process):
            e.begin("attach", {"workflow": str(file)})
            e.mark(file, "sum")
            e.ask("configurationDone")
            first = client.start(workflow_id="pay", inputs={"amounts": [1]}).id
            assert e.stop() == "sum"
            [added] = client.breakpoints.list()
            leader.kill()
            cluster.leader()
            ends = {added.expires_at}
            eventually(
                lambda: ends.add(client.breakpoints.get(added.id).expires_at) or len(ends) > 4,
                what="four extensions",
                every_s=1,
            )
            assert (e.value("input.results"), list(e.threads())) == ("[2]", [transcribed("sum", first)])
            e.ask("continue", threadId=e.thread)
            assert client.wait(first).final_output == 2
            second = client.start(workflow_id="pay", inputs={"amounts": [2]}).id
            assert e.stop() == "sum"
            process.kill()
            assert (client.wait(second, timeout_s=90).final_output, client.breakpoints.list()) == (4, ())
