"""Tests that a real Vault and PostgreSQL, set up as documented, accept a step's identity. Runs in `make soak`."""

from __future__ import annotations

import os
from pathlib import Path

import psycopg
import pytest

from node.identity.authority import CertificateAuthority, make_key_and_csr
from tests.features.access.workload_identity.rig import STEPS, published
from tests.support.rigs.access_broker_rig import access_broker_node, one_step, put_rules, run
from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.support.servers.postgres import POSTGRES, postgres
from tests.support.servers.vault_server import VAULT, vault

pytestmark = [pytest.mark.shard("access"), pytest.mark.needs("vault"), pytest.mark.slow]

ANY_NAME = 'permit (principal, action == Action::"identity", resource);\n'


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with access_broker_node(
        tmp_path_factory.mktemp("trusted"), STEPS, "--slots", "1", "--allow-localhost"
    ) as running:
        yield running


@pytest.mark.skipif(VAULT is None, reason="needs vault")
def test_vault_accepts_the_steps_that_its_role_names_also_after_key_rotation(served, tmp_path):
    put_rules(served, ANY_NAME)
    with vault(tmp_path) as store:
        store.root.sys.enable_auth_method("jwt")
        role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": ["vault"]}
        role |= {"bound_claims_type": "glob", "bound_claims": {"sub": "spiffe://*/default/refund/*"}}
        role |= {"claim_mappings": {"execution": "execution", "attempt": "attempt"}}
        workflow = one_step("pay_out", "log_in_to_vault", url=store.address, ca=str(store.ca_file))
        for place in (
            {"oidc_discovery_url": served.address},
            {"jwks_url": f"{served.address}/.well-known/jwks.json"},
        ):
            store.root.write_data("auth/jwt/config", data=place)
            store.root.write_data("auth/jwt/role/refund", data=role)
            for _ in range(2):
                found = run(served, "refund", workflow)
                assert found["final_output"] == {
                    "role": "refund",
                    "execution": found["id"],
                    "attempt": "1",
                }, found["error"]
                served.request("POST", "/v1/access/identity:rotate", {"at_once": True})
            assert 'claim "sub" does not match' in run(served, "payroll", workflow)["error"]["message"]


@needs_sandbox
@pytest.mark.skipif(POSTGRES is None, reason="needs PostgreSQL")
def test_postgresql_accepts_the_sandboxed_step_that_its_map_names(served):
    with postgres() as server:
        login = {"user": server.user, "password": server.password, "host": "127.0.0.1", "port": server.port}
        with psycopg.connect(autocommit=True, **login) as db:
            data = Path(db.execute("SHOW data_directory").fetchone()[0])
            key, request = make_key_and_csr("database")
            files = {
                "server.key": key,
                "server.crt": CertificateAuthority.create("database").sign(request, "database"),
                "steps-ca.crt": published(served, "steps-ca.crt"),
                "pg_hba.conf": b"hostssl all all all cert map=steps\n",
                "pg_ident.conf": b"steps default/refund/pay_out refunds\n",
            }
            for name, content in files.items():
                (data / name).write_bytes(content)
                (data / name).chmod(0o600)
                os.chown(data / name, data.stat().st_uid, -1)
            db.execute("CREATE ROLE refunds LOGIN")
            db.execute("ALTER SYSTEM SET ssl = on")
            db.execute("ALTER SYSTEM SET ssl_ca_file = 'steps-ca.crt'")
            db.execute("SELECT pg_reload_conf()")
        connect = (
            f'permit (principal, action == Action::"connect", resource == Host::"127.0.0.1:{server.port}");'
        )
        put_rules(served, ANY_NAME + connect)
        workflow = one_step("pay_out", "log_in_to_database", port=server.port)
        found = run(served, "refund", workflow)
        assert found["final_output"] == "refunds", found["error"]
        assert "certificate authentication failed" in run(served, "payroll", workflow)["error"]["message"]
