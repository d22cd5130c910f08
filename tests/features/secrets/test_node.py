"""Tests linked secrets on a real node with one runner, a file store, and a command store that can be unavailable."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.error import HTTPError

import pytest
from click.testing import CliRunner

from cli.main import commands
from tests.features.secrets.rig import STEPS, ended, hurried, link, outlast_limits, start, waits
from tests.support.nodes.embedded_node import run_cli
from tests.support.rigs.access_broker_rig import access_broker_node, one_step, put_rules, run
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import ApiError

pytestmark = pytest.mark.shard("access")

PROGRAM = """#!/bin/sh
cd "$(dirname "$0")"
echo "$1" >> asked
if [ -e away ]; then echo "the line is dead" >&2; exit 75; fi
printf '%s for %s\\n' "$1" "$THAIYYAL_SECRET_STEP"
"""


class Echo(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.headers["X-Key"][::-1].encode())

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("links")


@pytest.fixture(scope="module")
def served(folder):
    (folder / "files/default/db").mkdir(parents=True)
    for name, text in {"password": "of-the-database\n", "port": "5432", "host": "localhost"}.items():
        (folder / "files/default/db" / name).write_text(text)
    (folder / "program").write_text(PROGRAM)
    (folder / "program").chmod(0o755)
    stores = {"file": {"folder": "files/{tenant}"}, "command": {"run": ["./program"], "remember_s": 0}}
    (folder / "stores.json").write_text(json.dumps(stores))
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as echo:
        threading.Thread(target=echo.serve_forever, args=(0.02,), daemon=True).start()
        url = f"http://127.0.0.1:{echo.server_port}"
        keys = {"shop": "{{ secrets.db.password }}", "bank": "{{ secrets.flaky }}"}
        clients = {name: {"base_url": url, "headers": {"X-Key": key}} for name, key in keys.items()}
        (folder / "clients.json").write_text(json.dumps(clients))
        options = [
            "--secret-stores",
            str(folder / "stores.json"),
            "--http-clients",
            str(folder / "clients.json"),
        ]
        with access_broker_node(
            folder, STEPS, *options, "--slots", "1", "--allow-http", "--allow-localhost"
        ) as running:
            link(running, "db", "file:db")
            link(running, "flaky", "command:key")
            yield running
        echo.shutdown()


@pytest.fixture
def away(folder):
    (folder / "away").touch()
    yield folder / "away"
    (folder / "away").unlink(missing_ok=True)


def read(served, text):
    found = run(served, "reader", one_step("read", "backwards", text=text))
    return found["error"] or found["final_output"][::-1]


def test_templates_and_ctx_read_a_linked_secret_and_long_fields_are_redacted(served):
    assert read(served, "{{ secrets.db.password }}:{{ secrets.db.port }}") == "of-the-database:5432"
    found = run(served, "shower", one_step("read", "show", name="db"))["final_output"]
    assert found["secret"] == {"host": "[secret db.host]", "password": "[secret db.password]", "port": "5432"}
    assert "of-the-database" not in served.log_text()


def test_two_steps_in_one_task_each_get_their_own_value_from_the_store(served):
    data = {"text": "{{ secrets.flaky }}"}
    steps = [{"id": id, "type": "joined", "data": data} for id in "ab"]
    steps.append({"id": "c", "type": "http", "data": {"client": "bank", "url": "/"}})
    edges = [{"source": "a", "target": "b"}, {"source": "b", "target": "c"}]
    found = run(served, "pair", {"language": 2, "nodes": steps[:2], "edges": edges[:1]})
    assert found["final_output"][::-1] == ",key for pair/a,key for pair/b"
    found = run(served, "pair", {"language": 2, "nodes": steps, "edges": edges})
    assert found["final_output"][::-1] == "key for pair/c"


@pytest.mark.parametrize("value", ["[" * 200 + "]" * 200, str(2**64 - 1), "1e308"], ids=range(3))
def test_a_malformed_field_does_not_crash_the_runner(served, folder, request, value):
    name = f"odd{request.node.callspec.id}"
    (folder / "files/default" / name).write_text(f'{{"a": "of-the-file", "b": {value}}}')
    link(served, "odd", f"file:{name}#*")
    found = read(served, "{{ secrets.odd.a }}")
    assert found == "of-the-file" or found["code"] == "secret_unusable", found


def test_a_secret_is_set_from_a_file_as_windows_saves_it(served):
    words = ["secrets", "set", "saved", "--node", served.address]
    assert CliRunner().invoke(commands, words, "pä\tssword\r\n".encode("utf-8-sig")).exit_code == 0
    for encoding in ("utf-16", "utf-16-le", "utf-16-be", "utf-32"):
        for value in ("password\r\n", "pässword", "пароль"):  # The last has no zero byte in UTF-16.
            refused = CliRunner().invoke(commands, words, value.encode(encoding))
            assert (refused.exit_code != 0, "UTF-16" in refused.stderr) == (True, True)
    assert read(served, "{{ secrets.saved }}") == "pä\tssword"


def test_the_commands_print_what_they_changed_as_json(served):
    for words, printed in (
        ("set shown", {"name": "shown"}),
        ("delete shown", {"deleted": "shown"}),
        ("link shown file:db", {"name": "shown", "place": "file:db"}),
        ("unlink shown", {"unlinked": "shown"}),
    ):
        done = CliRunner().invoke(commands, f"secrets {words} --json --node {served.address}", "hunter2")
        assert json.loads(done.output) == printed


def test_stored_and_linked_secrets_share_one_namespace(served):
    def places():
        return [each["place"] for each in client.secrets() if each["name"] == "both"]

    with served.client() as client:
        client.set_secret("both", "is-kept")
        with pytest.raises(ApiError, check=transcribed("both")):
            client.unlink_secret("both")
        assert run_cli("secrets", "link", "both", "file:db/password", node=served).returncode == 0
        assert (places(), read(served, "{{ secrets.both }}")) == (["file:db/password"], "of-the-database")
        assert served.request("POST", "/v1/encryption/rewrap")["rewrapped"] == 0
        client.set_secret("both", "is-kept-again")
        assert (places(), read(served, "{{ secrets.both }}")) == ([None], "is-kept-again")
        for forget in (client.delete_secret, client.unlink_secret):
            client.link_secret("both", "file:db")
            forget("both", force=True)  # The workflow that read it is still registered.
            assert places() == []
    with pytest.raises(HTTPError) as refused:
        link(served, "both", "file:../other/db")
    assert json.load(refused.value)["detail"] == transcribed()


def test_a_check_knows_links_and_finds_a_store_that_a_node_lacks(served):
    link(served, "lost", "elsewhere:db")
    workflow = one_step("read", "backwards", text="{{ secrets.db.password }} {{ secrets.lost }}")
    found = served.request("POST", "/v1/workflows:validate", {"workflow": workflow, "cluster": True})
    assert [each["code"] for each in found["obstacles"]] == ["store_unknown"]
    assert read(served, "{{ secrets.lost }}")["code"] == "store_unknown"


def test_a_dynamically_chosen_client_authorizes_and_fetches_only_its_own_secrets(served, away):
    rule = 'permit (principal == Step::"caller/call", action == Action::"secret", resource == Secret::"db");'
    put_rules(served, rule)
    try:
        found = run(served, "caller", one_step("call", "http", client='{{ "shop" }}', url="/"))
        assert found["final_output"] == "of-the-database"[::-1]
        for client in ("bank", '{{ "bank" }}'):
            error = run(served, "caller", one_step("call", "http", client=client, url="/"))["error"]
            assert (error["code"], error["node"]) == ("step_refused", "call")
        put_rules(served, rule.replace("caller/call", "caller/before"))
        workflow = one_step("call", "http", client='{{ "shop" }}', url="/")
        del workflow["nodes"][0]["policy"]  # A step with a policy gets its own task.
        workflow["nodes"].append(
            {"id": "before", "type": "joined", "data": {"text": "{{ secrets.db.host }}"}}
        )
        found = run(served, "caller", workflow | {"edges": [{"source": "before", "target": "call"}]})
        assert found["status"] == "failed", "by the permit of another step of its task"
        assert (found["error"]["code"], found["error"]["node"]) == ("step_refused", "call")
    finally:
        put_rules(served, "")


def test_tasks_wait_for_a_store_beyond_their_limits_without_blocking_others(served, folder, away):
    waiting = {
        "template": hurried("backwards", text="{{ secrets.flaky }}"),
        "awaits": hurried("awaits", name="flaky"),
        "blocks": hurried("blocks", name="flaky"),
        "computes": hurried("computes_and_reads", start="fla"),
        "plain": hurried("show", name="flaky"),
    }
    ids = {}
    for name, workflow in waiting.items():
        ids[name] = start(served, name, workflow)
        assert waits(served, ids[name], "the line is dead")["text"] == transcribed("flaky", "command")
    # more than the limits on prefetch and on substitute runners
    more = [start(served, "plain") for _ in range(20)]
    for id in more:
        waits(served, id, "the line is dead")
    assert read(served, "others") == "others"
    asked = len((folder / "asked").read_text().split())
    outlast_limits()
    eventually(lambda: len((folder / "asked").read_text().split()) > asked, what="another try")
    away.unlink()
    found = {name: ended(served, id) for name, id in ids.items()}
    assert [each["error"] for each in found.values()] == [None] * 5
    for name in ("template", "awaits", "blocks", "computes"):
        assert found[name]["final_output"][::-1] == f"key for {name}/read"
    assert {ended(served, id)["status"] for id in more} == {"completed"}
    assert "worker.runner_lost" not in served.log_text()


def test_a_write_that_cannot_wait_on_the_event_loop_fails_with_a_hint_and_is_not_repeated(served, away):
    error = run(served, "writer", one_step("read", "computes_and_writes", start="fla"))["error"]
    assert error["code"] == "store_unavailable"
    assert error["message"] == transcribed("ctx.asecret")


def test_a_waiting_step_can_be_cancelled_or_unblocked_by_setting_the_secret(served, away):
    link(served, "moved", "command:moved")
    cancelled = start(served, "cancelled", one_step("read", "show", name="moved"))
    held = start(served, "held", one_step("read", "backwards", text="{{ secrets.moved }}"))
    for id in (cancelled, held):
        waits(served, id, "the line is dead")
    served.request("POST", f"/v1/executions/{cancelled}/cancel")
    assert ended(served, cancelled)["status"] == "cancelled"
    served.request("PUT", "/v1/secrets/moved", {"value": "is-kept"})
    assert ended(served, held)["final_output"][::-1] == "is-kept"


def test_a_node_stops_while_a_task_waits_and_runs_it_after_its_next_start(served, away):
    link(served, "later", "command:later")
    id = start(served, "later", one_step("read", "backwards", text="{{ secrets.later }}"))
    waits(served, id, "the line is dead")
    assert served.stop() == 0
    away.unlink()
    served.start()
    found = ended(served, id)
    assert (found["error"], found["final_output"]) == (None, "later for later/read"[::-1])
