"""`plan`, `apply` and `sync_project` for projects that have no packages, and so start no processes.

tests/process/cluster/test_project_apply.py covers Python steps, integrations and secrets.
"""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from cli.project.layout import Project
from cli.project.steps_package import build_wheel, read_steps
from cli.project.sync import CODE_NOT_DEPLOYED, ProblemLine, sync_project
from cli.workflows.registered_definitions import RegisteredDefinitions
from tests.support.nodes.embedded_node import Tenant
from thaiyyal.client import Client

ORDER = {
    "language": 2,
    "workflow_id": "order",
    "inputs": {"count": {"type": "number", "default": 1}},
    "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}],
}
NIGHTLY = "workflow: order\nwhen:\n  every: 1d\n"
CONNECTION = '[connections.api]\ntype = "http"\nbase_url = "https://api.example.com"\n'
RULE = '@id("{0}") permit (principal in Group::"{0}", action == Action::"executions:read", resource);\n'


def write(files: dict[str, object]) -> None:
    for name, content in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(content if isinstance(content, str) else json.dumps(content, indent=1))


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    monkeypatch.chdir(tmp_path)
    write({"thaiyyal.toml": 'name = "shop"', "workflows/first.json": ORDER})
    return Project(tmp_path)


def run(tenant: Tenant, *words: str, status: int = 0, field: str = "result") -> dict[str, str]:
    """Run a command, and return one field of each item that has something to do."""
    done = tenant.cli(*words, "--json")
    assert done.returncode == status, done.stderr
    found = json.loads(done.stdout)
    items = {each["id"]: each for each in found["workflows"]}
    items |= {f"{each['kind']} {each['name']}": each for each in found["resources"]}
    return {name: each[field] for name, each in items.items() if each[field] not in ("none", "unchanged")}


def as_author(tenant: Tenant) -> Tenant:
    with tenant.client() as client:
        return Tenant(
            tenant.node, tenant.name, tenant.address, client.access.create_token("ci", role="author").text
        )


def test_a_project_is_applied_in_dependency_order_and_a_second_apply_changes_nothing(
    tenant: Tenant, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(
        {
            "thaiyyal.toml": CONNECTION + '[[budgets]]\nworkflow = "order"\nday = 12.50\nwarn = "80%"\n',
            "calendars/office.yaml": "open: MON-FRI\nclosed: [2099-12-24 Christmas Eve]\n",
            "schedules/a-report.yaml": NIGHTLY + "after: [nightly]\ninputs: {count: 2.0}\n",
            "schedules/nightly.yaml": NIGHTLY + "calendar: office\n",
            "access.cedar": RULE.format("support"),
        }
    )
    monkeypatch.setenv("THAIYYAL_TENANT", tenant.name)
    tenant = Tenant(
        tenant.node, tenant.name, tenant.address, tenant.node.token
    )  # Budgets need a cluster admin.
    monkeypatch.chdir("schedules")  # FOLDER defaults to the project above.
    names = [
        "order",
        "connection api",
        "calendar office",
        "schedule nightly",
        "schedule a-report",
        "access rules",
    ]
    names.append(f"budget {tenant.name}:day:order")
    assert run(tenant, "plan", "--check", status=1, field="state") == dict.fromkeys(names, "new")
    assert list(run(tenant, "apply")) == names
    assert run(tenant, "apply") == {}
    assert tenant.cli("plan", "--check").returncode == 0
    with tenant.client() as client:
        client.cost.delete_budget(tenant.name, "day", workflow="order")
        for name in ("a-report", "nightly"):
            client.schedules.delete(name)


@pytest.mark.parametrize(
    ("name", "content", "line"),
    [
        ("thaiyyal.toml", '\nintegration = ["sqlite"]\n', 2),
        ("thaiyyal.toml", '\nintegrations = ["sqlight"]\n', 2),
        ("thaiyyal.toml", '[dev]\nintegrations = ["sqlite"]\n', 2),
        ("thaiyyal.toml", CONNECTION + "token = hush-hush\n", 4),
        ("thaiyyal.toml", CONNECTION + 'token = "hush-hush"\n', 4),
        ("thaiyyal.toml", CONNECTION + 'token = "hush-hush {{ secrets.A }}"\n', 4),
        ("thaiyyal.toml", CONNECTION + 'user = "{{ secrets.A }}"\n', 4),
        ("thaiyyal.toml", CONNECTION + 'tokn = "hush-hush"\n', 4),
        ("thaiyyal.toml", CONNECTION + 'allow = ["no/place"]\n', 4),
        ("thaiyyal.toml", CONNECTION.replace("https://", "https://me:hush-hush@"), 3),
        ("thaiyyal.toml", CONNECTION.replace('"http"', '"htp"'), 2),
        ("thaiyyal.toml", "[[budgets]]\nday = 1\n[[budgets]]\nmonth = -1\n", 4),
        ("thaiyyal.toml", '[[budgets]]\nday = 1\nnotify = "nobody"\n', 3),
        ("workflows/second.yaml", "language: 2\nnodes:\n  - {id: a, type: nmber}\n", 3),
        ("workflows/second.yaml", "nodes: []\nworkflow_id: a b\n", 2),
        ("schedules/a.yaml", "workflow: order\nwhen:\n  cron: never\n", 3),
        ("schedules/a.yaml", "workflow: order\nwhen:\n  at: [2001-01-01T00:00]\n", 3),
        ("schedules/a.yaml", NIGHTLY.replace("order", "first"), 1),
        ("schedules/a.yaml", NIGHTLY + "calender: office\n", 4),
        ("schedules/a.yaml", NIGHTLY + "calendar: office\n", 4),
        ("schedules/a.yaml", NIGHTLY + "after: [a]\n", 4),
        ("schedules/a.yaml", NIGHTLY + "inputs:\n  count: many\n", 5),
        ("calendars/a.yaml", "open: MON\nclosed: [tomorrow]\n", 2),
        ("access.cedar", RULE.format("a") + "permit (nobody);\n", 2),
        ("steps/my-steps.py", "", 1),
    ],
)
def test_an_invalid_file_is_named_with_its_line_and_nothing_is_changed(
    tenant: Tenant, name: str, content: str, line: int
) -> None:
    write({name: content})
    done = tenant.cli("apply")
    assert done.returncode == 1
    assert f"{name}:{line}:" in done.stderr
    assert "hush" not in done.stdout + done.stderr
    assert tenant.request("GET", "/v1/workflows")["workflows"] == []


def test_changing_a_schedule_retains_its_pause_and_its_webhook_url(tenant: Tenant) -> None:
    write({"schedules/hook.json": {"workflow": "order", "when": {"hook": True}}})
    run(tenant, "apply")
    with tenant.client() as client:
        client.schedules.pause("hook")
        before = client.schedules.get("hook")
        write({"schedules/hook.json": {"workflow": "order", "when": {"hook": True}, "priority": 7}})
        assert run(tenant, "apply") == {"schedule hook": "applied"}
        after = client.schedules.get("hook")
    assert (after.definition["priority"], after.webhook_url, after.paused) == (
        7,
        before.webhook_url,
        before.paused,
    )


def test_a_webhook_file_is_applied_with_the_defaults_of_webhooks(tenant: Tenant) -> None:
    write({"webhooks/paid.yaml": "workflow: order\nmethods: [PUT]\n"})
    assert run(tenant, "apply") == {"order": "live", "webhook paid": "applied"}
    with tenant.client() as client:
        assert client.webhooks.get("paid").definition == {"workflow": "order", "methods": ["PUT"]}
    assert run(tenant, "apply") == {}
    write({"webhooks/paid.yaml": "workflow: order\nsignature: gitub\n"})
    assert "webhooks/paid.yaml:2:" in tenant.cli("apply").stderr
    write({"webhooks/paid.yaml": "workflow: order\n", "schedules/paid.yaml": NIGHTLY})
    assert "schedules/paid.yaml has the same name" in tenant.cli("apply").stderr


def test_an_access_rule_is_removed_only_with_force(tenant: Tenant) -> None:
    with tenant.client() as client:
        client.access.put_rules(RULE.format("by-hand"))
        assert run(tenant, "apply") == {"order": "live"}  # The project has no rules file.
        write({"access.cedar": RULE.format("support")})
        assert run(tenant, "apply", status=1) == {"access rules": "not_done"}
        assert run(tenant, "apply", "--force") == {"access rules": "applied"}
        assert [each["id"] for each in client.access.rules()["rules"]] == ["support"]


async def test_a_renamed_schedule_is_not_duplicated(tenant: Tenant, project: Project) -> None:
    write({"schedules/old.yaml": NIGHTLY + "inputs: {count: 2}\n"})
    async with tenant.async_client() as client:
        await sync_project(client, project)
        Path("schedules/old.yaml").rename("schedules/new.yaml")
        assert await asyncio.to_thread(run, tenant, "apply", status=1) == {"schedule new": "not_done"}
        [problem] = await sync_project(client, project)
        assert (type(problem), "thaiyyal-node schedules delete old" in problem) == (ProblemLine, True)
        await client.schedules.pause("old")
        [problem] = await sync_project(client, project)
        assert "does not inherit its pause" in problem
        await client.schedules.delete("old")
        assert await sync_project(client, project) == ["schedule new: created"]
        await client.schedules.delete("new")


@pytest.mark.parametrize(
    "name", ["prod.env", "prod.env.local", "tls/server.KEY", "a.pem", "credentials.json"]
)
def test_a_file_of_secrets_is_not_uploaded_with_the_steps(tenant: Tenant, name: str) -> None:
    write({"steps/secrets.py": "", f"steps/{name}": "hush"})
    done = tenant.cli("apply")
    assert (done.returncode, f"steps/{name}: " in done.stderr, "secrets set" in done.stderr) == (
        1,
        True,
        True,
    )
    assert "secrets.py" not in done.stderr


def test_only_prune_deletes_the_resources_that_have_no_file(tenant: Tenant) -> None:
    write({"workflows/eu/refund.json": ORDER | {"workflow_id": ""}, "calendars/office.yaml": "open: MON"})
    run(tenant, "apply")
    Path("workflows/eu/refund.json").unlink()
    Path("calendars/office.yaml").unlink()
    assert run(tenant, "apply") == {}
    assert run(tenant, "apply", "--prune") == {"refund": "deleted", "calendar office": "deleted"}


@pytest.mark.parametrize("folder", [".", "workflows"])
def test_prune_does_not_delete_a_workflow_whose_file_was_not_read(tenant: Tenant, folder: str) -> None:
    def prune() -> tuple[int, int]:
        status = tenant.cli("apply", folder, "--prune").returncode
        return status, len(tenant.request("GET", "/v1/workflows")["workflows"])

    write({"workflows/eu/second.json": ORDER | {"workflow_id": "refund"}})
    run(tenant, "apply")
    Path("workflows/eu").rename("shared")
    Path("workflows/eu").symlink_to("../shared")
    Path("shared/cycle").symlink_to("../workflows")
    assert prune() == (0, 2)
    Path("shared/second.json").rename("shared/second.json.txt")
    assert prune() == (1, 2)
    Path("shared").rename("moved")
    assert prune() == (1, 2)


def test_prune_says_that_a_file_now_has_another_id(tenant: Tenant) -> None:
    write({"workflows/second.json": ORDER | {"workflow_id": ""}})
    run(tenant, "apply")
    write({"workflows/second.json": ORDER | {"workflow_id": "refund"}})
    done = tenant.cli("apply", "--prune")
    assert (done.returncode, "second.json has the workflow_id refund" in done.stderr) == (1, True)


@pytest.mark.parametrize(
    ("files", "place"),
    [
        ({"schedules/a.yaml": NIGHTLY + "version: 9\n"}, "schedules/a.yaml:4:"),
        ({"steps/a.py": "", "steps/caf\udce9.csv": ""}, "steps/caf\ufffd.csv: "),
    ],
)
async def test_sync_names_a_problem_and_applies_the_other_files(
    tenant: Tenant, project: Project, files: dict[str, object], place: str
) -> None:
    async with tenant.async_client() as client:
        await sync_project(client, project)
        write(files | {"workflows/second.json": ORDER | {"workflow_id": "refund"}})
        change, problem = [line for line in await sync_project(client, project) if line != CODE_NOT_DEPLOYED]
    assert (change, problem.startswith(place)) == ("refund@1 is live", True)


def test_an_author_applies_a_project_and_an_approval_blocks_only_its_dependents(tenant: Tenant) -> None:
    author = as_author(tenant)
    with tenant.client() as client:
        client.access.put_rules(
            '@id("orders") @agree("1 of role:admin") forbid (principal, action == Action::"workflows:write", '
            'resource == Workflow::"order") unless { principal in Role::"admin" };'
        )
    write({"thaiyyal.toml": CONNECTION, "schedules/hook.json": {"workflow": "order", "when": {"hook": True}}})
    assert run(author, "apply", status=7) == {
        "connection api": "applied",
        "order": "waits",
        "schedule hook": "not_done",
    }


def test_missing_secrets_are_listed_and_only_a_signed_webhook_needs_its_own_first(tenant: Tenant) -> None:
    data = {"url": "https://api.example.com/secrets.txt", "headers": {"x-key": "{{ secrets.IN_STEP }}"}}
    step = {"id": "a", "type": "http", "data": data}
    write(
        {
            "thaiyyal.toml": CONNECTION + 'token = "{{ secrets.IN_CONNECTION }}"\n',
            "workflows/first.json": ORDER | {"nodes": [step]},
            "schedules/push.json": {"workflow": "order", "when": {"hook": True, "signed": "github"}},
        }
    )
    missing = json.loads(tenant.cli("plan", "--json").stdout)["missing_secrets"]
    assert missing == ["IN_CONNECTION", "IN_STEP", "hook_push"]
    assert "thaiyyal-node secrets set IN_STEP" in tenant.cli("plan").stderr
    assert set(run(tenant, "apply", status=1).values()) == {"not_done"}
    Path("schedules/push.json").unlink()
    assert run(tenant, "apply") == {"order": "live", "connection api": "applied"}


def test_a_plain_folder_uses_file_names_and_the_workflows_folder_uses_ids(tenant: Tenant) -> None:
    write({"other/first.json": {key: ORDER[key] for key in ("language", "nodes")}})
    for folder, id in (("other", "first"), ("workflows", "order")):
        found = json.loads(tenant.cli("plan", folder, "--json").stdout)
        assert (list(found), found["workflows"][0]["id"]) == (["differs", "workflows"], id)
    run(tenant, "apply")
    assert tenant.cli("workflows", "export", "workflows").returncode == 0
    assert [path.name for path in Path("workflows").iterdir()] == ["first.json"]


def test_a_file_with_a_wrong_extension_is_not_silently_ignored(tenant: Tenant) -> None:
    write({"schedules/nightly.yaml.txt": NIGHTLY, "schedules/README.md": "Notes"})
    done = tenant.cli("plan")
    assert (done.returncode, "nightly.yaml.txt" in done.stderr, "README" in done.stderr) == (1, True, False)


async def test_sync_applies_the_valid_files_and_retains_the_last_good_version(
    tenant: Tenant, project: Project
) -> None:
    async with tenant.async_client() as client:
        assert len(await sync_project(client, project)) == 1
        assert await sync_project(client, project) == []
        write({"workflows/first.json": "{\n,}", "workflows/second.json": ORDER | {"workflow_id": "refund"}})
        write({"thaiyyal.toml": "\nnme = 1\n" + CONNECTION})
        lines = await sync_project(client, project)
        problems = [line for line in lines if isinstance(line, ProblemLine)]
        assert [line.split(":")[:2] for line in problems] == [
            ["thaiyyal.toml", "2"],
            ["workflows/first.json", "2"],
        ]
        assert await sync_project(client, project) == problems
        assert [each.id for each in (await client.list_workflows())[0]] == ["order", "refund"]
        assert (await client.connections.get("api")).type == "http"


async def test_sync_does_not_overwrite_a_manual_change(tenant: Tenant, project: Project) -> None:
    async with tenant.async_client() as client:
        await sync_project(client, project)
        await client.register_workflow(ORDER | {"inputs": {}}, workflow_id="order")
        assert [type(line) for line in await sync_project(client, project)] == [ProblemLine]
        assert (await client.get_workflow("order")).version == 2


def test_the_wheel_depends_only_on_the_content_of_the_steps(project: Project, tmp_path: Path) -> None:
    def wheel(source: bytes) -> bytes:
        write({"steps/.hidden": repr(source), "steps/__pycache__/a.pyc": repr(source)})
        Path("steps/a.py").write_bytes(source)
        steps = read_steps(project, "My Shop")
        return build_wheel(steps, steps.next_version([]), tmp_path).read_bytes()

    assert wheel(b"a = 1\n") == wheel(b"a = 1\r\n") != wheel(b"a = 2\n")


async def test_dev_downloads_only_the_definitions_that_have_changed(
    tenant: Tenant, project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    write({f"workflows/w{number}.json": ORDER | {"workflow_id": f"w{number}"} for number in range(5)})
    edited = ORDER | {"nodes": [{"id": "a", "type": "number", "data": {"value": 2}}]}
    registered, downloads = RegisteredDefinitions(), []
    async with tenant.async_client() as client:
        await sync_project(client, project, registered)
        assert await sync_project(client, project, registered) == []
        get = Client.get_workflow
        monkeypatch.setattr(
            Client,
            "get_workflow",
            lambda self, id, **options: downloads.append(id) or get(self, id, **options),
        )
        write({"workflows/first.json": edited})
        assert await sync_project(client, project, registered) == ["order@2 is live"]
        assert downloads == []

        await client.register_workflow(edited | {"workflow_id": "w3"}, workflow_id="w3")
        [problem] = await sync_project(client, project, registered)
        assert set(downloads) == {"w3"}
        assert await sync_project(client, project) == [problem]
        await client.delete_workflow("w3")
        assert await sync_project(client, project, registered) == ["w3@3 is live"]


async def test_dev_registers_a_caller_only_after_its_callee_has_been_registered(
    tenant: Tenant, project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    call = {"id": "a", "type": "sub_workflow", "data": {"workflow_id": "order"}}
    write({"workflows/caller.json": {"language": 2, "nodes": [call]}})
    write({"workflows/other.json": ORDER | {"workflow_id": "other"}})
    register, events = Client.register_workflow, []

    async def recorded(self: Client, workflow: str, **options: Any) -> object:
        events.append(f"send {options['workflow_id']}")
        version = await register(self, workflow, **options)
        events.append("response")
        return version

    monkeypatch.setattr(Client, "register_workflow", recorded)
    async with tenant.async_client() as client:
        assert await sync_project(client, project) == [
            f"{id}@1 is live" for id in ("order", "other", "caller")
        ]
    assert events == ["send order", "send other", "response", "response", "send caller", "response"]
