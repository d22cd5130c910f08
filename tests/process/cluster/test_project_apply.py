"""`apply` and `sync_project` for a project with Python steps, an integration and secrets."""

from __future__ import annotations

import asyncio
import json
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cli.project import local_validation, steps_package
from cli.project.layout import Project
from cli.project.sync import CODE_NOT_DEPLOYED, ProblemLine, sync_project
from cli.workflows.registered_definitions import RegisteredDefinitions
from tests.features.integrations.connections.rig import echoing, key_file
from tests.features.project.test_apply import write
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node, run_cli
from tests.waiting import eventually
from thaiyyal.client import ApiError, Client, ExecutionFailed

pytestmark = pytest.mark.timeout(300)

STEP = """from thaiyyal import step_type

from steps._rates import RATE


@step_type("shop.tax", effect="pure")
def tax(*, net: int) -> int:
    return net * RATE
"""
LINES = """import asyncio
from thaiyyal import Event, trigger

@trigger("shop.once")
async def once(*, topic: str, position: str | None):
    if position is None:
        yield Event({}, position="1")
    await asyncio.sleep(3600)
"""


def flow(type: str, **data: object) -> dict[str, object]:
    return {"language": 2, "nodes": [{"id": "a", "type": type, "data": data}]}


def api_connection(url: str, place: str) -> str:
    fields = f'base_url = "{url}"\ntoken = "{{{{ secrets.TOKEN }}}}"\nallow = ["{place}"]\n'
    return f'name = "shop"\n[connections.api]\ntype = "http"\n{fields}'


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    write({"thaiyyal.toml": 'name = "shop"', "steps/tax.py": STEP, "steps/_rates.py": "RATE = 1"})
    write({"workflows/tax.json": flow("shop.tax", net=10)})
    return Project(tmp_path / "shop")


@pytest.fixture
def node(tmp_path: Path) -> Iterator[EmbeddedNode]:
    with embedded_node(tmp_path / "data", "--allow-http", *key_file(tmp_path / "key")) as running:
        yield running


def ok(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_a_project_runs_on_three_nodes_and_a_step_changes_while_one_is_dead(tmp_path: Path) -> None:
    options = ["--allow-http", *key_file(tmp_path / "key")]
    with echoing() as service, running_cluster(tmp_path / "nodes", options=options) as cluster:
        database = '[connections.db]\ntype = "sqlite"\npath = "shop.db"\nmode = "create"\n'
        write(
            {
                "thaiyyal.toml": api_connection(service.url, service.place) + database,
                "workflows/query.json": flow("sqlite.query", connection="db", sql="select 42 as n"),
                "workflows/call.json": flow("http", client="api", url="/"),
            }
        )
        nodes = ["--node", ",".join(each.address for each in cluster.alive())]
        assert json.loads(ok(run_cli("plan", "--json", *nodes)))["missing_secrets"] == ["TOKEN"]
        ok(run_cli("apply", *nodes))
        ok(run_cli("secrets", "set", "TOKEN", *nodes, stdin="hush-hush-hush-hush"))
        ok(run_cli("plan", "--check", *nodes))
        with cluster.client() as client:
            assert client.run(workflow_id="query").final_output["rows"] == [{"n": 42}]
            assert "hush" not in json.dumps(client.run(workflow_id="call").raw)
            assert service.logins == ["Bearer hush-hush-hush-hush"]
            assert client.run(workflow_id="tax").final_output == 10

            dead = cluster.leader()
            dead.kill()
            write({"steps/_rates.py": "RATE = 2"})
            ok(run_cli("apply", *nodes))
            assert client.run(workflow_id="tax").final_output == 20
            assert client.run(workflow_id="tax", version=1).final_output == 10
            dead.start()
            eventually(
                lambda: {each.state for each in client.packages.get("project-shop").nodes} == {"ready"}
            )


def test_a_renamed_project_keeps_its_code_but_another_project_cannot_take_it(node: EmbeddedNode) -> None:
    code = "from thaiyyal import workflow\n\n@workflow('one')\nasync def one(ctx):\n    return 1\n"
    write({"workflows/one.py": code})
    ok(node.cli("apply"))
    write({"thaiyyal.toml": 'name = "store"'})
    assert 'set name = "shop"' in node.cli("apply").stderr
    write({"thaiyyal.toml": 'name = "store"\nid = "shop"', "steps/_rates.py": "RATE = 2"})
    ok(node.cli("apply", "--prune"))
    ok(node.cli("plan", "--check"))
    with node.client() as client:
        assert client.run(workflow_id="tax").final_output == 20
        assert client.run(workflow_id="one").final_output == 1
        assert {each.name for each in client.packages.list()} == {"project-shop"}


def test_a_workflow_is_checked_against_steps_that_the_cluster_lacks(node: EmbeddedNode) -> None:
    write({"workflows/tax.json": flow("shop.tax", net="ten")})
    done = node.cli("apply")
    assert (done.returncode, "workflows/tax.json:8:" in done.stderr) == (1, True)
    assert node.request("GET", "/v1/packages")["packages"] == []

    write({"workflows/tax.json": flow("shop.tax", net=10)})
    ok(node.cli("apply"))
    write({"steps/tax.py": STEP.replace("shop.tax", "shop.vat")})
    assert node.cli("apply").returncode == 1  # The old version, which has the step, must not be used.
    write({"steps/tax.py": ""})
    assert "workflows/tax.json:6:" in node.cli("plan").stderr
    Path("steps/tax.py").unlink()
    done = node.cli("plan", "--check")
    assert (done.returncode, "workflows/tax.json:6:" in done.stderr) == (1, True)


def test_a_connection_changes_its_database_or_type_only_with_force(
    node: EmbeddedNode, project: Project
) -> None:
    async def sync() -> list[str]:
        async with node.async_client() as client:
            return await sync_project(client, moved)

    write({"thaiyyal.toml": 'name = "shop"\n[connections.api]\ntype = "sqlite"\npath = "shop.db"\n'})
    write({"steps/rates.csv": ""})
    assert "includes the file steps/rates.csv" in ok(node.cli("plan"))
    ok(node.cli("apply"))
    moved = Project(project.root.rename(project.root.with_name("moved")))
    done = node.cli("apply")
    assert (done.returncode, str(moved.root / "shop.db") in done.stderr) == (1, True)
    assert asyncio.run(sync()) == ["connection api: updated"]
    write({"thaiyyal.toml": api_connection("https://api.example.com", "api.example.com:443")})
    assert "stored secrets would be lost" in node.cli("plan").stderr
    assert node.cli("apply").returncode == 1
    ok(node.cli("apply", "--force"))


async def test_a_broken_step_is_reported_and_the_last_good_version_runs(
    node: EmbeddedNode, project: Project
) -> None:
    async with node.async_client() as client:
        await sync_project(client, project)
        for name, content, line in (
            ("steps/_rates.py", "\nRATE = (", 2),
            ("steps/_rates.py", "\n\nRATE = 1 / 0", 3),
            ("steps/_rates.py", "import jsonschema", 1),  # The node has it, but deployed code does not.
        ):
            write({name: content})
            problem, consequence = await sync_project(client, project)
            assert isinstance(problem, ProblemLine)
            assert consequence == CODE_NOT_DEPLOYED
            assert problem.startswith(f"{name}:{line}: ")
        assert (await client.run(workflow_id="tax")).final_output == 10
        write({"steps/_rates.py": "RATE = 1"})
        assert await sync_project(client, project) == []


def test_old_versions_are_deleted_unless_another_tenant_may_roll_back_to_them(
    node: EmbeddedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(steps_package, "versions_max", 2)
    production = {"THAIYYAL_TENANT": "production"}
    for rate, env in enumerate([production, production, {}, {}, {}, {}], 1):
        write({"steps/_rates.py": f"RATE = {rate}"})
        ok(node.cli("apply", *["--prune"] * (rate == 6), env=env))
        if rate == 5:
            with node.client() as client:
                assert len(client.packages.list()) == 5, "Only --prune deletes old versions."
    with node.client() as client:
        assert [each.version[0] for each in client.packages.list()] == ["6", "5", "2", "1"]
        write({"steps/_rates.py": "RATE = 2"})
        ok(node.cli("plan", "--check", env=production))
        write({"steps/_rates.py": "RATE = 5"})  # A revert becomes the newest version, for inline workflows.
        ok(node.cli("apply"))
        assert client.run(flow("shop.tax", net=1)).final_output == 5


def test_a_trigger_gets_new_code_and_retains_its_position(node: EmbeddedNode) -> None:
    write(
        {
            "steps/lines.py": LINES,
            "schedules/a.json": {"workflow": "tax", "when": {"shop.once": {"topic": "a"}}},
        }
    )
    ok(node.cli("apply"))
    with node.client() as client:
        eventually(lambda: [each for each in client.schedules.get("a").trigger.partitions if each.position])
        write({"steps/_rates.py": "RATE = 2"})
        ok(node.cli("apply"))
        ok(node.cli("plan", "--check"))
        trigger = client.schedules.get("a").trigger
        assert (trigger.package[:15], trigger.partitions[0].position) == ("project-shop==2", "1")
    write({"schedules/a.json": {"workflow": "tax", "when": {"shop.once": {"topic": "b"}}}})
    assert node.cli("apply", "--force").returncode == 1


def test_a_connection_follows_its_secret_and_the_rules_for_it(node: EmbeddedNode) -> None:
    def error_code() -> str:
        with pytest.raises(ExecutionFailed) as failed:
            client.run(flow("http", client="api", url="/"))
        return failed.value.execution.error.code

    with echoing() as service, node.client() as client:
        write({"thaiyyal.toml": api_connection(service.url, service.place)})
        ok(node.cli("apply"))
        assert error_code() == "secret_missing"
        for value in ("the-first-long-value", "the-second-long-value"):
            client.set_secret("TOKEN", value)
            client.run(flow("http", client="api", url="/"))
        assert service.logins == ["Bearer the-first-long-value", "Bearer the-second-long-value"]

        client.connections.set("api", {"token": "literal-value"})
        assert client.connections.test("api").ok
        ok(node.cli("apply"))
        assert client.connections.test("api").ok
        assert service.logins[2:] == ["Bearer literal-value", "Bearer the-second-long-value"]

        author = client.access.create_token("ci", role="author").text
        client.access.put_rules(
            'permit (principal in Workflow::"other", action == Action::"secret", resource == Secret::"TOKEN");'
            'forbid (principal, action == Action::"workflows:write", resource == Secret::"TOKEN");'
        )
        assert error_code() == "step_refused"
        assert client.connections.test("api").nodes[0].code == "step_refused"
        assert len(service.logins) == 4
    with type(client)(node.address, token=author) as other, pytest.raises(ApiError) as refused:
        other.connections.set(
            "api", {"base_url": "https://other.example.com", "token": "{{ secrets.TOKEN }}"}
        )
    assert refused.value.status == 403


def count_requests(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the requests for single workflows, and the validations on this machine."""
    counts: Counter[str] = Counter()

    def counted(name: str, function: Callable[..., object]) -> Callable[..., object]:
        return lambda *arguments, **options: counts.update([name]) or function(*arguments, **options)

    for name in ("get_workflow", "list_workflow_versions", "register_workflow", "validate"):
        monkeypatch.setattr(Client, name, counted(name, getattr(Client, name)))
    monkeypatch.setattr(local_validation, "check_payload", counted("local", local_validation.check_payload))
    return counts


async def test_saving_a_step_costs_one_request_for_each_workflow_and_a_new_signature_is_validated(
    node: EmbeddedNode, project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    ids = ["tax", *(f"tax-{net}" for net in range(100, 140))]
    write({f"workflows/{id}.json": flow("shop.tax", net=int(id[4:])) for id in ids[1:]})
    registered = RegisteredDefinitions()
    async with node.async_client() as client:
        await sync_project(client, project, registered)
        counts = count_requests(monkeypatch)
        write({"steps/_rates.py": "RATE = 2"})
        assert (await sync_project(client, project, registered))[1:] == [f"{id}@2 is live" for id in ids]
        assert counts == {"register_workflow": len(ids)}
        assert (await client.run(workflow_id="tax-139")).final_output == 278
        assert await sync_project(client, project, registered) == await sync_project(client, project) == []

        write({"steps/tax.py": STEP.replace("net", "gross")})
        lines = await sync_project(client, project, registered)
        assert {line.partition(".json")[0] for line in lines[1:]} == {f"workflows/{id}" for id in ids}
        assert counts["register_workflow"] == len(ids)


async def test_workflows_that_use_the_same_integration_share_one_request_for_its_version(
    node: EmbeddedNode, project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(
        {f"workflows/q{n}.json": flow("sqlite.query", connection="db", sql=f"select {n}") for n in range(5)}
    )
    registered = RegisteredDefinitions()
    async with node.async_client() as client:
        await sync_project(client, project, registered)
        counts = count_requests(monkeypatch)
        assert await sync_project(client, project, registered) == []
        assert counts == {"validate": 1}
        write({"workflows/q3.json": flow("sqlite.query", connection="db")})
        [problem] = await sync_project(client, project, registered)
        assert problem.startswith("workflows/q3.json:")
