"""Simulates a company's quarter on a real node with a controlled clock, including deliberate compliance exceptions.

Each exception is paired with a similar action that is compliant.
"""

from __future__ import annotations

import base64
import contextlib
import json
import struct
import time
from collections import defaultdict
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import ANY
from urllib.request import urlopen

import pytest

from tests.support.nodes.node_process import node
from tests.support.rigs.classified_data import Person, Refused, flow, node_options, step
from tests.support.servers.oidc_issuer import running_issuer
from tests.support.system.ssh_keys import Key
from tests.waiting import eventually

DAY = 86_400
DAYS = 90
HOSTILE = '=1+1;=2+2<b>"&[x](y)'
RULES = """
@id("payouts") @agree("1 of group:finance") @urgent("1m")
forbid (principal, action == Action::"workflows:write", resource == Workflow::"payout")
unless { principal == User::"boss" };
@id("billing") permit (principal in Group::"billing", action == Action::"data:read", resource == Class::"payment");
@id("bank") permit (principal in Workflow::"refund", action == Action::"connect", resource == Host::"bank.example:443");
"""
GRANTS = (
    *("admins=admin", "finance=viewer", "authors=author"),
    *(f"{tenant}=admin@{tenant}" for tenant in ("shop", "depot", "mill", "yard", "dock")),
)


def plain(number):
    return flow(step("a", "expression", expression=str(number)))


class Company:
    """The simulated company, with its node and its users.

    `first` and `last` are the first and last day of the quarter. `put` maps each check to the audit record numbers of
    its expected exceptions.
    """

    def __init__(self, running, issuer, folder):
        self.node, self.issuer, self.folder = running, issuer, folder
        self.first = datetime.now(UTC).date() + timedelta(days=500)
        self.last = self.first + timedelta(days=DAYS - 1)
        self.root, self.ada, self.bob = (
            Person(running),
            self.person("ada", "admins"),
            self.person("bob", "admins"),
        )
        self.put = defaultdict(list)

    def person(self, name, *groups):
        return Person(self.node, Authorization=f"Bearer {self.issuer.token(name, *groups)}")

    def on(self, day):
        """Set the clock to 12:30 on this day of the quarter, counting from 0."""
        then = datetime(*self.first.timetuple()[:3], 12, 30, tzinfo=UTC).timestamp() + day * DAY
        with open(self.folder / "clock", "r+b") as file:
            file.write(struct.pack("d", then - time.time()))

    def record(self, action, query=""):
        """Wait for a matching audit record, and return the number of the newest one."""
        found = lambda: self.root.get(f"/v1/audit?limit=1&action={action}{query}")["records"]  # noqa: E731
        return eventually(found, what=action)[0]["number"]

    def wrong(self, check, action=None, query=""):
        self.put[check].append(action and self.record(action, query))

    def token(self, by, name, days, role="viewer"):
        return by.post("/v1/access/tokens", name=name, role=role, ttl_s=days * DAY)

    def report(self, standard, first=None, last=None, by=None, query=""):
        path = f"/v1/compliance/reports/{standard}?from={first or self.first}&to={last or self.last}{query}"
        while (report := (by or self.ada).get(path)["report"]) is None:
            pass
        return report


@contextlib.contextmanager
def company(folder: Path, *options: str):
    (folder / "clock").write_bytes(struct.pack("d", 0))
    with running_issuer() as issuer:
        given = (*node_options(folder), *issuer.options(*GRANTS), *options)
        moved = ("--load", "tests.features.audit.compliance.moved_clock")
        with node(folder / "n", *given, *moved, env={"MOVED_CLOCK": str(folder / "clock")}) as running:
            yield Company(running, issuer, folder)


def simulate_quarter(it: Company) -> None:
    """Simulate the company's activity from long before the quarter until after it."""
    ada, bob, root = it.ada, it.bob, it.root
    art, fin = it.person("art", "authors"), it.person("fin", "finance")

    def change_request(number):
        return art.register("payout", plain(number))["request"]

    it.on(-400)
    ada.send("PUT", "/v1/secrets/old", {"value": "xyzzy-1"})
    it.wrong("secrets-replaced", "putSecret")
    ada.send("PUT", "/v1/data/holds/forgotten", {"why": "court", "subject": "long@example.org"})
    it.wrong("holds-end", "putHold")

    it.on(-20)
    ada.send("PUT", "/v1/secrets/new", {"value": "xyzzy-2"})
    ada.post("/v1/encryption/data-keys")
    ada.send("PUT", "/v1/data/classes/payment", {"keep_s": 900 * DAY})
    ada.register("payout", plain(0))
    ada.send("PUT", "/v1/access/rules", {"text": RULES})  # Not approved, but before the quarter.
    it.put["steps-secrets"].append(None)
    it.idle = it.token(ada, "idle", 300)
    it.wrong("tokens-used", "createApiToken")
    it.wrong("tokens-reviewed", "createApiToken")
    reviewed = it.token(ada, "reviewed", 300)
    it.wrong("tokens-used", "createApiToken")
    it.token(ada, "over", 30)
    ada.send("PUT", "/v1/data/holds/case", {"why": "court", "subject": "late@example.org"})
    classification = {
        "subject": "inputs.email",
        "inputs": {"email": {"class": "personal"}, "card": {"class": "payment"}},
    }
    pay = step("pay", "http", url="https://bank.example/refund", method="POST", body="{{ inputs.card }}")
    tell = step("tell", "sub_workflow", workflow_id="letter", inputs={"to": "{{ inputs.email }}"})
    ada.register("letter", flow(step("a", "expression", expression="inputs.to"), inputs={"to": {}}))
    ada.post("/v1/workflows", id="refund", description=HOSTILE, workflow=flow(pay, tell, **classification))
    ada.register("greet", flow(step("a", "expression", expression="inputs.email"), **classification))
    it.put["classes-expire"].append(None)
    about = {"email": "late@example.org", "card": "4111"}
    greeted = art.run("greet", about)
    ada.post("/v1/data/erasures", subject="late@example.org", why="request")
    it.wrong("erasures-in-time", "eraseSubject")

    it.on(-2)
    backup(it)
    it.on(3)
    backup(it)
    it.wrong("backups-taken", "getBackup")
    it.token(ada, HOSTILE, 500)
    it.wrong("tokens-expire", "createApiToken")
    it.token(root, "by the node's user", 10)
    it.wrong("own-login", "createApiToken")
    ada.post("/v1/access/grants", role="admin", who="sue", reason="INC-1", for_s=5 * DAY)
    it.wrong("admins-briefly", "grantRole")
    ada.post("/v1/access/grants", role="operator", reason="INC-2")
    it.wrong("roles-agreed", "grantRole")
    ada.post(
        f"/v1/decisions/{art.post('/v1/access/grants', role='admin', reason='INC-3', for_s=60)['request']}/agree"
    )

    it.on(10)
    agreed = change_request(1)
    fin.post(f"/v1/decisions/{agreed}/agree")
    it.person("boss", "admins").but(X_Request_Id=agreed).register("payout", plain(2))
    it.wrong("workflows-agreed", "registerWorkflow")
    urgent = change_request(3)
    art.post(f"/v1/decisions/{urgent}/urgent", reason="INC-4")
    fin.post(f"/v1/decisions/{urgent}/agree")
    it.on(12)
    art.post(f"/v1/decisions/{change_request(4)}/urgent", reason="INC-5")
    it.wrong("urgent-agreed", "urgentDecision")
    it.wrong("workflows-agreed", "registerWorkflow")
    art.register("free", plain(1))

    it.on(20)
    key, file = Key(it.folder / "sig"), json.dumps(plain(1) | {"workflow_id": "signed"}).encode()
    ada.post("/v1/access/keys/sig", key=key.public)
    art.post("/v1/workflows", file=base64.b64encode(file).decode(), signatures=[key.sign(file)])
    art.register("signed", plain(2))
    it.wrong("workflows-signed", "registerWorkflow")
    ada.register("waits", flow(step("a", "wait_signal", name="go")))
    waits = ada.start("waits", {})
    eventually(lambda: _passes(lambda: ada.post(f"/v1/executions/{waits['id']}/steps/a/skip")), what="a")
    it.wrong("skips-agreed", "skipStep")

    it.on(30)
    seen = art.run("greet", about | {"email": "ann@example.org"})
    ada.but(X_Thaiyyal_Reason="ticket 7").inputs(seen)
    ada.inputs(seen)
    it.wrong("reads-with-reason", "readData")
    ada.post("/v1/data/erasures", subject="ann@example.org", why="request", now=True)
    it.record("finishErasure")
    ada.send("PUT", "/v1/data/holds/short", {"why": "court", "execution": greeted["id"]})
    ada.send("DELETE", "/v1/data/holds/short")
    it.wrong("marks-kept", "releaseHold")
    anywhere = step("send", "http", url="{{ inputs.url }}", method="POST", body="{{ inputs.card }}")
    ada.register("leaky", flow(anywhere, inputs={"card": {"class": "payment"}, "url": {}}))
    it.wrong("subjects-named", "registerWorkflow")
    it.wrong("recipients-named", "registerWorkflow")

    it.on(40)
    bob.get("/v1/whoami")
    ada.run(flow(step("a", "http", url=it.issuer.url)), {})
    it.wrong("steps-refused", "connect")
    for who, times in ((Person(it.node, Authorization="Bearer guess"), 10), (art, 9), (fin, 10)):
        for _ in range(times):
            with pytest.raises(Refused):
                who.get("/v1/access/tokens")
    refused = lambda: it.root.get("/v1/audit?action=listApiTokens&refused=1")["records"]  # noqa: E731
    eventually(lambda: len(refused()) == 29, what="the refusals")
    it.wrong("failed-logins", "listApiTokens", "&who=anonymous")
    it.wrong("denied-calls", "listApiTokens", "&who=fin")

    it.on(50)
    it.put["reviews-held"].append(None)
    ada.post("/v1/access/review", keep=[f"token:{reviewed['id']}", "jwt:bob"])
    ada.post("/v1/access/review", keep=["jwt:ada"])
    it.wrong("reviews-by-others", "reviewAccess")
    bob.post("/v1/access/review", take_away=["jwt:art"])
    it.wrong("rules-agreed", "putRules")
    with pytest.raises(Refused, match="404"):
        art.register("free", plain(2))
    bob.send("PUT", "/v1/cluster/rules", {"text": "", "remove_all": True})
    it.wrong("rules-agreed", "putRules")
    art.register("free", plain(2))
    it.wrong("reviews-followed", "registerWorkflow")

    it.on(60)
    above = root.send("POST", "/v1/access/tokens:recover")
    it.wrong("own-login", "createApiToken")
    root.but(Authorization=f"Bearer {above['text']}").send("DELETE", f"/v1/access/tokens/{above['id']}")
    it.wrong("no-recovery", "revokeApiToken")
    sam = it.person("sam", "shop")
    sam.send(
        "PUT",
        "/v1/access/rules",
        {"text": 'permit (principal in Group::"x", action == Action::"look", resource);'},
    )
    it.wrong("rules-agreed", "putRules")
    it.put["three-voters"].append(None)
    ada.send("PUT", "/v1/audit/streams/siem", {"to": it.issuer.url})
    ada.post("/v1/audit/streams/siem/pause")
    it.wrong("log-uninterrupted", "pauseAuditStream")
    it.put["log-streamed"].append(None)
    it.put["log-archived"] = it.put["log-stamped"] = [ANY]  # The whole log, starting at any segment.

    it.on(DAYS)
    it.token(root, "after the quarter", 3000, "admin")


def backup(it: Company) -> None:
    known = len(it.root.get("/v1/audit?action=getBackup")["records"])
    with urlopen(f"{it.node.address}/v1/cluster/backup?keys=1", timeout=30) as answer:
        answer.read()
    eventually(lambda: len(it.root.get("/v1/audit?action=getBackup")["records"]) > known, what="it")


def _passes(call) -> bool:
    with contextlib.suppress(Refused):
        call()
        return True
    return False
