"""Tests workload identity on a real node, verified by the `spiffe` package and by OpenSSL."""

from __future__ import annotations

import base64
import json
import ssl
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import jwt
import pytest
from spiffe.bundle.jwt_bundle.errors import AuthorityNotFoundError

from node.identity.authority import CertificateAuthority, is_issued_by, make_key_and_csr, read_certificate
from tests.features.access.workload_identity.rig import (
    RULES,
    STEPS,
    Verifier,
    key_of,
    published,
    take_identity,
)
from tests.support.nodes.embedded_node import run_cli
from tests.support.rigs.access_broker_rig import access_broker_node, one_step, put_rules, run
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = pytest.mark.shard("access")


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    times = "--identity-notice", "1s", "--identity-key-life", "0"
    with access_broker_node(tmp_path_factory.mktemp("names"), STEPS, "--slots", "1", *times) as running:
        put_rules(running, RULES)
        assert not (running.data_dir / "step-keys").exists(), "keys are made when they are first needed"
        yield running


def names_of(served, folder, step="pay_out"):
    execution = run(served, "refund", one_step(step, "write_names", file=str(folder / "written")))
    assert execution["status"] == "completed", execution["error"]
    return execution, json.loads((folder / "written").read_text())


def test_a_token_and_a_certificate_identify_the_step_and_verify_with_the_published_keys(served, tmp_path):
    execution, names = names_of(served, tmp_path, "pay out/ä")
    domain = served.request("GET", "/v1/access/identity")["trust_domain"]
    name = f"spiffe://{domain}/default/refund/pay.20out.2F.C3.A4"
    assert Verifier(served).name_in(names) == name
    assert run_cli("access", "identity", "show", "refund/pay out%2Fä", node=served).stdout == f"{name}\n"

    found = json.loads(published(served, "openid-configuration"))
    key = jwt.PyJWKClient(found["jwks_uri"]).get_signing_key_from_jwt(names["token"])
    claims = jwt.decode(names["token"], key, ["RS256"], audience="bank", issuer=found["issuer"])
    assert (found["issuer"], claims["aud"], claims["exp"] - claims["iat"]) == (served.address, ["bank"], 300)
    assert (claims["execution"], claims["attempt"], claims["step"]) == (execution["id"], "1", "pay out/ä")
    assert set(claims) == set(found["claims_supported"])


def test_the_documents_are_public_and_the_step_ca_differs_from_the_node_ca(served, tmp_path):
    _, names = names_of(served, tmp_path)
    stranger = HTTPConnection(served.address.removeprefix("http://"))
    stranger.request("GET", "/.well-known/spiffe-bundle.json")
    keys = json.load(stranger.getresponse())["keys"]
    stranger.close()
    authorities = [base64.b64decode(key["x5c"][0]) for key in keys if key["use"] == "x509-svid"]
    certificate = read_certificate(names["certificate"].encode())
    assert any(is_issued_by(certificate, ssl.DER_cert_to_PEM_cert(each).encode()) for each in authorities)
    assert key_of(names) in [key["kid"] for key in keys if key["use"] == "jwt-svid"]
    assert not is_issued_by(certificate, (served.data_dir / "security" / "ca.crt").read_bytes())


@pytest.mark.parametrize(
    ("workflow", "audience", "words"),
    [
        ("payroll", "bank", transcribed("payroll/pay_out", "bank")),
        ("refund", "cloud", transcribed("cloud")),
        ("refund", "thaiyyal:certificate", transcribed()),
        ("refund", "thaiyyal:store:vault", transcribed()),
        ("refund", "", transcribed()),
        ("refund", ["bank", "cloud"], transcribed()),
    ],
)
def test_a_step_gets_no_token_that_no_rule_permits(served, workflow, audience, words):
    error = run(served, workflow, one_step("pay_out", "get_token", audience=audience))["error"]
    assert error["message"] == words


def test_a_certificate_needs_its_rule_and_async_steps_get_both(served):
    error = run(served, "payroll", one_step("pay_out", "mutual_tls", url="", ca=""))["error"]
    assert error["message"] == transcribed("thaiyyal:certificate")
    token, name = run(served, "refund", one_step("pay_out", "await_names"))["final_output"]
    assert (token, name.split("/", 3)[3]) == ("[secret token]", "default/refund/pay_out")


def test_tokens_and_private_keys_are_in_no_result_error_or_line(served):
    result = run(served, "refund", one_step("pay_out", "spill_names", fails=False))["final_output"]
    assert result["token"] == "[secret token]"
    assert "[secret token]" in result["basic"]
    assert set(result["key"].splitlines()[1:-1]) == {"[secret key]"}
    read_certificate(result["public"].encode())
    error = run(served, "refund", one_step("pay_out", "spill_names", fails=True))["error"]
    assert error["message"] == transcribed("[secret token]")
    assert "Bearer [secret token]" in served.log_text()
    assert "eyJ" not in served.log_text()
    assert "MIGH" not in served.log_text()


def test_an_attempt_is_limited_to_twenty_tokens_a_second(served):
    found = run(served, "refund", one_step("pay_out", "many_tokens", count=60))["final_output"]
    assert found[:20] == ["[secret token]"] * 20
    code, message = found[20]
    assert code == "overloaded"
    assert message == transcribed("20")


class _EchoIdentityHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        [(_, name)] = self.connection.getpeercert()["subjectAltName"]
        self.send_response(200)
        self.send_header("Content-Length", str(len(name)))
        self.end_headers()
        self.wfile.write(name.encode())

    def log_message(self, *_):
        pass


def test_mutual_tls_identifies_the_step_and_its_key_files_are_deleted_afterwards(served, tmp_path):
    authority, (key, request) = CertificateAuthority.create("bank"), make_key_and_csr("bank")
    (tmp_path / "ca.crt").write_bytes(authority.ca_cert)
    (tmp_path / "bank.pem").write_bytes(authority.sign(request, "bank", hosts=["127.0.0.1"]) + key)
    context = ssl.create_default_context(
        ssl.Purpose.CLIENT_AUTH, cadata=published(served, "steps-ca.crt").decode()
    )
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_cert_chain(tmp_path / "bank.pem")
    with HTTPServer(("127.0.0.1", 0), _EchoIdentityHandler) as bank:
        bank.socket = context.wrap_socket(bank.socket, server_side=True)
        threading.Thread(target=bank.serve_forever, args=(0.01,), daemon=True).start()
        place = {"url": f"https://127.0.0.1:{bank.server_port}/", "ca": str(tmp_path / "ca.crt")}
        execution = run(served, "refund", one_step("pay_out", "mutual_tls", **place))
        bank.shutdown()
    found = execution["final_output"]
    assert found, execution["error"]
    assert found["urllib"] == found["requests"]
    assert found["urllib"].endswith("/default/refund/pay_out")
    assert found["mode"] == 0o600
    assert not Path(found["file"]).parent.exists()


def test_every_identity_verifies_during_key_rotation(served, tmp_path):
    workflow = one_step("pay_out", "names_until", folder=str(tmp_path))
    served.request("POST", "/v1/workflows", {"id": "refund", "workflow": workflow})
    id = served.request("POST", "/v1/executions", {"workflow_id": "refund"})["id"]
    seen = [take_identity(tmp_path)]
    keys = served.request("POST", "/v1/access/identity:rotate")["keys"]
    assert [key["status"] for key in keys] == ["next", "signs"]
    early = Verifier(served)  # This verifier never refreshes its keys.
    while key_of(seen[-1]) != keys[0]["id"]:
        seen.append(take_identity(tmp_path))
    (tmp_path / "enough").touch()

    late = Verifier(served)
    assert len({each.name_in(names) for names in seen for each in (early, late)}) == 1
    assert key_of(seen[0]) == keys[1]["id"]
    assert served.request("GET", f"/v1/executions/{id}?wait_s=20")["final_output"] == 1
    folder = served.data_dir / "step-keys"
    only_new = [f"{keys[0]['id']}.key"]
    eventually(lambda: [path.name for path in folder.iterdir()] == only_new, timeout_s=20, what="one key")
    assert (folder / only_new[0]).stat().st_mode & 0o777 == 0o600


def test_a_key_that_has_leaked_is_withdrawn_at_once_and_the_audit_log_has_it(served, tmp_path):
    _, before = names_of(served, tmp_path)
    with served.client() as client:
        assert [key["status"] for key in client.access.rotate_identity(immediately=True)["keys"]] == ["signs"]
    _, after = names_of(served, tmp_path)
    verifier = Verifier(served)
    assert verifier.name_in(after).endswith("/pay_out")
    with pytest.raises(AuthorityNotFoundError):
        verifier.name_in_token(before["token"])
    records = served.request("GET", "/v1/audit?action=rotateIdentityKeys")["records"]
    assert "at once" in [record.get("about") for record in records]


def test_the_exported_documents_match_those_that_the_node_serves(served, tmp_path):
    done = run_cli("access", "identity", "export", str(tmp_path / "bucket"), node=served)
    assert "--identity-issuer" in done.stderr
    files = {path.name: path.read_bytes() for path in (tmp_path / "bucket" / ".well-known").iterdir()}
    assert sorted(files) == ["jwks.json", "openid-configuration", "spiffe-bundle.json", "steps-ca.crt"]
    assert files == {name: published(served, name) for name in files}
