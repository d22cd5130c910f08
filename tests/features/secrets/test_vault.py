"""Tests that a real Vault authenticates steps by their tokens and issues credentials for a real PostgreSQL."""

from __future__ import annotations

import json
import re
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer

import psycopg
import pytest

from tests.features.secrets.rig import STEPS, ended, hurried, link, outlast_limits, start, waits
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.node_process import node
from tests.support.rigs.access_broker_rig import one_step, put_rules, run
from tests.support.rigs.sandbox_rig import NO_SANDBOX_REASON, SANDBOX_POLICY
from tests.support.servers.postgres import POSTGRES, postgres
from tests.support.servers.vault_server import VAULT, vault
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = [
    pytest.mark.shard("access"),
    pytest.mark.needs("vault"),
    pytest.mark.skipif(VAULT is None or POSTGRES is None, reason="needs vault and postgres"),
]

POLICY = """
path "database/creds/refunds" { capabilities = ["read"] }
path "secret/data/shop/*" { capabilities = ["read"] }
path "old/*" { capabilities = ["read"] }
path "ssh/*" { capabilities = ["read"] }
"""
CREATE = "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'"


@pytest.fixture(scope="module")
def database():
    with postgres() as server:
        yield server


@pytest.fixture(scope="module")
def store(tmp_path_factory, database):
    with vault(tmp_path_factory.mktemp("vault")) as running:
        root = running.root
        root.sys.enable_secrets_engine("database")
        root.sys.enable_secrets_engine("kv", path="old")
        root.sys.enable_secrets_engine("ssh")
        root.write_data("ssh/config/ca", data={"generate_signing_key": True, "key_type": "ed25519"})
        root.write_data("old/mail", data={"password": "of-version-one"})
        root.write_data("secret/data/shop/api", data={"data": {"key": "of-version-two", "port": 5432}})
        url = f"postgresql://{database.user}:{database.password}@127.0.0.1:{database.port}/postgres"
        plugin = {"plugin_name": "postgresql-database-plugin", "allowed_roles": "*", "connection_url": url}
        root.write_data("database/config/main", data=plugin)
        role = {"db_name": "main", "creation_statements": CREATE, "default_ttl": "1h"}
        root.write_data("database/roles/refunds", data=role)
        root.sys.create_or_update_policy("refunds", POLICY)
        root.sys.enable_auth_method("jwt")
        yield running


@pytest.fixture(scope="module")
def served(tmp_path_factory, store):
    """A node without a master key. Its environment has a Vault token that it must not use."""
    folder = tmp_path_factory.mktemp("linked")
    declared = {"address": store.address, "ca_file": str(store.ca_file), "role": "{tenant}", "lease_s": 3}
    untrusted = {"kind": "vault", "address": store.address}
    stores = {"vault": declared, "untrusted": untrusted}
    stores["discovering"] = declared | {"kind": "vault", "auth_path": "discovering"}
    (folder / "stores.json").write_text(json.dumps(stores))
    options = ("--load", STEPS, "--slots", "1", "--secret-stores", str(folder / "stores.json"))
    with node(folder / "data", *options, "--drain-time", "0", env={"VAULT_TOKEN": "root"}) as running:
        store.root.write_data(
            "auth/jwt/config", data={"jwks_url": f"{running.address}/.well-known/jwks.json"}
        )
        role = {
            "role_type": "jwt",
            "user_claim": "sub",
            "bound_audiences": ["thaiyyal:store:vault"],
            "bound_claims_type": "glob",
            "bound_claims": {"sub": "spiffe://*/default/refund/*"},
            "token_policies": ["refunds"],
        }
        store.root.write_data("auth/jwt/role/default", data=role)
        link(running, "refund_db", "vault:database/creds/refunds")
        yield running


def exists(database, login) -> bool:
    how = {"host": "127.0.0.1", "port": database.port, "user": database.user, "password": database.password}
    with psycopg.connect(**how) as db:
        return bool(db.execute("select 1 from pg_roles where rolname = %s", [login["username"]]).fetchone())


def paying(served, database, folder, **data):
    """Start a payout, and return its execution ID and its first database login."""
    workflow = one_step("pay_out", "pay_out", folder=str(folder), port=database.port, **data)
    workflow["nodes"][0]["policy"]["retry"] = {"max_attempts": 2, "initial_interval_s": 0.01}
    return start(served, "refund", workflow), login_of(folder, 1)


def login_of(folder, attempt):
    return eventually(lambda: json.loads((folder / f"login-{attempt}").read_text()), what="a login")


def leases(store):
    return (store.root.list("sys/leases/lookup/database/creds/refunds") or {}).get("data", {}).get("keys", [])


def test_vault_accepts_the_token_of_refund_and_denies_payroll(served):
    link(served, "api", "vault:secret/shop/api")
    workflow = one_step("read", "show", name="api")
    found = run(served, "refund", workflow)["final_output"]
    assert json.loads(found["backwards"][::-1]) == {"key": "of-version-two", "port": 5432}
    assert found["secret"] == {"key": "[secret api.key]", "port": 5432}
    error = run(served, "payroll", workflow)["error"]  # The cache must not serve it either.
    assert error["code"] == "secret_denied"
    assert re.search(r"payroll/read\b.*\bapi\b.*vault:secret/shop/api", error["message"])
    assert 'claim "sub" does not match' in error["message"]


@pytest.mark.parametrize(
    ("place", "outcome"),
    [
        ("old/mail#password", "of-version-one"),
        ("secret/data/shop/api#key", "of-version-two"),
        ("secret/shop/absent", "secret_missing"),
        ("secret/shop/api#absent", "secret_missing"),
        ("secret/bank/api", "secret_denied"),
        ("ssh/public_key", "secret_unusable"),
    ],
)
def test_both_kv_versions_are_read_and_a_missing_or_denied_secret_fails_immediately(served, place, outcome):
    link(served, "one", f"vault:{place}")
    found = run(served, "refund", one_step("read", "backwards", text="{{ secrets.one }}"))
    assert (found["error"]["code"] if found["error"] else found["final_output"][::-1]) == outcome


def test_each_attempt_has_a_login_that_works_while_it_runs_and_is_gone_after_it(
    served, store, database, tmp_path
):
    id, first = paying(served, database, tmp_path, fail_first=True)
    second = login_of(tmp_path, 2)
    assert second["username"] != first["username"]
    eventually(lambda: not exists(database, first) and len(leases(store)) == 1, what="one is left")
    [lease] = leases(store)
    ends = set()

    def renewed_beyond_its_first_end():
        found = store.root.sys.read_lease(f"database/creds/refunds/{lease}")["data"]
        if found["ttl"] <= 3:
            ends.add(found["expire_time"])
        return len(ends) > 4

    eventually(renewed_beyond_its_first_end, what="renewals")
    (tmp_path / "go").touch()
    assert ended(served, id)["final_output"] == "[secret refund_db.username]"
    eventually(lambda: not exists(database, second), timeout_s=30, what="the login's end")
    told = served.log_text() + json.dumps(served.request("GET", f"/v1/executions/{id}/history"))
    kept = b"".join(path.read_bytes() for path in served.data_dir.rglob("*") if path.is_file())
    assert "not as [secret refund_db.password]" in told
    for text in (lease, first["password"], second["password"]):
        assert text not in told
        assert text.encode() not in kept


def test_two_links_to_one_path_give_a_step_fields_of_the_same_login(served):
    link(served, "user", "vault:database/creds/refunds#username")
    text = "{{ secrets.user }} {{ secrets.refund_db.username }}"
    first, second = run(served, "refund", one_step("read", "backwards", text=text))["final_output"].split()
    assert first == second


def test_a_vault_that_cannot_reach_the_issuer_after_its_restart_is_waited_for(served, store):
    class Issuer(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"issuer": address, "jwks_uri": f"{address}/keys"}).encode())

        def log_message(self, *_):
            pass

    store.root.sys.enable_auth_method("jwt", path="discovering")
    with HTTPServer(("127.0.0.1", 0), Issuer) as issuer:
        address = f"http://127.0.0.1:{issuer.server_port}"
        threading.Thread(target=issuer.serve_forever, args=(0.02,), daemon=True).start()
        store.root.write_data("auth/discovering/config", data={"oidc_discovery_url": address})
        issuer.shutdown()
    role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["thaiyyal:store:discovering"]}
    store.root.write_data("auth/discovering/role/default", data=role)
    link(served, "far", "discovering:old/mail")
    id = start(served, "refund", one_step("read", "backwards", text="{{ secrets.far }}"))
    waits(served, id, "error configuring token validator")  # This text comes from Vault.
    served.request("POST", f"/v1/executions/{id}/cancel")


def test_while_vault_is_sealed_the_task_waits_and_why_says_so(served, store):
    link(served, "mail", "vault:old/mail#password")
    with store.sealed():
        id = start(served, "refund", one_step("sealed", "backwards", text="{{ secrets.mail }}"))
        assert waits(served, id, "sealed")["text"] == transcribed("mail", "vault")
    assert ended(served, id)["final_output"][::-1] == "of-version-one"


def test_nothing_is_shown_to_a_vault_whose_certificate_is_not_trusted(served):
    link(served, "elsewhere", "untrusted:old/mail")
    id = start(served, "refund", one_step("read", "backwards", text="{{ secrets.elsewhere }}"))
    assert waits(served, id, "certificate")["text"] == transcribed("elsewhere")
    served.request("POST", f"/v1/executions/{id}/cancel")
    assert ended(served, id)["status"] == "cancelled"


def test_after_kill_9_of_the_node_vault_ends_the_login_by_its_ttl(served, database, tmp_path):
    _, login = paying(served, database, tmp_path)
    assert exists(database, login)
    served.kill()
    eventually(lambda: not exists(database, login), timeout_s=30, what="the login's end")


@pytest.mark.slow
def test_a_worker_reads_links_reports_waits_to_each_leader_and_revokes_leases_on_stop(
    store, database, tmp_path
):
    declared = {"address": store.address, "ca_file": str(store.ca_file), "auth_path": "far", "lease_s": 3600}
    batch = {**declared, "kind": "vault", "role": "batch"}
    (tmp_path / "stores.json").write_text(json.dumps({"vault": declared, "batch": batch}))
    with closing(Cluster(tmp_path, options=["--load", STEPS, "--slots", "1"])) as cluster:
        voter = cluster.add("v0", options=["--queues", "none"])
        worker = cluster.add(
            "w0", options=["--secret-stores", str(tmp_path / "stores.json"), "--drain-time", "0"]
        )
        store.root.sys.enable_auth_method("jwt", path="far")
        config = {"jwks_url": f"{voter.address}/.well-known/jwks.json", "default_role": "all"}
        store.root.write_data("auth/far/config", data=config)
        role = {"role_type": "jwt", "user_claim": "sub", "token_policies": ["refunds"]}
        store.root.write_data("auth/far/role/all", data=role | {"bound_audiences": ["thaiyyal:store:vault"]})
        role |= {"bound_audiences": ["thaiyyal:store:batch"], "token_type": "batch"}
        store.root.write_data("auth/far/role/batch", data=role)

        link(worker, "mail", "vault:old/mail#password")
        put_rules(voter, "" if NO_SANDBOX_REASON else SANDBOX_POLICY)
        with store.sealed():
            id = start(voter, "mailer", hurried("show", name="mail"))
            assert waits(voter, id, "sealed")["detail"] == {"worker": cluster.ids["w0"]}
            assert run(voter, "other", one_step("read", "backwards", text="ab"))["final_output"] == "ba"
            read = start(voter, "reader", hurried("backwards", text="{{ secrets.mail }}"))
            waits(voter, read, "sealed")
            outlast_limits()
            voter.kill()
            # A leader that returns within the lease does not count as lost.
            worker.wait_event("worker.alone")
            voter.start()
            waits(voter, read, "sealed")
            outlast_limits()
        assert ended(voter, read)["final_output"][::-1] == "of-version-one"
        assert ended(voter, id)["error"] is None, "an unrepeatable write outlasts its leader"
        put_rules(voter, "")

        link(voter, "refund_db", "batch:database/creds/refunds")
        (tmp_path / "batch").mkdir()
        _, login = paying(voter, database, tmp_path / "batch")
        (tmp_path / "batch/go").touch()
        eventually(lambda: not exists(database, login), timeout_s=30, what="the end of a batch token's login")

        link(voter, "refund_db", "vault:database/creds/refunds")
        _, login = paying(voter, database, tmp_path)
        assert exists(database, login)
        assert worker.stop() == 0
        eventually(lambda: not exists(database, login), timeout_s=30, what="the login's end")
