"""`apply` neither overwrites nor prunes the resources of other projects, or those without an owner."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from cli.project.config import read_config
from cli.project.layout import Project
from tests.features.project.test_apply import CONNECTION, as_author, run, write
from tests.features.triggers.test_webhooks import send
from tests.support.nodes.embedded_node import Tenant

ONE = {"language": 2, "nodes": [{"id": "a", "type": "number", "data": {"value": 1}}]}
TWO = {"language": 2, "nodes": [{"id": "a", "type": "number", "data": {"value": 2}}]}
DAILY = "workflow: {}\nwhen:\n  every: 1d\n"


def calls(id: str) -> dict[str, object]:
    return {"language": 2, "nodes": [{"id": "a", "type": "sub_workflow", "data": {"workflow_id": id}}]}


@pytest.fixture(autouse=True)
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write({"shop/thaiyyal.toml": 'name = "shop"\n', "shop/workflows/order.json": ONE})


def owners(tenant: Tenant) -> dict[str, str]:
    found = tenant.request("GET", "/v1/project-resources")["items"]
    return {f"{each['kind']} {each['name']}": each["project"] for each in found}


def workflows(tenant: Tenant) -> list[str]:
    return [each["id"] for each in tenant.request("GET", "/v1/workflows")["workflows"]]


def test_prune_neither_deletes_nor_mentions_the_resources_of_others(tenant: Tenant) -> None:
    write({"hr/thaiyyal.toml": 'name = "hr"\n' + CONNECTION, "hr/workflows/hire.json": ONE})
    write(
        {"hr/schedules/hiring.yaml": DAILY.format("hire"), "shop/schedules/daily.yaml": DAILY.format("order")}
    )
    tenant.request("POST", "/v1/workflows", {"id": "by-hand", "workflow": ONE})
    run(tenant, "apply", "hr")
    done = tenant.cli("apply", "shop")
    assert (done.returncode, [name for name in ("hir", "by-hand", "prune") if name in done.stderr]) == (0, [])
    assert run(tenant, "apply", "shop", "--prune", "--force") == {}
    assert workflows(tenant) == ["by-hand", "hire", "order"]
    assert owners(tenant) == {
        "connection api": "hr",
        "schedule daily": "shop",
        "schedule hiring": "hr",
        "workflow hire": "hr",
        "workflow order": "shop",
    }
    with tenant.client() as client:
        first, cursor = client.projects.resources(limit=3)
        assert [each.name for each in client.projects.resources(cursor=cursor)[0]] == ["hire", "order"]
        assert [each.name for each in first] == ["api", "daily", "hiring"]


@pytest.mark.parametrize(
    ("title", "file", "first", "second"),
    [
        ("order", "workflows/order.json", ONE, TWO),
        ("schedule s", "schedules/s.yaml", DAILY.format("order"), DAILY.format("order").replace("1d", "2d")),
        ("calendar c", "calendars/c.yaml", "open: MON", "open: TUE"),
        ("connection api", "thaiyyal.toml", CONNECTION, CONNECTION.replace("api.example", "b.example")),
    ],
)
def test_a_resource_of_another_project_changes_only_with_take_ownership(
    tenant: Tenant, title: str, file: str, first: object, second: object
) -> None:
    write({f"shop/{file}": first})
    run(tenant, "apply", "shop", "--project", "shop")
    before, other = owners(tenant), ("apply", "shop", "--project", "other")
    assert (run(tenant, *other), owners(tenant)) == ({}, before)  # An equal file overwrites nothing.
    write({f"shop/{file}": second})
    assert run(tenant, *other, "--force", status=1) == {title: "not_done"}
    assert list(run(tenant, *other, "--take-ownership")) == [title]
    assert owners(tenant) == dict.fromkeys(before, "other")


def test_a_resource_is_owned_from_its_first_apply_until_it_is_deleted(tenant: Tenant) -> None:
    write({"shop/workflows/old.json": ONE})
    tenant.request("POST", "/v1/workflows", {"id": "old", "workflow": ONE})
    run(tenant, "apply", "shop")
    Path("shop/workflows/old.json").unlink()
    assert run(tenant, "plan", "shop", "--prune", field="action") == {"old": "delete"}
    tenant.request("DELETE", "/v1/workflows/old")
    tenant.request("POST", "/v1/workflows", {"id": "old", "workflow": ONE})
    assert run(tenant, "apply", "shop", "--prune") == {}


def test_init_gives_each_project_its_own_id(tenant: Tenant) -> None:
    for folder in ("a/app", "b/app"):
        assert tenant.cli("init", folder).returncode == 0
    first, second = (read_config(Project(Path(folder))).identity for folder in ("a/app", "b/app"))
    assert first is not None
    assert second is not None
    assert (first.name, first.id != second.id) == (second.name, True)


def test_a_project_keeps_its_resources_in_another_folder_and_under_another_name(tenant: Tenant) -> None:
    write({"shop/workflows/a.json": ONE, "shop/workflows/b.json": ONE})
    run(tenant, "apply", "shop")
    shutil.move("shop", "checkout")
    Path("checkout/workflows/a.json").unlink()
    assert run(tenant, "apply", "checkout", "--prune") == {"a": "deleted"}
    write({"checkout/thaiyyal.toml": 'name = "store"\nid = "shop"\n', "checkout/workflows/order.json": TWO})
    Path("checkout/workflows/b.json").unlink()
    assert run(tenant, "apply", "checkout") == {"order": "live"}
    assert run(tenant, "apply", "checkout", "--prune", status=1) == {"b": "not_done"}  # It may be a copy.
    assert run(tenant, "apply", "checkout", "--prune", "--force") == {"b": "deleted"}


def test_files_without_a_project_name_own_nothing_and_cannot_prune(tenant: Tenant) -> None:
    write({"shop/thaiyyal.toml": "", "plain/order.json": ONE})
    run(tenant, "apply", "shop")
    assert owners(tenant) == {}
    assert [tenant.cli("apply", folder, "--prune").returncode for folder in ("shop", "plain")] == [2, 2]
    assert tenant.cli("apply", "plain", "--prune", "--project", "flows").returncode == 0
    assert owners(tenant) == {"workflow order": "flows"}


def test_prune_deletes_each_resource_after_its_dependents(tenant: Tenant) -> None:
    fetch = {"id": "a", "type": "http", "data": {"client": "api", "url": "/a"}}
    write(
        {
            "shop/thaiyyal.toml": 'name = "shop"\n' + CONNECTION,
            "shop/workflows/a.json": {"language": 2, "nodes": [fetch]},
            "shop/workflows/b.json": calls("a"),
            "shop/workflows/x.json": calls("y"),
            "shop/workflows/y.json": calls("x"),
            "shop/calendars/office.yaml": "open: MON",
            "shop/schedules/first.yaml": DAILY.format("b") + "calendar: office\n",
            "shop/schedules/second.yaml": DAILY.format("b") + "after: [first]\n",
            "shop/schedules/moved.yaml": DAILY.format("a"),
        }
    )
    run(tenant, "apply", "shop")
    shutil.rmtree("shop")
    write({"shop/thaiyyal.toml": 'name = "shop"\n', "shop/workflows/order.json": ONE})
    write({"shop/schedules/moved.yaml": DAILY.format("order")})
    assert set(run(tenant, "apply", "shop", "--prune").values()) == {"deleted", "applied"}
    assert (list(owners(tenant)), workflows(tenant)) == (["schedule moved", "workflow order"], ["order"])


def test_prune_replaces_a_schedule_whose_file_was_renamed(tenant: Tenant) -> None:
    write({"shop/schedules/old.yaml": DAILY.format("order")})
    run(tenant, "apply", "shop")
    Path("shop/schedules/old.yaml").rename("shop/schedules/new.yaml")
    done = tenant.cli("apply", "shop", "--prune")
    assert done.stdout.splitlines()[-2:] == ["schedule old: deleted", "schedule new: created"]


@pytest.mark.parametrize(
    ("kind", "text", "edit", "lost"),
    [
        ("schedule", DAILY.format("order"), "", "its pause"),
        (
            "schedule",
            DAILY.format("order") + "inputs: {from: '{{ schedule.since }}'}\n",
            "",
            "schedule.since",
        ),
        ("schedule", "workflow: order\nwhen: {event: paid}\n", "priority: 3\n", "repeated deliveries"),
        ("webhook", "workflow: order\n", "", "its URL"),
        ("webhook", "workflow: order\n", "deduplicate_by: body.id\n", "repeated deliveries"),
    ],
)
def test_renaming_a_trigger_that_has_state_needs_force(
    tenant: Tenant, kind: str, text: str, edit: str, lost: str
) -> None:
    write({f"shop/{kind}s/old.yaml": text})
    run(tenant, "apply", "shop")
    if lost == "its pause":
        tenant.request("POST", "/v1/schedules/old/pause", {})
    Path(f"shop/{kind}s/old.yaml").unlink()
    write({f"shop/{kind}s/new.yaml": text + edit})
    for options in ((), ("--prune",)):
        assert lost in json.dumps(run(tenant, "apply", "shop", *options, status=1, field="needs_force"))
    assert list(owners(tenant)) == ["schedule old", "workflow order"]
    done = run(tenant, "apply", "shop", "--prune", "--force")
    assert done == {f"{kind} old": "deleted", f"{kind} new": "applied"}


def test_a_webhook_of_a_project_is_named_as_a_webhook(tenant: Tenant) -> None:
    write({"shop/webhooks/paid.yaml": "workflow: order\n"})
    run(tenant, "apply", "shop")
    assert "Its dependents: webhook paid" in tenant.cli("workflows", "delete", "order", "--yes").stderr


def test_prune_needs_force_for_a_backlog_and_for_a_workflow_that_others_use(tenant: Tenant) -> None:
    write({"shop/webhooks/paid.yaml": "workflow: order\n", "shop/workflows/shared.json": ONE})
    run(tenant, "apply", "shop")
    tenant.request("POST", "/v1/workflows", {"id": "by-hand", "workflow": calls("shared")})
    tenant.request("POST", "/v1/schedules/paid/pause", {})
    queued = send(tenant.address + tenant.request("GET", "/v1/webhooks/paid")["url"], b"{}", {}).json()
    for name in ("webhooks/paid.yaml", "workflows/shared.json"):
        Path("shop", name).unlink()
    reasons = json.dumps(run(tenant, "apply", "shop", "--prune", status=1, field="needs_force"))
    assert (queued["execution_id"] in reasons, "workflow by-hand" in reasons) == (True, True)
    assert run(tenant, "apply", "shop", "--prune", "--force") == {
        "shared": "deleted",
        "webhook paid": "deleted",
    }


def test_a_user_cannot_hand_a_project_a_resource_that_they_may_not_change(tenant: Tenant) -> None:
    tenant.request("POST", "/v1/workflows", {"id": "pay", "workflow": ONE})
    tenant.request("PUT", "/v1/schedules/monthly", {"workflow": "pay", "when": {"every": "1d"}})
    resources = [("workflow", "pay"), ("schedule", "monthly"), ("access", "rules")]
    with tenant.client() as admin, as_author(tenant).client() as author:
        admin.access.put_rules(
            'forbid (principal, action, resource == Workflow::"pay") unless { principal in Role::"admin" };'
        )
        assert [(each.kind, each.name) for each in author.projects.assign("shop", resources)] == resources
        assert admin.projects.assign("finance", resources) == ()
        assert [each.kind for each in author.projects.resources()[0]] == ["access"]
        assert author.projects.dependents("workflow", "pay").others == 0
