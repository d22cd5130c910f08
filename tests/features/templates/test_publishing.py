"""Tests `templates publish` end to end, from a workflow that has run to its use by another tenant."""

from __future__ import annotations

import base64
import json
import os
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from node.features.templates.format.publishing.draft import TemplateDraft, next_version
from node.identity.master_keys import new_key_text
from tests.features.templates.catalogue_rig import serving
from tests.features.templates.example_templates import chain, set_step
from tests.features.templates.test_check_command import TOKEN, write
from tests.features.templates.test_instantiation import TemplateNode
from tests.support.nodes.embedded_node import embedded_node
from tests.support.system.ssh_keys import Key
from tests.transcripts import Transcribed, transcribed
from thaiyyal import SyncClient
from thaiyyal.client import ApiError

pytestmark = [pytest.mark.also_in("access"), pytest.mark.slow]

PLAIN = "correct horse battery"  # matches no secret pattern


class PublishingNode(TemplateNode):
    """A node, a service with two items, and a key."""

    service: str
    key: Key

    def token(self, role: str, tenant: str) -> str:
        return self.says(f"access tokens create {role}-{tenant} --role {role} --tenant {tenant}").split()[0]

    def ran(self, id: str, workflow: Any, **inputs: Any) -> str:
        self.client.register_workflow(workflow, workflow_id=id)
        return self.client.run(workflow_id=id, inputs=inputs).id


@pytest.fixture(scope="module")
def desk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PublishingNode]:
    home = tmp_path_factory.mktemp("publishing")
    write(home, {"stock/a": b"3", "stock/b": b"4", "master.key": new_key_text(os.urandom(32)).encode()})
    (home / "master.key").chmod(0o600)
    with serving(home) as server:
        options = ("--master-key-file", str(home / "master.key"), "--allow-http", "--allow-localhost")
        with embedded_node(home / "data", *options) as process, process.client() as client:
            found = PublishingNode(process, client, home)
            found.service, found.key = server.url, Key(home / "key")
            client.set_secret("PHRASE", PLAIN)
            yield found


def stock(service: str) -> dict[str, Any]:
    call = {"workflow_id": "Count", "inputs": {"n": "{{ inputs.items.length }}"}}
    return {
        "language": 2,
        "name": "Look at the stock",
        "inputs": {"items": {"type": "array"}},
        "_samples": {"get": "pinned in the editor"},
        "nodes": [
            {"id": "each", "type": "for_each", "data": {"items": "{{ inputs.items }}"}},
            {"id": "get", "type": "http", "data": {"url": service + "/files/stock/{{ item }}"}},
            set_step("none", missing="{{ input.error.code }}"),
            {"id": "go", "type": "wait_signal", "data": {"name": "go"}},
            {"id": "count", "type": "sub_workflow", "data": call},
            set_step(
                "told", to="ann@acme-works.de", twice="{{ input.value.twice }}", by="{{ node.go.payload }}"
            ),
        ],
        "edges": [
            {"source": "each", "sourceHandle": "item", "target": "get"},
            {"source": "get", "sourceHandle": "error", "target": "none"},
            {"source": "each", "sourceHandle": "done", "target": "go"},
            {"source": "go", "target": "count"},
            {"source": "count", "target": "told"},
        ],
    }


def read(path: Path) -> Any:
    return json.loads(path.read_text())


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def saved(folder: Path, workflow: Any, sample: Any = None) -> str:
    """Write the workflow and its sample to files, and return the command that publishes them."""
    write(folder, {"flow.json": json.dumps(workflow).encode(), "one.json": json.dumps(sample or {}).encode()})
    return f"templates publish {folder}/flow.json --sample {folder}/one.json --output {folder}/flows --licence MIT"


def test_a_workflow_is_published_signed_added_and_used_by_another_tenant(
    desk: PublishingNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(client: SyncClient, id: str, items: list[str]) -> Any:
        started = client.start(workflow_id=id, inputs={"items": items})
        client.signal(started.id, "go", "bo")
        return client.get(started.id, wait_s=60)

    desk.client.register_workflow(chain(set_step("twice", twice="{{ inputs.n * 2 }}")), workflow_id="Count")
    desk.client.register_workflow(stock(desk.service), workflow_id="stock")
    whole, gap = run(desk.client, "stock", ["a"]), run(desk.client, "stock", ["a", "x", "b"])
    flows = tmp_path / "flows"
    publish = f"templates publish stock --output {flows} --sign {desk.key.path}"
    first = f"{publish} --licence MIT --rename get_url=shop --execution {whole.id}"
    assert desk.says(f"{first} --yes", 1) == transcribed("get:error")
    shown = desk.says(f"{first} --execution gap={gap.id}", 2)
    assert 'results.go = "bo"' in shown
    assert "--yes" in shown
    assert not flows.exists()

    desk.says(f"{first} --execution gap={gap.id} --yes")
    sample = read(flows / "stock/samples/gap.json")
    assert len(sample["results"]["get"]) == 3
    assert sample["results"]["get"][1]["$error"]["code"] == "http_status"
    assert sample["expect"] == {"to": "told-to@example.com", "twice": 6, "by": "bo"}
    assert read(flows / "count/samples/completed.json")["expect"] == {"twice": 2}
    assert not any(
        word in text for text in contents(flows).values() for word in (b"127.0", b"acme", b"pinned")
    )
    desk.says(f"templates check {flows}")

    token = desk.token("admin", "shop")
    with monkeypatch.context() as patched, SyncClient(desk.process.address, token=token) as theirs:
        patched.setenv("THAIYYAL_API_TOKEN", token)
        desk.says(f"templates catalogues create team {flows} --key {desk.key.public_path}")
        desk.says(f"templates use team/stock --id ours -p shop={desk.service} -p told_to=cy@example.org")
        assert run(theirs, "ours", ["b", "a"]).final_output == {
            "to": "cy@example.org",
            "twice": 4,
            "by": "bo",
        }
        with pytest.raises(ApiError) as refusal:
            theirs.templates.sample_from(gap.id)
        assert refusal.value.status == 404
        assert theirs.templates.find_secrets([PLAIN])["found"] == []

    about = read(flows / "stock/template.json")
    about["parameters"]["shop"]["title"] = "Your shop"
    write(flows, {"stock/README.md": b"# Mine\n", "stock/template.json": json.dumps(about).encode()})
    before = contents(flows)
    desk.change("stock", "told", copy="ann@acme-works.de")
    desk.says(f"{publish} --yes")
    changed = {str(path.relative_to(flows)) for path, text in contents(flows).items() if before[path] != text}
    assert changed == {"catalogue.json", "catalogue.json.sig", "stock/template.json", "stock/workflow.json"}
    about["parameters"]["told_to"]["at"] = ["told.values.to", "told.values.copy"]
    assert read(flows / "stock/template.json") == about | {"version": "1.1.0"}
    desk.says(f"templates check {flows}")


@pytest.mark.parametrize(
    ("value", "what"),
    [
        (TOKEN, transcribed()),
        (f"say {PLAIN}!", transcribed("PHRASE")),
        (base64.b64encode(f"ann:{PLAIN}".encode()).decode(), transcribed("PHRASE")),
        ("ask 10.4.0.7 first", transcribed()),
        ("ask ann@acme-works.de first", transcribed()),
    ],
)
def test_a_secret_internal_address_or_email_address_is_rejected_with_its_location(
    desk: PublishingNode, tmp_path: Path, value: str, what: Transcribed
) -> None:
    output = desk.says(saved(tmp_path, chain(set_step("note", text=value))) + " --vault", 1)
    assert "flows/flow/workflow.json:9: note.values.text: " in output
    assert output == what
    assert value not in output
    assert not (tmp_path / "flows").exists()


def test_a_sensitive_value_of_an_execution_is_rejected_until_it_is_replaced(
    desk: PublishingNode, tmp_path: Path
) -> None:
    id = desk.ran("greet", chain(set_step("hi", to="{{ inputs.to }}")), to="ann@acme-works.de", word=PLAIN)
    publish = f"templates publish greet --output {tmp_path} --licence MIT --execution {id} --yes"
    output = desk.says(publish, 1)
    assert output == transcribed("inputs.to", "inputs.word", "PHRASE")
    assert PLAIN not in output
    desk.says(f"{publish} --set inputs.word=hello --replace acme-works.de example.com")
    assert read(tmp_path / "greet/samples/completed.json")["expect"] == {"to": "ann@example.com"}


def test_an_approval_a_failure_and_a_schedule_are_included(desk: PublishingNode, tmp_path: Path) -> None:
    workflow = chain(
        {"id": "ok", "type": "approval", "data": {"title": "Pay?"}},
        {"id": "no", "type": "fail", "data": {"code": "refused", "message": "not now"}},
    )
    workflow["edges"][0]["sourceHandle"] = "rejected"
    desk.client.register_workflow(workflow, workflow_id="ask")
    desk.client.schedules.put(
        "ask", {"workflow": "ask", "when": {"cron": "0 3 2 1 *"}, "inputs": {"to": "a@acme.de"}}
    )
    id = desk.client.start(workflow_id="ask").id
    desk.client.signal(id, "approval:ok", {"approved": False, "comment": "later"})
    assert desk.client.get(id, wait_s=60).status == "failed"
    desk.says(
        f"templates publish ask --output {tmp_path} --licence MIT --execution {id} --schedule ask --yes"
    )
    sample, about = read(tmp_path / "ask/samples/failed.json"), read(tmp_path / "ask/template.json")
    assert (sample["results"]["ok"]["comment"], sample["expect_error"]) == (
        "later",
        {"code": "refused", "node": "no"},
    )
    assert (about["parameters"]["to"]["at"], about["schedule"]["inputs"]) == (
        "schedule.inputs.to",
        {"to": "to@example.com"},
    )


def test_classified_values_are_omitted_even_for_an_authorized_reader(
    desk: PublishingNode, tmp_path: Path
) -> None:
    workflow = chain(set_step("pay", to="{{ inputs.iban }}"))
    unclassified = desk.ran("pay", workflow, iban="DE-7788", n=1)
    classified = desk.ran("pay", workflow | {"inputs": {"iban": {"class": "payment"}}}, iban="DE-7788", n=2)
    assert desk.client.get(classified).final_output == {"to": "DE-7788"}
    assert "7788" not in repr(desk.client.templates.sample_from(classified))
    publish = (
        f"templates publish pay --output {tmp_path} --licence MIT --execution "
        f"{classified} --execution old={unclassified}"
    )
    output = desk.says(f"{publish} --yes", 1)
    assert re.search(r"--set completed:inputs\.iban=VALUE .*\[payment\]", output)
    assert "--set old:inputs.iban=VALUE" in output
    output += desk.says(f"{publish} --yes --set inputs.iban=XX-1")
    assert "7788" not in output + repr(contents(tmp_path).values())


def test_the_classification_in_a_file_applies_to_an_unclassified_execution(
    desk: PublishingNode, tmp_path: Path
) -> None:
    workflow = chain(set_step("pay", to="{{ inputs.iban }}"))
    id = desk.ran("open", workflow, iban="DE-7788")
    write(tmp_path, {"pay.json": json.dumps(workflow | {"inputs": {"iban": {"class": "payment"}}}).encode()})
    output = desk.says(
        f"templates publish {tmp_path}/pay.json --output {tmp_path}/flows --licence MIT --execution {id} --yes",
        1,
    )
    assert re.search(r"--set completed:inputs\.iban=VALUE .*\[payment\]", output)
    assert "7788" not in output


def test_an_outdated_sample_fails_with_a_hint_on_replacing_it(desk: PublishingNode, tmp_path: Path) -> None:
    desk.says(saved(tmp_path, chain(set_step("note", n=1)), {"expect": {"n": 1}}))
    assert "--execution NAME=ID" in desk.says(
        saved(tmp_path, chain(set_step("note", n=2)), {"expect": {"n": 1}}), 1
    )


def test_the_vault_confirms_only_whole_values_and_only_to_callers_who_may_set_them(
    desk: PublishingNode,
) -> None:
    fields = {"base_url": "https://example.com", "token": "staple and more"}
    desk.client.connections.set("crm", fields, type="http")
    found = desk.client.templates.find_secrets([PLAIN[:-1], f"a {PLAIN}", "staple and more"])["found"]
    assert sorted((each["text"], each["name"]) for each in found) == [(1, "PHRASE"), (2, "crm")]
    with SyncClient(desk.process.address, token=desk.token("operator", "default")) as client:
        with pytest.raises(ApiError) as refusal:
            client.templates.find_secrets([PLAIN])
        assert refusal.value.status == 403


def test_a_policy_that_denies_a_secret_also_prevents_guessing_it(desk: PublishingNode) -> None:
    rule = (
        '@id("not-that") forbid (principal, action == Action::"workflows:write", resource == Secret::"KEPT");'
    )
    with SyncClient(desk.process.address, token=desk.token("admin", "ruled")) as client:
        client.set_secret("KEPT", PLAIN)
        client.set_secret("OPEN", "another phrase")
        client.access.put_rules(rule)
        answer = client.templates.find_secrets([PLAIN, "another phrase"])
    assert ([each["name"] for each in answer["found"]], answer["passed_over"]) == (["OPEN"], 1)


def test_a_short_secret_is_confirmed_only_to_an_admin(desk: PublishingNode) -> None:
    guesses = [" ".join(map(str, range(482_000, 483_000))), "Bearer sunshine12", PLAIN]
    with SyncClient(desk.process.address, token=desk.token("admin", "short")) as client:
        for name, value in {"PIN": "482913", "HEADER": guesses[1], "LONG": PLAIN}.items():
            client.set_secret(name, value)
        answer = client.templates.find_secrets(guesses)
    assert ([each["name"] for each in answer["found"]], answer["passed_over"]) == (
        ["HEADER", "LONG", "PIN"],
        0,
    )
    with SyncClient(desk.process.address, token=desk.token("author", "short")) as client:
        answer = client.templates.find_secrets(guesses)
    assert ([each["name"] for each in answer["found"]], answer["passed_over"]) == (["LONG"], 2)


def test_another_workflow_of_the_same_name_replaces_a_template_only_by_name(
    desk: PublishingNode, tmp_path: Path
) -> None:
    desk.says(saved(tmp_path, chain(set_step("first", n=1))) + f" --sign {desk.key.path}")
    before = contents(tmp_path / "flows")
    publish = saved(tmp_path, chain(set_step("second", n=2)))
    assert desk.says(publish, 1) == transcribed("flow")
    output = desk.says(f"{publish} --name flow --dry-run")
    assert output == transcribed(tmp_path, "/flows/flow/workflow.json")
    assert "--yes" in desk.says(f"{publish} --name flow", 2)
    assert contents(tmp_path / "flows") == before
    desk.says(f"{publish} --name flow --yes")
    assert read(tmp_path / "flows/flow/workflow.json")["nodes"][0]["id"] == "second"


def test_the_prompts_let_a_user_rename_decline_and_confirm(desk: PublishingNode, tmp_path: Path) -> None:
    fields = {"connection": "prod-eu", "bucket": "acme-books", "key": "2026/ledger.csv"}
    publish = saved(tmp_path, chain({"id": "get", "type": "s3.get", "data": fields}), {"results": {"get": 1}})
    desk.talks(publish, ("[s3]", "storage"), ("[bucket]", "-"), ("[file]", ""), ("Write this", "y"))
    assert read(tmp_path / "flows/flow/workflow.json")["nodes"][0]["data"] == fields | {
        "connection": "storage",
        "key": "file.csv",
    }
    desk.says(publish)
    assert list(read(tmp_path / "flows/flow/template.json")["parameters"]) == ["storage", "file"]


def test_the_folder_is_as_it_was_when_signing_fails(desk: PublishingNode, tmp_path: Path) -> None:
    publish = saved(tmp_path, chain(set_step("note", text="Acme 10.2.0.1")))
    publish += f" --allow 10.2.0.1 {shlex.quote('a version')}"
    assert desk.says(publish) == transcribed("(a version)")
    before = contents(tmp_path)
    desk.says(f"{publish} --name other --sign {tmp_path}/one.json", 1)
    desk.says(f"{publish} --sign {tmp_path}/one.json", 1)
    assert contents(tmp_path) == before
    assert not (tmp_path / "flows/other").exists()


def test_equal_values_share_a_parameter_and_code_never_becomes_one() -> None:
    steps = [
        {"id": "a", "type": "postgres.query", "data": {"connection": "live", "sql": "https://x.corp"}},
        {"id": "b", "type": "postgres.query", "data": {"connection": "live"}, "policy": {"queue": "dmz"}},
        {"id": "c", "type": "kafka.send", "data": {"connection": "live", "topic": "orders"}},
        {"id": "d", "type": "mail.send", "data": {"to": ["Ann <a@acme.de>", "b@acme.de"], "text": "{{ 1 }}"}},
    ]
    schedule = {"when": {"kafka.messages": {"connection": "live", "topic": "carts"}}}
    draft = TemplateDraft(
        "flow", chain(*steps) | {"_template": {}, "packages": {"thaiyyal-kafka": "1"}}, {}, schedule
    )
    assert [(each.kind, each.at) for each in draft.proposals] == [
        ("connection", ["a.connection", "b.connection"]),
        ("queue", ["b.policy.queue"]),
        ("connection", ["c.connection", "schedule.when.kafka.messages.connection"]),
        ("queue", ["c.topic"]),
        ("mail", ["d.to"]),
        ("queue", ["schedule.when.kafka.messages.topic"]),
    ]
    assert not draft.workflow.keys() & {"_template", "packages"}
    assert [*map(next_version, ("1.9.3", "2026-09", "first"))] == ["1.10.0", "2026-10", "first.1"]
