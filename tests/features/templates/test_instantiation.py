"""Tests the template commands end to end, from a new node to a workflow that has run, and then to its update."""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import asdict
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hatchling.builders.wheel import WheelBuilder

from node.features.templates.background import TemplateService
from node.system.disk import sha256_of
from tests.features.templates.example_templates import chain, greeting, put, set_step, values_of, written
from tests.support.nodes import fork_server
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node, run_cli
from tests.support.rigs.approvals_rig import Missing, approvals_node
from tests.support.system.terminal import Screen
from tests.transcripts import transcribed
from tests.waiting import wait_for_process
from thaiyyal import ApprovalRequired, SyncClient
from thaiyyal.client import ApiError

pytestmark = pytest.mark.shard("templates")

LOOKUP = {
    "workflow.json": chain(
        {"id": "read", "type": "sqlite.query", "data": {"connection": "stock", "sql": "select 7 as n"}},
        set_step("told", n="{{ input.rows[0].n }}", times=1, to="ann@example.com"),
    ),
    "template.json": {
        "title": "Look something up",
        "parameters": {
            "database": {"at": "read.connection", "type": "string", "title": "Database"},
            "times": {"at": "told.values.times", "type": "integer"},
            "to": {"at": "told.values.to", "type": "string", "required": True},
        },
    },
    "samples/one.json": {"results": {"read": {"rows": [{"n": 1}]}}, "expect": {"n": 1}},
}
CALLER = {
    "workflow.json": chain(
        set_step("own", word="x"), {"id": "call", "type": "sub_workflow", "data": {"workflow_id": "called"}}
    ),
    "template.json": {"title": "Call", "parameters": {"word": {"at": "own.values.word"}}},
}


CONFIRMATION = "[y/N]"


class TemplateNode:
    """A node, and the folder of its catalogue `team`."""

    def __init__(self, process: EmbeddedNode, client: SyncClient, folder: Path) -> None:
        self.process, self.client, self.folder = process, client, folder

    def says(self, command: str, status: int = 0) -> str:
        done = run_cli(*shlex.split(command), node=self.process)
        assert done.returncode == status, done.stdout + done.stderr
        return str(done.stdout + done.stderr)

    def publish(self, name: str, files: Any) -> None:
        put(self.folder, name, files)
        self.says(f"templates catalogues refresh team {self.folder}")

    def gives(self, id: str) -> Any:
        return self.client.run(workflow_id=id).final_output

    def change(self, id: str, step: str, **values: Any) -> None:
        workflow = self.client.get_workflow(id).payload
        values_of(workflow, step).update(values)
        self.client.register_workflow(workflow, workflow_id=id)

    def talks(self, command: str, *turns: tuple[str, str]) -> str:
        """Run the command in a terminal. Each turn is a value that the next prompt contains, and the answer."""
        screen, seen = Screen(200), 0
        env = {**os.environ, "THAIYYAL_NODE": self.process.address}
        process = fork_server.start(
            [*fork_server.AS_SCRIPT, *shlex.split(command)], cwd=None, env=env, streams=[screen.theirs] * 3
        )

        def prompt_with(value: str) -> str:
            line = screen.text()[seen:].rpartition("\n")[2]
            return line if value in line and line.endswith(":") else ""

        try:
            for value, answer in turns:
                prompt = wait_for_process(process, partial(prompt_with, value), log=screen.text, what=value)
                assert prompt == transcribed()
                seen = len(screen.text())
                screen.type(f"{answer}\n")
            assert process.wait(90) == 0, screen.text()
        finally:
            if process.poll() is None:
                process.kill()
            screen.close()
        return screen.text()


@pytest.fixture(scope="module")
def here(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TemplateNode]:
    home = tmp_path_factory.mktemp("using")
    for name, files in {
        "lookup": LOOKUP,
        "caller": CALLER,
        "called": greeting(),
        "greeting": greeting(),
    }.items():
        put(home / "team", name, files)
    with embedded_node(home / "data") as process, process.client() as client:
        found = TemplateNode(process, client, home / "team")
        found.says(f"templates catalogues create team {found.folder}")
        yield found


def test_search_try_and_use_lead_to_a_workflow_that_has_run(here: TemplateNode) -> None:
    assert here.says("templates list shopping basket --ready").startswith("order\t")
    assert here.says("templates test order") == transcribed("small")
    assert here.says("templates use order --id prices") == transcribed("--id prices")
    sample = next(iter(here.client.templates.get("order")["samples"].values()))
    result = here.client.run(workflow_id="prices", inputs=sample.get("inputs"))
    assert (result.status, here.client.templates.origin("prices")["state"]) == ("completed", "current")


def test_options_set_parameters_and_a_schedule_and_nothing_is_replaced_silently(here: TemplateNode) -> None:
    here.says("templates use greeting --id hi -p 'word={{ 1 }}' -p 'when=0 3 2 1 *' --schedule")
    assert here.client.schedules.get("hi").definition["when"]["cron"] == "0 3 2 1 *"
    assert "--replace" in here.says("templates use greeting --id hi", 4)
    with pytest.raises(ApiError, match="conflict"):
        here.client.templates.use("greeting", workflow_id="hi")
    with pytest.raises(ApiError) as refusal:
        here.client.templates.use("greeting", parameters={"times": 0})
    assert [each["path"] for each in refusal.value.problems] == ["answers.times"]
    assert here.gives("hi")["text"] == "{{ 1 }} world!"


def test_without_a_terminal_all_missing_requirements_are_reported(here: TemplateNode) -> None:
    output = here.says("templates use orders-to-sheet", 1)
    assert output == transcribed("built-in/orders-to-sheet", "shop --type postgres")
    with pytest.raises(ApiError, check=transcribed("shop")):
        here.client.templates.use("orders-to-sheet")
    with pytest.raises(ApiError, check=transcribed()):
        here.client.templates.use("lookup")


def test_the_wizard_adds_the_package_creates_the_connection_and_repeats_invalid_prompts(
    here: TemplateNode, tmp_path: Path
) -> None:
    screen = here.talks(
        "templates use lookup",
        (CONFIRMATION, "y"),
        ("database [stock]:", "mine"),
        ("times [1]:", "many"),
        ("times [1]:", "3"),
        ("  to:", ""),
        ("  to:", "bob"),
        ("sqlite", ""),
        ("  path", str(tmp_path / "stock.db")),
        ("  mode", "create"),
        *((f"  {name}", "") for name in ("timeout_s", "keys_table", "keys_days")),
        ("mine", "y"),
    )
    assert "'many' is not of type 'integer'" in screen
    assert [line for line in screen.splitlines() if re.search(r"\bone:", line)] == [transcribed()]
    assert here.gives("lookup") == {"n": 7, "times": 3, "to": "bob"}
    again = here.talks(
        "templates use lookup -p to=eve -p times=2", ("lookup", "second"), ("database [mine]:", "1")
    )
    assert "1) mine" in again
    assert here.gives("second") == {"n": 7, "times": 2, "to": "eve"}


def test_a_called_workflow_is_created_too(here: TemplateNode) -> None:
    here.says("templates use caller -p word=Hi -p called.times=4")
    assert here.gives("caller")["value"] == {"text": "Hi world!", "times": 4}


def test_an_update_keeps_own_changes_shows_conflicts_and_is_undone(here: TemplateNode) -> None:
    files = greeting()
    here.publish("moving", files)
    here.client.templates.use("moving", parameters={"times": 2})
    here.change("moving", "words", unit="t", mine=True)
    values_of(files["workflow.json"], "words")["unit"] = "g"
    values_of(files["workflow.json"], "line")["unit"] = "{{ input.unit }}"
    files["template.json"]["version"] = "2.0.0"
    here.publish("moving", files)
    assert "2.0.0" in here.says("workflows show moving")

    output = here.says("templates update moving --yes", 1)
    assert output == transcribed("words.data.values.unit", "data.values.unit", "values.mine")
    with pytest.raises(ApiError, check=transcribed()):
        here.client.templates.update("moving")
    with pytest.raises(ApiError, check=transcribed()):
        here.client.templates.update("moving", choices={"*": "mine"}, if_version=1)

    screen = here.talks("templates update moving", ("mine, template", "template"), ("moving", "y"))
    assert here.gives("moving") == {"text": "Hello world!", "times": 2, "unit": "g"}
    assert values_of(here.client.get_workflow("moving").payload, "words")["mine"] is True
    assert here.client.templates.update("moving")["is_current"]

    here.says(screen.rpartition("thaiyyal-node ")[2].splitlines()[0])
    assert here.gives("moving") == {"text": "Hello world!", "times": 2}
    assert here.client.templates.origin("moving")["state"] == "newer"


def test_an_update_that_fails_a_sample_is_not_saved_and_a_withdrawn_template_is_reported(
    here: TemplateNode,
) -> None:
    files = greeting()
    here.publish("ending", files)
    here.client.templates.use("ending")
    here.change("ending", "words", mark="?")
    with pytest.raises(ApiError, match=r"sample ann: expect\.text"):
        here.client.templates.update("ending", parameters={"times": 5})
    assert here.client.get_workflow("ending").version == 2

    files["template.json"]["withdrawn"] = "It greets \x1b[2Jthe wrong people"
    here.publish("ending", files)
    for command in ("workflows list", "workflows show ending", "doctor"):
        done = run_cli(*command.split(), node=here.process)
        assert "withdrawn: It greets  [2Jthe wrong" in done.stdout + done.stderr
    with pytest.raises(ApiError, check=transcribed()):
        here.client.templates.use("ending", workflow_id="other")


def test_an_update_warns_of_a_staged_version_and_quotes_suggested_commands(here: TemplateNode) -> None:
    odd, files = "it's; reboot #", greeting()
    files["workflow.json"]["inputs"][odd] = {"required": True}
    values_of(files["workflow.json"], "words")[odd] = 1
    files["template.json"]["parameters"]["odd"] = {"at": f"words.values.{odd}"}
    here.publish("odd", files)
    assert f"{odd}=…" in shlex.split(
        here.says("templates use odd --skip-tests").partition("thaiyyal-node run")[2]
    )
    here.change("odd", "words", **{odd: 2})
    held = here.client.get_workflow("odd").payload
    values_of(held, "words")["mine"] = True
    here.process.request("POST", "/v1/workflows", {"id": "odd", "workflow": held, "hold": True})
    output = here.says("templates update odd -p odd=3 --yes", 1)
    assert output == transcribed(3)
    assert shlex.split(output.partition("--mine")[2])[0] == f"words.data.values.{odd}"


def test_the_wizard_shows_secrets_and_the_whole_schedule_and_outlives_a_refusal(here: TemplateNode) -> None:
    request = {"url": "https://example.invalid/", "headers": {"key": "{{ secrets.KEY }}"}}
    about = {"title": "Tell", "schedule": {"when": {"cron": "0 2 1 1 *"}, "tell": "payout"}}
    workflow = chain({"id": "send", "type": "http", "data": request})
    here.publish("telling", {"workflow.json": workflow, "template.json": about})
    screen = here.talks(  # the node has no master key
        "templates use telling",
        ("KEY", "hunter2"),
        (CONFIRMATION, "y"),
        (CONFIRMATION, ""),
    )
    assert re.search(r"telling\b.*\bKEY\b", screen)
    assert "hunter2" not in screen
    assert "payout" in screen.rpartition(CONFIRMATION)[0]
    with pytest.raises(ApiError, match="not_found"):
        here.client.schedules.get("telling")


@pytest.mark.parametrize(
    ("step", "pins"),
    [
        ("postgres.query", {"thaiyyal-postgres": "99"}),
        ("acme.x", {"acme": "1; reboot"}),
    ],
)
def test_a_catalogue_cannot_supply_a_package_under_a_reserved_or_wrong_name(
    here: TemplateNode, monkeypatch: pytest.MonkeyPatch, step: str, pins: dict[str, str]
) -> None:
    workflow = chain({"id": "a", "type": step, "data": {}}, packages=pins)
    files = written({"x/workflow.json": workflow, "x/template.json": {"title": "X"}})
    files["packages/thaiyyal_postgres-99-py3-none-any.whl"] = b"wheel"
    tenant = step.partition(".")[0]
    with SyncClient(here.process.address, tenant=tenant) as client:
        client.catalogues.add("own", "flows", files=files)
    monkeypatch.setenv("THAIYYAL_TENANT", tenant)
    assert here.says("templates use x", 1) == transcribed("THAIYYAL_TENANT=", tenant)
    assert here.says("templates add-integrations x", 1) == transcribed()


def test_a_workflow_stored_in_a_file_is_updated_there(here: TemplateNode, tmp_path: Path) -> None:
    file = tmp_path / "kept.yaml"
    here.says(f"templates use greeting --id kept --output {file} --skip-tests")
    here.says(f"templates use greeting --id kept --output {file}", 2)
    with pytest.raises(ApiError, match="not_found"):
        here.client.get_workflow("kept")
    file.write_text("# ours\n" + file.read_text())
    here.says(f"workflows register {file} --id kept")
    here.says(f"templates update kept -p times=3 --output {file}")
    assert file.read_text().startswith("# ours\n")
    assert here.gives("kept")["times"] == 1
    here.says(f"workflows register {file} --id kept")
    assert here.gives("kept")["times"] == 3
    here.says(f"workflows export {tmp_path / 'all'}")
    assert '"_template"' in (tmp_path / "all" / "kept.json").read_text()


async def test_approvers_see_the_workflow_and_a_viewer_cannot_create_one(tmp_path: Path) -> None:
    rule = """@id("payouts") @agree("1 of finance")
        forbid (principal, action == Action::"workflows:write", resource == Workflow::"payout");"""
    keeping = TemplateService(SimpleNamespace(payloads=Missing()))  # the built-in catalogue needs no more
    async with AsyncExitStack() as stack, approvals_node(tmp_path, templates=keeping) as there:
        stack.push_async_callback(keeping.close)
        async with there.client("root", "admins") as root:
            await root.access.put_rules(rule)
        async with there.client("art", "authors") as art:
            assert (await art.templates.use("order", workflow_id="payout", dry_run=True))[
                "registered"
            ] is None
            with pytest.raises(ApprovalRequired) as waits:
                await art.templates.use("order", workflow_id="payout")
            async with there.client("fay", "finance") as fay:
                with pytest.raises(ApiError, match="forbidden"):
                    await fay.templates.use("order")
                with pytest.raises(ApiError, match="forbidden"):
                    await fay.templates.use("order", dry_run=True)
                assert "_template" in repr(asdict(await fay.approvals.get(waits.value.request)))
                await fay.approvals.approve(waits.value.request)
            assert (await art.templates.update("payout", dry_run=True))["is_current"]


@pytest.mark.slow
def test_a_third_party_package_comes_from_the_catalogue_through_its_lock_file(tmp_path: Path) -> None:
    source, wheels = tmp_path / "acme", tmp_path / "team" / "packages"
    (source / "acme").mkdir(parents=True)
    (source / "acme" / "__init__.py").write_text(
        'from thaiyyal import step_type\n\n@step_type("acme.seven")\ndef seven() -> int:\n    return 7\n'
    )
    (source / "pyproject.toml").write_text(
        '[project]\nname = "acme"\nversion = "1.0"\n[project.entry-points."thaiyyal.steps"]\nacme = "acme"\n'
    )
    [wheel] = map(Path, WheelBuilder(str(source)).build(directory=str(wheels), versions=["standard"]))
    lock = '[[packages]]\nname = "acme"\nwheels = [{{path = "{}", hashes = {{sha256 = "{}"}}}}]\n'
    (wheels / "pylock.toml").write_text(lock.format(wheel.name, "0" * 64))
    workflow = chain({"id": "a", "type": "acme.seven", "data": {}})
    put(wheels.parent, "seven", {"workflow.json": workflow, "template.json": {"title": "Seven"}})
    with embedded_node(tmp_path / "data") as process, process.client() as client:
        here = TemplateNode(process, client, wheels.parent)
        here.says(f"templates catalogues create team {here.folder}")
        refusal = here.says("templates use seven --add-integrations", 1)
        assert re.sub(r"\S+/pylock", "pylock", refusal) == transcribed("pylock.toml")
        (wheels / "pylock.toml").write_text(lock.format(wheel.name, sha256_of(wheel)))
        here.says(f"templates catalogues refresh team {here.folder}")
        added = run_cli("templates", "add-integrations", "seven", "--json", node=process)
        assert json.loads(added.stdout) == {"template": "team/seven", "added": ["acme"]}
        here.says("templates use seven")
        assert here.gives("seven") == 7
