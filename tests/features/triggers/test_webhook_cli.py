"""`thaiyyal-node webhooks`, against a real node."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.features.triggers.test_webhooks import send
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.classified_data import flow, step
from tests.transcripts import transcribed

ORDER = flow(step("note", "expression", {"policy": {"effect": "write"}}, expression="inputs"))


@pytest.fixture(autouse=True)
def order(tenant: Tenant) -> None:
    with tenant.client() as client:
        client.register_workflow(ORDER, workflow_id="order")


def webhooks(tenant: Tenant, *words: str, status: int = 0) -> tuple[str, str]:
    done = tenant.cli("webhooks", *words)
    assert done.returncode == status, done.stderr
    return done.stdout.strip(), done.stderr


def test_a_webhook_is_created_called_inspected_and_deleted(tenant: Tenant) -> None:
    url, notes = webhooks(tenant, "set", "paid", "--workflow", "order", "--method", "put", "--status", "201")
    assert url.startswith(f"{tenant.address}/v1/hooks/{tenant.name}/paid/")
    assert notes == transcribed("paid", "order", "PUT")
    first = send(url, b'{"id": 7}', method="PUT").json()
    with tenant.client() as client:
        assert client.wait(first["execution_id"]).final_output["request"]["body"] == {"id": 7}
        assert webhooks(tenant, "list")[0].split("\t")[:5] == ["paid", "order", "PUT", "none", "active"]
        row = webhooks(tenant, "deliveries", "paid")[0].split("\t")
        assert [row[0], *row[2:]] == [first["delivery"], "PUT", "201", "completed", first["execution_id"]]
        assert json.loads(webhooks(tenant, "deliveries", "paid", row[0])[0])["request"]["body"] == {"id": 7}
        assert "twice: note." in webhooks(tenant, "resend", "paid", row[0], status=2)[1]
        again = client.wait(webhooks(tenant, "resend", "paid", row[0], "--yes")[0])
        assert (again.id != first["execution_id"], again.final_output["request"]["body"]) == (True, {"id": 7})
    assert json.loads(webhooks(tenant, "pause", "paid", "--json")[0])["paused"] is not None
    assert json.loads(webhooks(tenant, "resume", "paid", "--json")[0])["paused"] is None
    rotated = webhooks(tenant, "rotate-url", "paid")[0]
    assert [send(each, method="PUT").status for each in (url, rotated)] == [404, 201]
    webhooks(tenant, "delete", "paid")
    assert webhooks(tenant, "show", "paid", status=4)[1] == transcribed("paid", "webhooks list")


def test_options_do_not_silently_remove_settings_and_a_file_round_trips(
    tenant: Tenant, tmp_path: Path
) -> None:
    url, _ = webhooks(tenant, "set", "paid", "--workflow", "order", "--deduplicate-by", "body.id")
    webhooks(tenant, "set", "plain", "--workflow", "order", "--method", "POST")
    webhooks(tenant, "set", "plain", "--workflow", "order", "--status", "200")
    secret = ("--signature", "stripe", "--secret", "whsec_abc123")
    assert "abc123" not in webhooks(tenant, "set", "plain", "--workflow", "order", *secret, status=2)[1]
    assert webhooks(tenant, "set", "paid", "--workflow", "order", status=1)[1] == transcribed(
        "deduplicate_by"
    )
    file = tmp_path / "paid.json"
    file.write_text(webhooks(tenant, "show", "paid")[0])
    assert json.loads(file.read_text()) == {"workflow": "order", "deduplicate_by": "body.id"}
    assert webhooks(tenant, "set", "paid", str(file))[0] == url
    file.write_text('{"workflow": "order",\n "signature": "gitub"}')
    assert f"{file}:2:" in webhooks(tenant, "set", "paid", str(file), status=4)[1]


def test_a_schedule_with_a_hook_gets_a_warning_and_is_listed(tenant: Tenant, tmp_path: Path) -> None:
    file = tmp_path / "old.json"
    file.write_text('{"workflow": "order", "when": {"hook": true}}')
    assert "one at a time" in tenant.cli("schedules", "set", "old", str(file)).stderr
    assert webhooks(tenant, "list")[0].startswith("old\t")
    assert webhooks(tenant, "set", "old", str(file), status=1)[1].count("is a schedule") == 1
