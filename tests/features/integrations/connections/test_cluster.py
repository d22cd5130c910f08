"""Connections on real processes: a voter and a worker, neither of which allows private addresses."""

from __future__ import annotations

import json
import re
import select
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from urllib.request import Request, urlopen

import pytest

from tests.features.integrations.connections.rig import cli, echoing, key_file
from tests.support.nodes import fork_server
from tests.support.nodes.embedded_cluster import embedded_cluster
from tests.support.nodes.embedded_node import embedded_node, run_cli
from tests.support.rigs.access_broker_rig import one_step, put_rules, run
from tests.support.system.terminal import Screen
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import SyncClient
from thaiyyal.errors import ApiError, ApprovalRequired

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def echo():
    with echoing() as server:
        yield server


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, echo):
    folder = tmp_path_factory.mktemp("connections")
    (folder / "clients.json").write_text(
        json.dumps({"filed": {"base_url": echo.url, "headers": {"X-Key": "of-the-file"}}})
    )
    options = [
        *key_file(folder / "key"),
        "--slots",
        "1",
        "--allow-http",
        "--http-clients",
        str(folder / "clients.json"),
    ]
    with embedded_cluster(folder, options=options) as running:
        running.add("w0", options=["--labels", "place=far"])
        running.wait_formed(voters=1, up=2)
        yield running


@pytest.fixture
def voter(cluster):
    yield cluster.nodes["v0"]
    put_rules(cluster.nodes["v0"], "")


@pytest.fixture
def client(voter):
    with voter.client() as made:
        yield made


def save_connection(client, name, echo, **fields):
    client.connections.set(name, {"base_url": f"{echo.url}/v1", **fields}, type="http")
    client.connections.allow(name, echo.place)


def on_worker(type, **data):
    """Return a workflow whose step runs on the worker."""
    workflow = one_step("a", type, **data)
    workflow["nodes"][0]["policy"]["labels"] = {"place": "far"}
    return workflow


def test_the_commands_lead_from_a_new_connection_to_one_that_works(cluster, echo, tmp_path):
    worker, new = cluster.nodes["w0"], ("set", "first", "--type", "http", "-f", f"base_url={echo.url}")
    assert "--ask token" in cli(worker, *new, "-f", "token=in-the-open").output
    assert cli(worker, *new, "--ask", "tokn").output == transcribed("token")
    assert cli(worker, *new, "--ask", "token", input="wrong-one\n").exit_code == 0
    refused = cli(worker, "test", "first")
    assert refused.exit_code == 1
    assert refused.output.count(f"`thaiyyal-node connections allow first {echo.place}`") == 2
    assert "Bearer wrong-one" not in echo.logins
    cli(worker, "allow", "first", echo.place)
    failed = json.loads(cli(worker, "test", "first", "--json").stdout)["nodes"]
    assert [each["field"] for each in failed] == ["token"] * 2
    assert cli(worker, "test", "first", "-f", "token=@-", input="right-one").exit_code == 0
    assert "returned 401" in cli(worker, "show", "first").output, "what is only tried changes nothing"
    (tmp_path / "token").write_text("right-two\n")
    cli(worker, "set", "first", "-f", f"token=@{tmp_path}/token")
    cli(worker, "set", "first", "-f", 'headers={"X-Team": "shop"}')
    assert not json.loads(cli(worker, "show", "first", "--json").output).get("last_error")
    assert not re.search(r"\b401\b", cli(worker, "show", "first").output)
    assert cli(worker, "test", "first").exit_code == 0
    assert echo.logins[-1] == "Bearer right-two"
    assert "token_header" in cli(worker, "types", "http").output
    assert "first" in cli(worker, "list").output
    cli(worker, "delete", "first")
    assert "first" not in cli(worker, "list").output


@pytest.mark.parametrize(
    ("keys", "said"),
    [
        ("unseen token\r", None),
        ("unseen" * 700 + "\r", "token=@FILE"),
        ("-----BEGIN\runseen\r", "token=@FILE"),
    ],
    ids=["typed", "cut", "pasted"],
)
def test_a_terminal_does_not_echo_a_secret_and_a_partial_one_is_not_saved(voter, client, echo, keys, said):
    save_connection(client, "typed", echo, token="as-before")
    command = [
        *fork_server.AS_SCRIPT,
        "connections",
        "set",
        "typed",
        "--ask",
        "token",
        "--node",
        voter.address,
    ]
    with closing(Screen()) as screen:
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), screen.theirs)
        process = subprocess.Popen(["setsid", "--ctty", *command], **streams)
        try:
            eventually(lambda: "token:" in screen.text() and not screen.echoes, what="the question")
            screen.type(keys)
            assert (process.wait(30) == 0) == (said is None)
        finally:
            process.kill()
        assert screen.echoes
        assert not select.select([screen.theirs], [], [], 0)[0], "nothing is left for the shell"
    assert said is None or said in screen.text()
    assert "unseen" not in screen.text()
    client.connections.test("typed")
    assert echo.logins[-1] == ("Bearer unseen token" if said is None else "Bearer as-before")
    client.connections.remove("typed")


def test_a_new_host_inherits_neither_the_stored_secret_nor_the_allowlist_entry(client, echo):
    save_connection(client, "moved", echo, token="kept-token")
    with echoing() as other:
        for call in (client.connections.set, client.connections.test):
            with pytest.raises(ApiError, check=transcribed("fields.token")):
                call("moved", {"base_url": other.url})
        client.connections.set("moved", {"base_url": other.url, "token": "mine-now"})
        assert {(each.allow, each.field) for each in client.connections.test("moved").nodes} == {
            (other.place, "base_url")
        }
        onward = {"base_url": echo.url, "token": "mine-now", "test_path": f"/?to={other.url}"}
        assert not client.connections.test("moved", onward).ok
        assert not other.logins


def test_concurrent_changes_to_different_fields_all_apply(voter, client, echo):
    save_connection(client, "busy", echo, token_header="X-Key")
    fields = {"user": "me", "password": "a-password", "token": "a-token", "test_path": "/me"}
    with ThreadPoolExecutor() as threads:
        list(
            threads.map(
                lambda each: voter.request("PUT", "/v1/connections/busy", {"fields": dict([each])}),
                fields.items(),
            )
        )
    found = client.connections.get("busy")
    assert {*found.fields, *found.secrets} >= set(fields)
    with pytest.raises(ApiError, check=transcribed()):
        client.connections.set("busy", {}, only_new=True)


def test_connections_from_a_file_are_listed_in_pages_and_their_names_are_reserved(voter, client, echo):
    save_connection(client, "filed2", echo)
    page = voter.request("GET", "/v1/connections?limit=1&type=http&cursor=filed")
    assert ([(each["name"], each["source"]) for each in page["items"]], page["cursor"]) == (
        [("filed", "file")],
        "filed2",
    )
    assert "of-the-file" not in str(page)
    with pytest.raises(ApiError, match="--http-clients"):
        save_connection(client, "filed", echo)


def test_access_depends_on_tenant_role_and_policies_and_is_audited(voter, client, echo):
    save_connection(client, "ours", echo, token="our-token")
    token = client.access.create_token("them", role="admin", tenant="them").text
    with SyncClient(voter.address, token=token) as them:
        assert [each.name for each in them.connections.list()] == ["filed"]
        with pytest.raises(ApiError, match="cluster:admin"):
            save_connection(them, "ours", echo)
        assert [(each.node, each.code) for each in them.connections.test("ours").nodes] == [
            ("#1", "address_refused"),
            ("#2", "address_refused"),
        ]
    assert client.connections.get("ours").last_error is None
    put_rules(voter, f'forbid (principal, action == Action::"connect", resource == Host::"{echo.place}");')
    assert [each.text for each in client.connections.test("ours").nodes] == [transcribed()] * 2
    put_rules(
        voter, 'forbid (principal, action == Action::"workflows:write", resource == Connection::"ours");'
    )
    with SyncClient(voter.address, token=client.access.create_token("ann", role="author").text) as ann:
        for call in (ann.connections.test, ann.connections.remove):
            with pytest.raises(ApiError, check=transcribed()):
                call("ours")
    told = ("http: base_url, token", f"+{echo.place}", "testConnection")
    eventually(
        lambda: all(each in str(voter.request("GET", "/v1/audit?limit=500")) for each in told),
        what="the records",
    )


def test_an_approver_sees_the_fields_without_the_secrets(voter, client, echo):
    ann, bob = (
        client.access.create_token(name, role="author", tenant="careful").text for name in ("ann", "bob")
    )
    rule = """@id("two") @agree("1 of role:author")
        forbid (principal, action == Action::"workflows:write", resource is Connection)
        unless { principal in Role::"admin" };"""
    with SyncClient(voter.address, token=ann) as requester, SyncClient(voter.address, token=bob) as other:
        requester.connections.set("held", {"base_url": echo.url, "token": "token-before"}, type="http")
        with SyncClient(voter.address, tenant="careful") as admin:
            admin.access.put_rules(rule)
        change = {"base_url": f"{echo.url}/v2", "token": "token-after"}
        with pytest.raises(ApprovalRequired) as held:
            requester.connections.set("held", change)
        request = Request(
            f"{voter.address}/v1/decisions/{held.value.request}", headers={"Authorization": f"Bearer {bob}"}
        )
        with urlopen(request) as answer:
            seen = answer.read().decode()
        assert "/v2" in seen
        assert "token-" not in seen
        assert requester.connections.test("held", change).nodes, "a test waits for nobody"
        other.approvals.approve(held.value.request)
        assert requester.connections.set("held", change).fields == {"base_url": change["base_url"]}


def test_a_connection_survives_rewrap_and_restore_and_needs_a_key_only_for_secrets(tmp_path, echo):
    options = ("--slots", "1", "--allow-http")
    with embedded_node(tmp_path / "old", *options) as old, old.client(attempts_max=1) as client:
        save_connection(client, "shop", echo)
        with pytest.raises(ApiError, check=transcribed()):
            client.connections.set("shop", {"token": "long-lived"})
    with (
        embedded_node(tmp_path / "old", *options, *key_file(tmp_path / "key")) as old,
        old.client() as client,
    ):
        client.connections.set("shop", {"token": "long-lived"})
    both = key_file(tmp_path / "key", (tmp_path / "key").read_text())
    with embedded_node(tmp_path / "old", *options, *both) as old:
        assert old.request("POST", "/v1/encryption/rewrap")["rewrapped"] == 1
        assert run_cli("cluster", "backup", str(tmp_path / "backup"), node=old).returncode == 0
    (tmp_path / "key").write_text((tmp_path / "key").read_text().splitlines()[0])
    assert (
        run_cli(
            "cluster", "restore", str(tmp_path / "backup"), "--data-dir", str(tmp_path / "new")
        ).returncode
        == 0
    )
    with embedded_node(tmp_path / "new", *options, *both) as new, new.client() as client:
        eventually(lambda: client.connections.test("shop").ok, what="a test that passes")
        assert echo.logins[-1] == "Bearer long-lived"


def test_an_http_step_on_a_worker_never_sees_an_old_connection_nor_shows_its_secrets(voter, client, echo):
    client.connections.set("api", {"base_url": f"{echo.url}/v1", "token": "wrong-token"}, type="http")
    refused = run(voter, "fetch", on_worker("http", client="api", url="orders/7"))["error"]
    assert refused["message"] == transcribed("api", echo.place)
    client.connections.allow("api", echo.place)
    assert "Bearer [secret api.token]" in run(voter, "fetch")["error"]["message"]
    assert eventually(lambda: client.connections.get("api").last_error, what="its error")["field"] == "token"
    for number in range(5):
        client.connections.set("api", {"token": f"{{{{ token }}}} number {number}"})
        assert run(voter, "fetch")["final_output"] == {
            "login": "Bearer [secret api.token]",
            "path": "/v1/orders/7",
        }
        assert echo.logins[-1] == f"Bearer {{{{ token }}}} number {number}"
    client.connections.set("api", {"token": None, "user": "me", "password": "a:b%41-long"})
    assert run(voter, "fetch")["final_output"]["login"] == "Basic [secret api.login]"
    assert echo.logins[-1] == "Basic bWU6YTpiJTQxLWxvbmc="
    with pytest.raises(ApiError, check=transcribed("fetch")):
        client.connections.remove("api")
    client.connections.remove("api", force=True)
    assert run(voter, "fetch")["error"]["code"] == "http_client_unknown"


def test_an_allowlist_entry_applies_only_to_the_connections_own_host_and_steps(voter, client, echo):
    save_connection(client, "own", echo, token="a-token-of-its-own")
    with echoing() as other:
        client.connections.allow("own", other.place)
        assert not run(voter, "on", on_worker("http", client="own", url="/", query={"to": "/v1/b"}))["error"]
        for data in (
            {"client": "own", "url": "/", "query": {"to": other.url}},
            {"client": "filed", "url": "/"},
            {"url": echo.url},
            {"client": "{{ 'own' }}", "url": "/"},
        ):
            assert run(voter, "on", on_worker("http", **data))["error"]["message"] == transcribed()
        assert not other.logins


def test_a_policy_can_deny_a_connection_to_a_workflow(voter, client, echo):
    save_connection(client, "ruled", echo)
    put_rules(
        voter,
        'permit (principal in Workflow::"may", action == Action::"use", resource == Connection::"ruled");',
    )
    workflow = on_worker("http", client="ruled", url="/")
    assert not run(voter, "may", workflow)["error"]
    assert run(voter, "other", workflow)["error"]["message"] == transcribed("other/a", "ruled")
    put_rules(voter, 'permit (principal, action == Action::"connect", resource == Host::"other.test:1");')
    assert run(voter, "may")["error"]["message"] == transcribed(echo.place)
