"""Tests the audit stream routes and commands on a real node."""

from __future__ import annotations

import json
import os
import re
from urllib.request import urlopen

import pytest

from cli.doctor.audit_stream_checks import findings
from node.identity.master_keys import new_key_text
from tests.features.audit.streams.receivers import free_port, http_receiver
from tests.support.nodes.embedded_node import embedded_node, run_cli
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import ApiError, SyncClient

pytestmark = pytest.mark.timeout(120)


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    folder = tmp_path_factory.mktemp("streams")
    (folder / "key").write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--master-key-file", str(folder / "key"), "--allow-http", "--allow-localhost")
    with embedded_node(folder / "n", *options) as running:
        yield running


def new_client(served, tenant, role="admin"):
    made = served.request("POST", "/v1/access/tokens", {"name": role, "role": role, "tenant": tenant})
    return SyncClient(served.address, token=made["text"])


def code_of(call, *arguments, **more):
    with pytest.raises(ApiError) as refused:
        call(*arguments, **more)
    return refused.value.code


def test_the_commands_create_show_and_delete_a_stream_and_report_problems(served, papers):
    def stream(*arguments):
        done = run_cli("audit", "streams", *arguments, node=served)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    with http_receiver(papers) as receiver, served.client() as client:
        receiver.judge = lambda bodies: (
            (422, {}, b"no") if any(each.get("target") == "AUDIT_T" for each in bodies) else None
        )
        client.set_secret("AUDIT_T", "Splunk s3cret")
        client.set_secret("AUDIT_C", papers.client)
        secrets = ("--header-secret", "AUDIT_T", "--header", "X-Key", "--certificate-secret", "AUDIT_C")
        to = f"https://127.0.0.1:{receiver.port}/in"
        stream("set", "lake", "--to", to, "--ca", str(papers.folder / "ca.crt"), "--since", "1h", *secrets)
        found = eventually(lambda: client.audit.streams.get("lake")["refused"], what="a refusal")
        assert receiver.requests[0][2]["X-Key"] == "Splunk s3cret"
        said = stream("set", "siem", "--to", f"syslog+tls://127.0.0.1:{free_port()}")
        # The command points to `show` if the first attempt has not ended yet.
        assert "connection refused" in said or "thaiyyal-node audit streams show siem" in said
        listed = stream("list")
        assert re.search(rf"lake\b.*\b1\b.*\b{found[0]['first']}\b.*{re.escape(found[0]['why'])}", listed)
        assert found[0]["why"] == transcribed(422, "no")
        assert re.search("X-Key.*AUDIT_T", stream("show", "lake"))
        with urlopen(served.address + "/metrics") as answer:
            assert b'thaiyyal_audit_stream_refused_records{stream="lake"} 1.0' in answer.read()
        assert json.loads(stream("pause", "lake", "--json"))["state"] == "paused"
        assert re.search(r"lake\b.*\bpaused", run_cli("doctor", node=served).stdout)
        lake = client.audit.streams.get("lake")
        for more, said in (({"state": "down"}, "down"), ({"behind_s": 7300}, "2 h")):
            [finding] = findings([{**lake, **more}])
            assert (finding.verdict, "lake" in finding.text, said in finding.text) == ("warn", True, True)
        stream("resume", "lake")
        stream("delete", "siem", "--yes")
        client.audit.streams.delete("lake")
        told = [each["action"] for each in client.audit.list(target="lake")[0]]
        assert told == [f"{verb}AuditStream" for verb in ("delete", "resume", "pause", "put")]
        assert "s3cret" not in listed + served.log_text()


def test_a_tenant_has_streams_of_its_own_records_which_only_it_and_the_operator_see(served):
    with http_receiver() as receiver, new_client(served, "shop") as shop, new_client(served, "bank") as bank:
        to = f"http://127.0.0.1:{receiver.port}"
        assert shop.audit.streams.put("own", to, since=0.0)["of"] == "shop"
        bank.set_secret("AUDIT_BANK", "of the bank")
        shop.set_secret("AUDIT_SHOP", "of the shop")
        eventually(lambda: "AUDIT_SHOP" in str(receiver.taken), what="its record")
        assert {each["tenant"] for each in receiver.taken if "mark" not in each} == {"shop"}

        assert bank.audit.streams.list() == ()
        assert code_of(bank.audit.streams.get, "own") == "not_found"
        assert code_of(bank.audit.streams.delete, "own", of="shop") == "not_found"
        assert code_of(shop.audit.streams.put, "more", to, tenant="bank") == "invalid_value"
        assert code_of(shop.audit.streams.put, "more", to, header_secret="AUDIT_BANK") == "invalid_value"
        assert code_of(shop.audit.streams.put, "more", to, backlog_per_s=5001) == "invalid_value"
        with new_client(served, "shop", "author") as author:
            assert code_of(author.audit.streams.list) == "forbidden"
            assert code_of(author.audit.streams.pause, "own") == "forbidden"
        with served.client() as operator:
            assert [each["name"] for each in operator.audit.streams.list(of="shop")] == ["own"]
            operator.audit.streams.delete("own", of="shop")
        assert shop.audit.list(action="deleteAuditStream")[0][0]["target"] == "shop/own"


@pytest.mark.parametrize(
    ("name", "more", "said"),
    [
        ("-x", {}, transcribed("name:", "1", "64")),
        ("x", {"to": "udp://127.0.0.1"}, transcribed("to:", "syslog+tls://")),
        ("x", {"header_secret": "DB_PASSWORD"}, transcribed("AUDIT_")),
        ("x", {"header_secret": "AUDIT_NONE"}, transcribed("AUDIT_NONE")),
        ("x", {"header_secret": "AUDIT_X", "header": "Content-Length"}, transcribed()),
        ("x", {"header_secret": "AUDIT_X", "to": "syslog+tls://127.0.0.1:1"}, transcribed("syslog")),
        ("x", {"ca": "words"}, transcribed("PEM")),
        (
            "x",
            {"ca": "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"},
            transcribed("PEM"),
        ),
        ("x", {"certificate_secret": "AUDIT_X"}, transcribed("PEM")),
    ],
)
def test_an_invalid_stream_is_rejected_with_the_reason(served, name, more, said):
    with served.client() as client:
        client.set_secret("AUDIT_X", "no certificate")
        with pytest.raises(ApiError) as refused:
            client.audit.streams.put(name, **({"to": f"https://127.0.0.1:{free_port()}"} | more))
        assert (refused.value.code, refused.value.detail) == ("invalid_value", said)
