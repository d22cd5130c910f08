"""Tests secret locations, the stores configuration file, and the stores themselves, without a node."""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from node.errors import RequestInvalid, ThaiyyalError
from node.features.secrets.background import LinkedSecrets
from node.features.secrets.locations import parse_secret_location
from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.system import clocks
from node.worker.broker.access_broker import AccessBroker, AccessSession
from node.worker.broker.secret_stores import SecretStoresInvalid, hidden_store_paths, read_stores
from node.worker.messages import SegmentKind
from tests.transcripts import transcribed


def declared(folder, stores, **environment):
    (folder / "stores.json").write_text(json.dumps(stores), encoding="utf-8-sig")
    return read_stores(folder / "stores.json", {"PATH": os.environ["PATH"], **environment})


class Node:
    """A mock node with an access broker, on which every tenant has one linked secret, `it`."""

    def __init__(self, folder, stores, own=()):
        self.place = ""
        self.door = AccessBroker(self)
        self.door.register_provider("token", self._token)
        self.part = LinkedSecrets(self.door, self, declared(folder, stores), own)

    def links(self, tenant):
        return {"it": self.place}

    def rule_texts(self, tenant):
        return ()

    async def catch_up(self, tenant):
        pass

    async def _token(self, visit, step, audience):
        return f"token-for-{audience}"

    def visit(self, tenant="shop"):
        frame = SimpleNamespace(tenant=tenant, workflow="refund")
        return AccessSession(
            frame, ("x", 0, (), 1), SegmentKind(False, "a", "a", 1, 2, python_steps=("a", "b"))
        )

    async def read(self, place, tenant="shop", step="a"):
        """The secret, or `CODE: TEXT`, or `waits: TEXT`."""
        self.place, visit, wait_reason = place, self.visit(tenant), asyncio.Future()

        def on_wait(_):
            is_only_slow = visit.waits_for and not self.part._outage_reason(tenant, "it")
            if not wait_reason.done() and not is_only_slow:
                wait_reason.set_result(visit.waits_for)

        visit.on_wait = on_wait
        work = visit.run(self.door.handle_request(visit, step, "secret", "it"))
        try:
            await asyncio.wait([work, wait_reason], return_when=asyncio.FIRST_COMPLETED)
            return (
                f"waits: {wait_reason.result()}"
                if wait_reason.done() and wait_reason.result()
                else await work
            )
        except ThaiyyalError as error:
            return f"{error.code}: {error.message}"
        finally:
            visit.end()


@pytest.mark.parametrize(
    "text",
    [
        *(
            "hunter2",
            "file:",
            ":a",
            "File:a",
            "file:/etc/passwd",
            "file:a/../b",
            "file:..",
            "file:a//b",
            "file:a/",
        ),
        *("file:./a", "file:..data/a", "file:a\\b", "file:a\0", "file:a\n", "file:" + "a" * 600, "file:a#"),
        *(
            "command:-rf",
            "command:--help",
            "command:@file",
            "command:a b",
            "command:$(id)",
            "command:{tenant}",
        ),
        *(
            "vault:sys/seal",
            "vault:auth/token/lookup-self",
            "vault:SYS/x",
            "vault:a/%2e%2e/sys",
            "vault:a?list=1",
        ),
    ],
)
def test_a_location_that_could_escape_its_store_is_rejected(text):
    with pytest.raises(RequestInvalid) as refused:
        parse_secret_location(text)
    assert "hunter2" not in refused.value.message


@pytest.mark.parametrize(
    "text", ["file:.dockerconfigjson#*", "vault:kv/auth/db#pass-word", "aws:arn:aws:x:1:a/b-C"]
)
def test_valid_locations_are_preserved_as_written(text):
    assert str(parse_secret_location(text)) == text


@pytest.mark.parametrize(
    ("stores", "words"),
    [
        ([], transcribed()),
        ({"aws": {"run": ["true"]}}, transcribed("aws")),
        ({"vault": {"address": "vault:8200"}}, transcribed("vault")),
        ({"vault": {"address": "https://v", "token": "s.1"}}, transcribed("token")),
        ({"vault": {"address": "https://v", "role": "{tennant}"}}, transcribed("{tennant}")),
        ({"vault": {"address": "https://v", "ca_file": "absent.pem"}}, transcribed()),
        ({"file": {"folder": {"env": "CREDENTIALS_DIRECTORY"}}}, transcribed("CREDENTIALS_DIRECTORY")),
        ({"file": {"folder": "of-{tenant}"}}, transcribed()),
        (
            {"file": {"folder": "a"}, "b": {"kind": "file", "folder": "a/b/{tenant}"}},
            transcribed("file"),
        ),
        ({"command": {"run": ["pass show"]}}, transcribed("pass show")),
        ({"command": {"run": ["{path}"]}}, transcribed()),
        ({"command": {"run": ["true", "{tenant}-{path}"]}}, transcribed()),
        ({"command": {"run": ["true", "{path}-{tenant}"]}}, transcribed()),
        ({"vault": {"address": "https://v", "ca_file": "stores.json"}}, transcribed()),
        ({"file": {"folder": ""}}, transcribed()),
    ],
)
def test_an_invalid_stores_file_is_reported_with_the_location_and_reason(tmp_path, stores, words):
    with pytest.raises(SecretStoresInvalid) as refused:
        declared(tmp_path, stores)
    assert str(refused.value) == words


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('{"file": {"folder": "a", "tenants": ["shop"]},\n "file": {"folder": "b"}}', transcribed("file")),
        ('{"file": {"folder": "a"},\n // the old one\n}', transcribed("line 2")),
        ('{"file": {"folder": "\\ud800"}}', transcribed()),
    ],
)
def test_a_stores_file_is_never_partially_read(tmp_path, text, words):
    (tmp_path / "stores.json").write_text(text)
    with pytest.raises(SecretStoresInvalid, check=words):
        read_stores(tmp_path / "stores.json", {})


def test_store_folders_are_listed_for_the_sandbox_to_hide(tmp_path):
    stores = {"file": {"folder": {"env": "HERE"}}, "command": {"run": ["true"], "hidden": ["keys"]}}
    found = declared(tmp_path, stores, HERE="/run/credentials/{tenant}/x")
    assert list(hidden_store_paths(found.values())) == ["/run/credentials", str(tmp_path / "keys")]


@pytest.fixture
def files(tmp_path):
    """A file store for two tenants. The files of `shop` are laid out as Kubernetes mounts them."""
    version = tmp_path / "all/shop/db/..2030_01"
    version.mkdir(parents=True)
    (version.parent / "..data").symlink_to(version.name)
    for name, text in {"user": "refunds", "password": "first\n"}.items():
        (version / name).write_text(text)
        (version.parent / name).symlink_to(f"..data/{name}")
    (tmp_path / "all/bank").mkdir()
    (tmp_path / "all/bank/key").write_text("of the bank")
    return Node(tmp_path, {"file": {"folder": "all/{tenant}"}}, own=[str(tmp_path / "all/shop/master.key")])


async def test_a_folder_gives_fields_and_a_file_gives_text_through_kubernetes_symlinks(files):
    assert await files.read("file:db") == {"password": "first", "user": "refunds"}
    assert await files.read("file:db/password") == await files.read("file:db#password") == "first"


async def test_no_link_reaches_another_tenants_files_or_the_nodes_own(files, tmp_path):
    shop = tmp_path / "all/shop"
    (shop / "out").symlink_to("../bank")
    (shop / "in").mkdir()
    (shop / "in/key").symlink_to(tmp_path / "all/bank/key")
    (shop / "master.key").write_text("the node's")
    assert await files.read("file:key", "bank") == "of the bank"
    assert (await files.read("file:key")).startswith("secret_missing")
    for path in ("out", "out/key", "out/absent", "in", "master.key"):
        assert (await files.read(f"file:{path}")).startswith("secret_denied"), path


async def test_a_store_without_tenant_separation_serves_only_the_default_tenant(files, tmp_path):
    node = Node(tmp_path, {"file": {"folder": "all/bank"}, "command": {"run": ["echo"]}})
    for place, text in (("file:key", "of the bank"), ("command:key", "key")):
        assert await node.read(place, "default") == text
        assert (await node.read(place, "shop")).startswith("store_unknown")


@pytest.mark.parametrize(
    ("data", "field", "found"),
    [
        (b"\xef\xbb\xbfpass word \r\n", "", "pass word "),
        ("pässword\r\n".encode("utf-16"), "", "pässword"),
        (b"007\n\n", "", "007\n"),
        (b'{"a": "b"}', "", '{"a": "b"}'),
        (b'{"a": "b"}', "#a", "b"),
        (b'{"a": 1}', "#*", {"a": 1}),
        (b"x" * 65536, "", "x" * 65536),
    ],
    ids=range(7),
)
async def test_a_file_is_read_as_people_save_it(files, tmp_path, data, field, found):
    (tmp_path / "all/shop/one").write_bytes(data)
    assert await files.read(f"file:one{field}") == found


@pytest.mark.parametrize(
    ("data", "field", "words"),
    [
        (b"p\xe4ssword", "", transcribed()),
        ("s3cret".encode("utf-16-le"), "", transcribed()),
        (b"x" * 65537, "", transcribed("65536")),
        (b"\n", "", transcribed()),
        (b"s3cret", "#a", transcribed()),
        (b'{"a": "s3cret"}', "#b", transcribed("b")),
        (json.dumps({"a": [0] * 300}).encode(), "#*", transcribed("fields_max")),
        (None, "", transcribed()),
    ],
    ids=range(8),
)
async def test_an_unusable_file_fails_with_the_cause(files, tmp_path, data, field, words):
    path = tmp_path / "all/shop/one"
    os.mkfifo(path) if data is None else path.write_bytes(data)
    found = await files.read(f"file:one{field}")
    assert found == words
    assert "s3cret" not in found


async def test_a_folder_that_is_not_mounted_is_waited_for(tmp_path):
    node = Node(tmp_path, {"file": {"folder": "absent/{tenant}"}})
    assert await node.read("file:db") == transcribed()


def program(folder, script, **more):
    return Node(folder, {"command": {"run": ["sh", "-c", script, "sh", "{tenant}/{path}"], **more}})


async def test_a_command_gets_the_step_name_and_a_token_only_if_configured(tmp_path, monkeypatch):
    monkeypatch.setenv("THAIYYAL_MASTER_KEY", "the node's")
    script = 'echo "$1 $THAIYYAL_SECRET_TENANT $THAIYYAL_SECRET_STEP <$(cat)$THAIYYAL_MASTER_KEY>"'
    assert await program(tmp_path, script).read("command:db") == "shop/db shop refund/a <>"
    found = await program(tmp_path, script, token=True).read("command:db")
    assert found.endswith("<token-for-thaiyyal:store:command>")


async def test_command_arguments_are_relative_to_the_folder_of_the_stores_file(tmp_path):
    (tmp_path / "fetch.sh").write_text('echo "of $1"')
    node = Node(tmp_path, {"command": {"run": ["sh", "fetch.sh", "{tenant}/{path}"]}})
    assert await node.read("command:db") == "of shop/db"


async def test_no_token_is_asked_for_an_attempt_that_is_over(tmp_path):
    """Otherwise the leader would audit that the node requested the identity of an attempt that it does not run."""
    node, asking = program(tmp_path, "echo it", token=True), asyncio.Future()

    async def without_a_leader(visit, step, audience):
        asking.set_result(asyncio.current_task())
        await asyncio.Future()

    node.door.register_provider("token", without_a_leader)
    node.place, visit = "command:db", node.visit()
    visit.run(node.door.handle_request(visit, "a", "secret", "it"))
    task = await asking
    visit.end()
    await asyncio.wait([task], timeout=5)
    assert task.cancelled()


async def test_a_static_secret_is_cached_per_step_for_a_minute(tmp_path, monkeypatch):
    node = program(tmp_path, "echo $$")
    first = await node.read("command:db")
    assert await node.read("command:db") == first
    assert first not in (await node.read("command:db", step="b"), await node.read("command:db", "bank"))
    later = clocks.elapsed() + 60
    monkeypatch.setattr(clocks, "elapsed", lambda: later)
    assert await node.read("command:db") != first


@pytest.mark.parametrize(
    ("script", "found"),
    [
        ("echo half-a-secret; echo no half-a-secret for $(cat) >&2; exit 1", transcribed("no … for …", 1)),
        ("echo later >&2; exit 75", transcribed("later")),
        ("yes", transcribed(65536)),
        ("sleep 1 & echo beside-an-agent", transcribed("beside-an-agent")),
    ],
)
async def test_a_command_can_deny_or_delay_with_its_own_message(tmp_path, script, found):
    assert await program(tmp_path, script, token=True).read("command:db") == found


async def test_a_program_that_hangs_is_ended_and_waited_for(tmp_path):
    found = await program(tmp_path, "sleep 60", timeout_s=0.05).read("command:db")
    assert found == transcribed("0.05 s")


@contextmanager
def fake_vault(asked, *, tls=None, leads_to=""):
    """Run a mock Vault and yield its URL. It accepts every login, and reports the engine `sys/` for every path."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            asked.append((self.headers["X-Vault-Namespace"], self.path))
            answer = {"auth": {"client_token": "of-the-step"}, "data": {"type": "ns_system", "path": "sys/"}}
            body = json.dumps(answer).encode()
            self.send_response(307 if leads_to else 200)
            self.send_header("Location", leads_to + self.path)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield f"{'http' if tls is None else 'https'}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


async def test_every_request_names_the_namespace_and_vault_system_paths_are_unreachable(tmp_path):
    """This test uses a mock, because only Vault's paid edition has namespaces."""
    asked = []
    with fake_vault(asked) as address:
        node = Node(tmp_path, {"eu": {"kind": "vault", "address": address, "namespace": "eu"}})
        for path in ("sys/mounts", "team/sys/mounts"):
            assert await node.read(f"eu:{path}") == transcribed()
    paths = ("auth/jwt/login", "sys/internal/ui/mounts/team/sys/mounts", "auth/token/revoke-self")
    assert asked == [("eu", f"/v1/{path}") for path in paths]


@pytest.mark.parametrize("has_tls", [True, False])
async def test_a_standby_is_followed_to_its_leader_but_not_out_of_tls(tmp_path, has_tls):
    authority, (key, request) = CertificateAuthority.create("vault"), make_key_and_csr("vault")
    (tmp_path / "ca.crt").write_bytes(authority.ca_cert)
    (tmp_path / "own.pem").write_bytes(authority.sign(request, "vault", hosts=["127.0.0.1"]) + key)
    tls, asked = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    tls.load_cert_chain(tmp_path / "own.pem")
    with (
        fake_vault(asked, tls=tls if has_tls else None) as leader,
        fake_vault([], tls=tls, leads_to=leader) as standby,
    ):
        found = await Node(tmp_path, {"vault": {"address": standby, "ca_file": "ca.crt"}}).read("vault:a/b")
    assert bool(asked) == has_tls
    assert has_tls or found == transcribed("TLS")
    assert not has_tls or "TLS" not in found
