"""Tests `deploy`, and code workflows in a project, on a node that runs their code in host processes."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cli.project import steps_package
from tests.features.project.test_apply import as_author, run, write
from tests.process.cluster.test_project_apply import flow, ok
from tests.process.single_node.test_project_dev import dev
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node, run_cli
from tests.support.samples.wheels import make_wheel
from tests.waiting import eventually

pytestmark = [pytest.mark.shard("code"), pytest.mark.timeout(300)]

SHOP = """import asyncio
from thaiyyal import step_type, workflow

@step_type("price", effect="pure")
def price(*, item: str) -> float:
    return 4.5

@step_type("charge", effect="write")
def charge(*, order: int, amount: float, ctx) -> str:
    return f"paid {amount} for {order}"

@workflow("order")
async def order(ctx, order_id: int, items: list[str]) -> str:
    prices = await asyncio.gather(*(ctx.call(price, item=item) for item in items))
    if sum(prices) > 1000 and not (await ctx.approval(title="Large order")).approved:
        return "rejected"
    receipt = await ctx.call(charge, order=order_id, amount=sum(prices))
    async with asyncio.timeout(3 * 86400):
        await ctx.signal("delivered")
    return receipt
"""


def notifier(id: str, result: str = "1", head: str = "") -> str:
    """Return a file whose workflow returns the result of its step `notify`. The workflow starts on line 9."""
    return (
        f"{head}\nfrom thaiyyal import step_type, workflow\n\n"
        f'@step_type("notify", effect="pure")\ndef notify():\n    return {result}\n\n'
        f'@workflow("{id}")\nasync def main(ctx):\n    return await ctx.call(notify)\n'
    )


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("THAIYYAL_CACHE", str(tmp_path / "cache"))


@pytest.fixture
def node(tmp_path: Path) -> Iterator[EmbeddedNode]:
    with embedded_node(tmp_path / "data") as running:
        yield running


def result(node: Any, id: str, **inputs: object) -> Any:
    with node.client() as client:
        return client.run(workflow_id=id, inputs=inputs).final_output


def start_order(node: EmbeddedNode) -> str:
    return ok(
        node.cli("run", "--id", "order", "-i", "order_id=7", "-i", 'items=["tea"]', "--no-wait")
    ).strip()


def deliver(node: EmbeddedNode, execution: str) -> Any:
    with node.client() as client:
        client.signal(execution, "delivered")
        return client.wait(execution).final_output


def test_executions_finish_on_their_own_code_after_deployments_pruning_and_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(steps_package, "versions_max", 2)
    write({"shop.py": SHOP})
    with embedded_node(tmp_path / "data") as node:
        assert run(node, "deploy", "shop.py") == {"order": "live", "code code-shop": "applied"}
        Path("shop.py").write_text(SHOP, "utf-8-sig", newline="\r\n")
        assert run(node, "deploy", "shop.py") == {}
        execution = start_order(node)
        for number in range(2, 6):
            write({"shop.py": notifier("order", str(number))})
            ok(node.cli("deploy", "shop.py", "--prune"))
            if number == 2:  # An ended execution needs its code for a retry or a fork.
                assert result(node, "order") == 2
                with node.client() as client:
                    eventually(lambda: client.packages.get(client.packages.list()[0].pin).in_history)
        with node.client() as client:
            assert [each.version[0] for each in client.packages.list()] == ["5", "4", "2", "1"]
    shutil.rmtree(tmp_path / "data/packages")
    with embedded_node(tmp_path / "data") as node:
        assert result(node, "order") == 5
        assert [each.name[:11] for each in (tmp_path / "data/packages").glob("code-*")] == ["code-shop-5"]
        assert deliver(node, execution) == "paid 4.5 for 7"


def test_a_staged_version_is_released_and_rolled_back(node: EmbeddedNode) -> None:
    write({"a.py": notifier("a")})
    ok(node.cli("deploy", "a.py"))
    write({"a.py": notifier("a", "2")})
    assert "+    return 2" in ok(node.cli("workflows", "diff", "a", "a.py"))
    assert run(node, "deploy", "a.py", "--stage", "--reason", "two")["a"] == "held"
    assert (run(node, "deploy", "a.py", "--stage"), result(node, "a")) == ({}, 1)
    assert (run(node, "deploy", "a.py"), result(node, "a")) == ({"a": "live"}, 2)
    ok(node.cli("workflows", "rollback", "a"))
    assert (run(node, "deploy", "a.py", field="state"), result(node, "a")) == ({"a": "turned_back"}, 1)
    assert "    return 1\n" in ok(node.cli("workflows", "show", "a"))
    assert ok(node.cli("integrations", "list")).count("code-a") == 1


def test_the_environment_of_the_shell_is_not_stored_in_a_definition(node: EmbeddedNode, monkeypatch) -> None:
    monkeypatch.setenv("SHOP_TOKEN", "hunter2")
    lines = [
        "import os, thaiyyal",
        "TOKEN = os.environ.get('SHOP_TOKEN', 'unset')",
        "@thaiyyal.workflow",
        "async def token(ctx): return await ctx.call('set', values={'token': TOKEN})",
    ]
    write({"tokens.py": "\n".join(lines)})
    ok(node.cli("deploy", "tokens.py"))
    assert result(node, "token") == {"token": "unset"}


def test_the_steps_of_a_file_are_private_to_its_workflows(node: EmbeddedNode, tmp_path: Path) -> None:
    write({"a.py": notifier("a", "'a'"), "b.py": notifier("b", "'b'")})
    ok(node.cli("deploy", "."))
    with node.client() as client:
        assert not client.validate(flow("notify"))["valid"]
        step = "from thaiyyal import step_type\n@step_type('notify', effect='pure')\ndef f(): return 'shared'"
        client.packages.add([make_wheel(tmp_path, "acme", step)])
        assert client.run(flow("notify")).final_output == "shared"
    write({"a.py": notifier("a", "'new'")})
    assert run(node, "deploy", "a.py", "b.py") == {"a": "live", "code code-a": "applied"}
    assert (result(node, "a"), result(node, "b")) == ("new", "b")


def test_an_imported_workflow_belongs_to_the_package_of_its_own_file(node: EmbeddedNode) -> None:
    parent = 'import b\nfrom thaiyyal import workflow\n@workflow("a")\nasync def a(ctx):\n'
    write({"a.py": parent + "    return await ctx.child(b.main)\n", "b.py": notifier("b", "7")})
    ok(node.cli("deploy", "a.py"))
    assert (result(node, "a"), run(node, "deploy", "b.py"), run(node, "deploy", "b.py", "a.py")) == (
        7,
        {},
        {},
    )


def test_versions_share_their_libraries_and_retain_the_library_versions(
    node: EmbeddedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def deploy(text: str) -> Any:
        write({"a.py": notifier("a", f"[{text!r}, rates.RATE]", "import rates")})
        ok(node.cli("deploy", "a.py"))
        return result(node, "a")

    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("UV_FIND_LINKS", str(tmp_path / "wheels"))
    write({"requirements.txt": "rates"})
    make_wheel(tmp_path / "wheels", "rates", "RATE = 1", has_steps=False)
    assert deploy("first") == ["first", 1]
    make_wheel(tmp_path / "wheels", "rates", "RATE = 2", version="2.0", has_steps=False)
    assert deploy("second") == ["second", 1]
    copies = list((tmp_path / "data/packages").glob("code-a-*/rates/__init__.py"))
    assert (len(copies), len({each.stat().st_ino for each in copies})) == (2, 1)
    write({"requirements.txt": "rates>=2"})
    assert deploy("second") == ["second", 2]
    write({"requirements.txt": "rates>=3"})
    done = node.cli("deploy", "a.py")
    assert (done.returncode, "requirements.txt: " in done.stderr) == (1, True)


@pytest.mark.parametrize(
    ("files", "place", "advice"),
    [
        ({"a.py": notifier("a", "(")}, "a.py:6: ", "SyntaxError"),
        ({"a.py": notifier("a", head="import yaml")}, "a.py:1: ", "requirements.txt"),
        ({"a.py": notifier("a", "1\n    import yaml")}, "a.py:7: ", "requirements.txt"),
        ({"a.py": notifier("a", head="import rates"), "rates.py": "\n1 / 0"}, "rates.py:2: ", "Zero"),
        ({"a.py": notifier("a").replace("call(notify)", "call('htp')")}, "a.py:10:", "http"),
        ({"a.py": notifier("a").replace('"a"', '"a", policy={"nope": 1}')}, "a.py:9:", "nope"),
        (
            {"a.py": notifier("a").replace("call(notify)", "approval(needed=ctx.random().randint(1, 2))")},
            "a.py:10:",
            "needed: must be a literal",
        ),
        ({"a.py": notifier("a"), "b.py": notifier("a")}, "b.py:9: ", "a.py"),
        ({"a.py": "x = 1"}, "a.py: ", "@workflow"),
    ],
)
def test_an_error_has_its_file_and_line_and_nothing_is_changed(
    node: EmbeddedNode, files: dict[str, object], place: str, advice: str
) -> None:
    write(files)
    done = node.cli("deploy", *(name for name in files if name != "rates.py"))
    assert (done.returncode, place in done.stderr, advice in done.stderr) == (1, True, True), done.stderr
    with node.client() as client:
        assert (client.packages.list(), list(client.list_workflows()[0])) == ((), [])
    if "b.py" not in files:
        done = run_cli("validate", "a.py")
        assert (done.returncode, place.strip() in done.stdout) == (1, True), done.stdout


def test_an_author_cannot_add_code_but_registers_code_that_is_there(node: EmbeddedNode) -> None:
    author = as_author(node.new_tenant())
    write({"a.py": notifier("a")})
    done = author.cli("deploy", "a.py")
    assert (done.returncode, "code:deploy" in done.stderr, "--deploy" in done.stderr) == (4, True, True)
    ok(node.cli("deploy", "a.py"))
    assert (run(author, "deploy", "a.py"), result(author, "a")) == ({"a": "live"}, 1)


def test_a_registration_that_needs_approval_waits(node: EmbeddedNode) -> None:
    tenant = node.new_tenant()
    with tenant.client() as client:
        client.access.put_rules(
            '@id("a") @agree("1 of role:admin") forbid (principal, action == Action::"workflows:write", '
            'resource == Workflow::"a") unless { principal in Role::"admin" };'
        )
    write({"a.py": notifier("a"), "b.py": notifier("b")})
    ok(node.cli("deploy", "."))
    assert run(as_author(tenant), "deploy", ".", status=7) == {"a": "waits", "b": "live"}


def test_a_project_uses_its_libraries_on_a_node_and_in_a_local_run(
    node: EmbeddedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("UV_FIND_LINKS", str(tmp_path / "wheels"))
    make_wheel(tmp_path / "wheels", "rates", "RATE = 19", has_steps=False)
    write(
        {"thaiyyal.toml": "", "steps/_tax.py": "from rates import RATE", "workflows/b.json": flow("notify")}
    )
    write({"workflows/eu/a.py": notifier("a", "RATE", "from steps._tax import RATE")})
    assert "steps/_tax.py:1: " in node.cli("apply").stderr
    write({"pyproject.toml": '[project]\ndependencies = ["rates"]'})
    assert json.loads(ok(run_cli("run", "workflows/eu/a.py", "--local", "--json")))["final_output"] == 19
    ok(node.cli("apply"))
    assert (result(node, "a"), result(node, "b")) == (19, 19)


def test_a_step_reads_its_data_files_on_a_node_and_in_a_local_run(node: EmbeddedNode) -> None:
    read = '(Path(__file__).parent / "rates.json").read_text() + PLANS'
    head = "from pathlib import Path\nfrom shared.plans import PLANS"
    plans = (
        'from importlib.resources import files\nPLANS = files("shared").joinpath("plans.json").read_text()'
    )
    write({"thaiyyal.toml": "", "shared/plans.py": plans, "shared/plans.json": "1"})
    write({"workflows/a.py": notifier("a", read, head), "workflows/rates.json": "2"})
    ok(run_cli("validate"))
    assert json.loads(ok(run_cli("run", "workflows/a.py", "--local", "--json")))["final_output"] == "21"
    ok(node.cli("apply"))
    assert result(node, "a") == "21"
    write({".gitignore": "rates.json"})
    assert "workflows/rates.json is not deployed" in ok(node.cli("apply"))
    with node.client() as client:
        error = client.wait(client.start(workflow_id="a").id).error
    assert error is not None
    assert "workflows/rates.json was not deployed" in error.message
    assert error.message.endswith(": shared/plans.json")


def test_a_new_project_has_a_code_workflow_that_apply_and_prune_manage(
    node: EmbeddedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    ok(run_cli("init", "shop"))
    monkeypatch.chdir("shop")
    assert run(node, "apply")["shop-fulfilment"] == "live"
    ok(node.cli("plan", "--check"))
    with node.client() as client:
        execution = client.start(workflow_id="shop-fulfilment", inputs={"prices": [20, 5]}).id
    assert deliver(node, execution) == "delivered, 25.00 EUR due"
    exported = json.loads(ok(node.cli("workflows", "export", "workflows", "--json")))
    assert [each["id"] for each in exported["workflows"]] == ["shop-order"]
    assert node.cli("apply", "workflows", "--prune").returncode == 1
    Path("workflows/fulfilment.py").unlink()
    assert run(node, "apply", "--prune")["shop-fulfilment"] == "deleted"


def test_dev_deploys_a_file_whenever_it_or_one_of_its_imports_is_saved() -> None:
    write({"a.py": notifier("a", "rates.RATE", "import rates"), "rates.py": "RATE = 1"})
    with dev(Path.cwd(), "a.py") as node:
        assert node.result("a") == 1
        write({"rates.py": "RATE = ("})
        node.wait_for("rates.py:1: SyntaxError")
        write({"rates.py": "RATE = 2"})
        eventually(lambda: node.result("a") == 2)
        write({"rates.py": "RATE = 3"})
        eventually(lambda: node.result("a") == 3)
        total = 'sum(int(each.read_text()) for each in Path(__file__).with_name("data").iterdir())'
        write({"data/first": "4", "rates.py": f"from pathlib import Path\nRATE = {total}"})
        eventually(lambda: node.result("a") == 4)
        write({"data/first": "5"})
        eventually(lambda: node.result("a") == 5)
        write({"data/second": "1"})
        eventually(lambda: node.result("a") == 6)


PAYMENTS = """from thaiyyal import HttpConnection, SqliteConnection, step_type, workflow

@step_type
def charge(*, connection: HttpConnection): ...

@step_type
def mark(*, connection: SqliteConnection): ...

@workflow("payments")
async def payments(ctx):
    await ctx.call(charge, connection="pay")
    await ctx.call(charge, connection="payy")
    await ctx.call(mark, connection="pay")
"""


def test_a_missing_connection_and_one_of_another_type_get_warnings(node: EmbeddedNode) -> None:
    with node.client() as client:
        client.connections.set("pay", {"base_url": "https://pay.invalid"}, type="http")
    write({"payments.py": PAYMENTS})
    done = node.cli("deploy", "payments.py")
    ok(done)
    missing, mistyped = (line for line in done.stderr.splitlines() if "the connection" in line)
    assert "payments.py:12" in missing
    assert "payy does not exist" in missing
    assert "pay is of type http, not sqlite" in mistyped
