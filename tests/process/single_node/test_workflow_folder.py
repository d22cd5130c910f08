"""`workflows export`, `plan` and `apply` at a real node; each test has a tenant of its own."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from cli.main import main
from cli.workflows import folder_sync
from cli.workflows.folder_plan import make_plan
from tests.support.nodes.node_process import NodeProcess, node
from tests.support.system.ssh_keys import Key
from tests.transcripts import Transcribed, note_command, transcribed
from thaiyyal.client import Client, SyncClient

Run = Callable[..., str]
TENANTS = count()
NEEDS_N = {"inputs": {"n": {"type": "number", "required": True}}}


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with node(tmp_path_factory.mktemp("folder") / "data", "--slots", "1") as process:
        yield process


@pytest.fixture
def run(
    running: NodeProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Run:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("THAIYYAL_NODE", running.address)
    monkeypatch.setenv("THAIYYAL_TENANT", f"t{next(TENANTS)}")
    Path("w").mkdir()

    def said(line: str, status: int = 0, *, group: str = "workflows") -> str:
        words = line.split()
        with pytest.raises(SystemExit) as ended:
            main(words if words[0] in ("plan", "apply") else [group, *words])
        out, err = capsys.readouterr()
        assert ended.value.code == status, out + err
        if "--json" in line:
            return out
        text = re.sub(r"local:\S+", "<login>", out + err)
        note_command([group], text)
        return text

    return said


@pytest.fixture
def client(running: NodeProcess, run: Run) -> Iterator[SyncClient]:
    with running.client() as connected:
        yield connected


def flow(value: int, **top: Any) -> dict[str, Any]:
    return {"language": 2, "nodes": [{"id": "a", "type": "number", "data": {"value": value}}], **top}


def caller(**inputs: int) -> dict[str, Any]:
    step = {"id": "call", "type": "sub_workflow", "data": {"workflow_id": "order", "inputs": inputs}}
    return {"language": 2, "nodes": [step]}


def write(**files: Any) -> None:
    for id, content in files.items():
        Path(f"w/{id}.json").write_text(json.dumps(content))


def states(run: Run, options: str = "") -> dict[str, str]:
    items = json.loads(run(f"plan w --json {options}"))["workflows"]
    return {each["id"]: each["state"] for each in items if each["state"] != "unchanged"}


def test_plan_is_empty_after_apply_and_shows_a_later_manual_change(run: Run, client: SyncClient) -> None:
    write(order=flow(1), package={"name": "no workflow"})
    yaml = "language: 1\r\nnodes:\r\n- {type: number, id: a, data: {value: 1.50}}\r\n_f: {name: x, $bytes: AA==}\r\n"
    Path("w/refund.YML").write_bytes(yaml.encode("utf-8-sig"))
    assert run("plan w --check", 1) == transcribed("order", "refund")
    assert run("apply w --reason c0ffee") == transcribed("order@1")
    assert client.releases.labels("order").moves[0].reason == "c0ffee"
    assert states(run, "--check") == {}

    client.register_workflow(flow(2), workflow_id="order")
    assert states(run) == {"order": "changed_by_hand"}
    assert run("diff order@1 order") == transcribed("data.value", "- 1\n    + 2")
    assert run("apply w", 1) == transcribed(2)
    assert run("apply w --force") == transcribed("order@1")
    assert states(run) == {}

    write(order=flow(1, _notes=[{"id": "n", "text": "hello"}]))
    assert states(run) == {"order": "redrawn"}
    assert run("apply w") == transcribed("order@1")
    assert run("apply w --on code=42") == transcribed("order@3")
    assert states(run, "--on code=42") == {}


def test_exporting_a_manual_change_adopts_it_into_the_file(run: Run, client: SyncClient) -> None:
    write(order=flow(1))
    run("apply w")
    client.register_workflow(flow(2), workflow_id="order", name="Orders")
    assert "--force" in run("export w", 1)
    run("export w order --force")
    assert Path("w/order.json").read_text() == json.dumps(flow(2))
    run("apply w")
    for value in (3, 4):
        write(order=flow(value))
        assert run("apply w --stage") == transcribed(f"order@{value}")
    run("plan w --stage --check")
    assert states(run) == {"order": "held"}
    assert run("apply w") == transcribed("order@4")
    assert client.get_workflow("order").name == "Orders"


def test_export_writes_all_pages_with_portable_file_names(run: Run, client: SyncClient) -> None:
    for id in ("Order", "order", "a:b", ".x", "con", "v1.json", *(f"n{n}" for n in range(96))):
        client.register_workflow(flow(1, workflow_id="other"), workflow_id=id)
    assert re.search(r"\b102\b", run("export w"))
    names = {path.stem for path in Path("w").glob("[!n]*")}
    assert names == {"%4Frder", "order", "a%3Ab", "%2Ex", "%63on", "v1.json"}
    assert run("plan w --prune --project p --check") == transcribed(102)


def test_apply_neither_undoes_a_rollback_nor_interrupts_a_release(run: Run, client: SyncClient) -> None:
    for value in (1, 2):
        write(order=flow(value))
        run("apply w")
    run("rollback order")
    assert run("apply w --force") == transcribed("order")
    run("plan w --check", 1)
    write(order=flow(3))
    run("apply w --stage")
    run("release order@3 --steps 5%,100%")
    assert run("apply w") == transcribed("order")
    write(order=flow(4))
    assert run("apply w --force", 1) == transcribed("order@3")
    assert run("apply w --stage") == transcribed("order@4")
    assert client.get_workflow("order").version == 1


def test_a_breaking_change_is_rejected_unless_the_folder_fixes_its_callers(run: Run) -> None:
    write(order=flow(1), checkout=caller())
    run("apply w")
    write(order=flow(1, **NEEDS_N))
    assert run("diff order w/order.json") == transcribed("checkout@1", "call")
    assert run("apply w", 1) == transcribed("checkout@1")
    write(checkout=caller(m=1))
    assert run("apply w", 1) == transcribed("checkout.json")
    write(checkout=caller(n=1))
    assert run("apply w") == transcribed("order@2", "checkout@2")


@pytest.mark.parametrize(
    ("name", "content", "why"),
    [
        ("z.json", '{"nodes": [{"id": "a", "type": "nmber"}]}', transcribed("z.json:1:")),
        ("z.json", "<<<<<<< HEAD", transcribed("z.json")),
        ("z.json", '{"nodes": [], "n": 1e999}', transcribed("z.json")),
        ("z.json", '{"nodes": ' + "[" * 400 + "]" * 400 + "}", transcribed("z.json")),
        ("order.yaml", "nodes: []", transcribed("order.yaml", "order.json")),
        ("order copy.json", '{"nodes": []}', transcribed("order copy.json")),
    ],
    ids=range(6),
)
def test_one_bad_file_keeps_all_from_being_sent(
    run: Run, client: SyncClient, name: str, content: str, why: Transcribed
) -> None:
    write(order=flow(1))
    Path("w", name).write_text(content)
    assert run("apply w --force", 1) == why
    assert client.list_workflows()[0] == ()


def test_prune_deletes_nothing_by_mistake(run: Run, client: SyncClient) -> None:
    client.register_workflow(flow(1), workflow_id="order")
    client.projects.assign("p", [("workflow", "order")])
    assert run("apply w --prune --project p --force", 2) == transcribed()
    assert "does not exist" in run("apply ww --prune --project p --force", 2)
    write(checkout=caller())
    assert run("apply w --prune --project p", 1) == transcribed()
    run("apply w")
    run("set nightly --workflow order --every 1d", group="schedules")
    assert run("apply w --prune --project p", 1) == transcribed("checkout", "nightly")
    run("delete nightly", group="schedules")
    write(checkout=flow(1), order={"nods": []})
    assert run("apply w --prune --project p --force", 1) == transcribed("nodes")
    Path("w/old").mkdir()
    moved = Path("w/order.json").rename("w/old/order.json")
    assert run("apply w --prune --project p", 1) == transcribed()
    Path("w/old/eu").mkdir()
    for name in ("w/old/eu/order.json", "w/order.json.txt"):
        moved = moved.rename(name)
        assert run("apply w --prune --project p", 1) == transcribed(name)
    moved.unlink()
    assert run("apply w --prune --project p") == transcribed("order")
    assert [each.id for each in client.list_workflows()[0]] == ["checkout"]


def test_a_file_that_was_registered_under_another_id_is_not_doubled(run: Run, client: SyncClient) -> None:
    write(Order=flow(1))
    run("register w/Order.json")
    for line in ("apply w", "export w"):
        assert run(line, 1) == transcribed("order")
    run("apply w --force")
    assert run("export w order") == transcribed(1)
    write(pay=flow(1, workflow_id="payment"))
    client.register_workflow(flow(1, workflow_id="payment"))
    assert run("apply w --prune --project p", 1) == transcribed("payment")


def test_export_warns_about_a_staged_workflow_that_apply_would_make_live(
    run: Run, client: SyncClient
) -> None:
    client.register_workflow(flow(1), workflow_id="draft", stage=True)
    assert run("export w") == transcribed("draft")


def test_nothing_is_sent_to_a_cluster_that_changed_since_the_plan(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def overtaken(client: Client, *arguments: Any) -> Any:
        items = await make_plan(client, *arguments)
        await client.register_workflow(flow(9), workflow_id="b")
        return items

    write(a=flow(1), b=flow(1))
    monkeypatch.setattr(folder_sync, "make_plan", overtaken)
    assert run("apply w --force", 1) == transcribed("b")
    run("show a", 4)


def test_a_change_in_the_middle_of_an_apply_is_not_written_over(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    register = Client.register_workflow

    async def overtaken(client: Client, *arguments: Any, **options: Any) -> Any:
        await register(client, flow(9), workflow_id="b")
        return await register(client, *arguments, **options)

    write(a=flow(1), b=flow(1))
    monkeypatch.setattr(Client, "register_workflow", overtaken)
    assert [each["result"] for each in json.loads(run("apply w --json", 4))["workflows"]] == [
        "live",
        "not_done",
    ]


def test_signatures_beside_a_file_go_with_it(run: Run, client: SyncClient, tmp_path: Path) -> None:
    write(order=flow(1, workflow_id="order"))
    for name, ending in (("ann", "sig"), ("bob", "bob.sig")):
        signature = Key(tmp_path / name).sign(Path("w/order.json").read_bytes())
        Path(f"w/order.json.{ending}").write_text(signature)
        run(f"keys create {name} {name}.pub", group="access")
        run("apply w")
    assert sorted(client.get_workflow("order").signers) == ["ann", "bob"]
    assert run("apply w --on code=1", 1) == transcribed()
    write(order=flow(2, workflow_id="order"))
    assert "w/order.json.bob.sig" in run("apply w", 4)


def test_a_workflow_that_waits_for_approval_blocks_only_its_callers(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = json.loads(run("tokens create ci --role author --json", group="access"))["text"]
    Path("rule.cedar").write_text(
        '@id("orders") @agree("1 of role:admin") forbid (principal, action == Action::"workflows:write", '
        'resource == Workflow::"order") unless { principal in Role::"admin" };'
    )
    run("rules set rule.cedar", group="access")
    write(checkout=caller(), order=flow(1), refund=flow(1))
    with monkeypatch.context() as pipeline:
        pipeline.setenv("THAIYYAL_API_TOKEN", token)
        items = json.loads(run("apply w --json", 7))["workflows"]
    assert [each["result"] for each in items] == ["not_done", "waits", "live"]
    run(f"approve {items[1]['request']}", group="approvals")
    run(f"wait {items[1]['request']}", group="approvals")
    assert states(run) == {"checkout": "new"}

    write(order=flow(2))
    run("register w/order.json")
    assert run("plan w") == transcribed("order")
    monkeypatch.setenv("THAIYYAL_API_TOKEN", token)
    checkout = json.loads(run("apply w --json", 7))["workflows"][0]
    # An unchanged workflow does not block its callers.
    assert (checkout["id"], checkout["result"]) == ("checkout", "live")
