"""Tests that time travel reveals classified data only to authorized users.

Other users must not learn it from a value, a name, a message, or the result of a condition.
"""

from __future__ import annotations

import json
import re
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from tests.process.privacy.classified_data.helpers import audited_reads, erase, files_with, send_request
from tests.support.rigs.classified_data import flow, step

IBAN = "DE89370400440532013000"
SENSITIVE_TEXT = re.compile(r"plugh-moments|de8937|sealed:", re.IGNORECASE)
EXPRESSIONS = ("node.all", "node.each", "node.ask.body", "[variables, inputs]", "values(node.keyed)")


class Echo(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.path.encode())

    def log_message(self, *_):
        pass


def order(port):
    """Return a workflow that puts classified values into a key, a URL, an item, a variable, a signal and an error."""
    return flow(
        step("keyed", "expression", expression="groupBy([inputs.email], each => each)"),
        step("keep", "variable", var_op="set", var_name="who"),
        step("ask", "http", url=f"http://127.0.0.1:{port}/people/{{{{ inputs.email }}}}"),
        step("each", "for_each", items="{{ [inputs.email, inputs.iban] }}"),
        step("loud", "expression", expression="upper(item)"),
        step("wait", "wait_signal", {"class": "personal"}, name="go"),
        step("all", "expression", expression="[input, node.keyed[inputs.email], inputs.n]"),
        step("no", "fail", message="not for {{ inputs.iban }}"),
        edges="keyed>keep keep>ask ask>each each.item>loud each>wait wait>all all>no",
        subject="inputs.email",
        inputs={"email": {"class": "personal"}, "iban": {"class": "payment"}, "n": {}},
    )


class Scene:
    """One execution that has failed at its last step, in a tenant of its own."""

    def __init__(self, admin, port):
        self.admin, self.support = admin, admin.with_role("author", "support")
        self.inputs = {"email": "plugh-moments@example.org", "iban": IBAN, "n": 4}
        admin.register("order", order(port))
        started = admin.start("order", self.inputs)
        self.path = f"/v1/executions/{started['id']}"
        admin.post(f"{self.path}/signals/go", payload=self.inputs["email"])
        assert admin.ended(started)["error"]["node"] == "no"
        self.last = admin.get(f"{self.path}/at/last")["at"]

    def post(self, person, route, **body):
        return send_request(person, f"POST {self.path}/{route}", body)

    def answers(self, person):
        """Return this user's responses, grouped by kind of request."""
        events = self.admin.but(X_Thaiyyal_Masks="all").get(f"{self.path}/history")["events"]
        steps = [f"{each['seq']}?step={each.get('step', '')}" for each in events]
        return {
            "at": [send_request(person, f"GET {self.path}/at/{each}") for each in steps],
            "evaluate": [self.post(person, "evaluate", expression=each) for each in EXPRESSIONS],
            "origin": [self.post(person, "origin", expression=each) for each in EXPRESSIONS],
            "first": [
                self.post(person, "evaluate", expression="inputs.n == 4", first=True, at=self.last - 1)
            ],
            "why never": [self.post(person, "evaluate", expression="number(inputs.iban)", first=True)],
            "refusal": [self.post(person, "evaluate", expression="number(inputs.iban)")],
        }

    def dry_runs(self, person, **more):
        places = [{"at": at} for at in range(self.last, 0, -5)] + [{"from_step": "all"}]
        return [self.post(person, "fork", dry_run=True, **place, **more) for place in places]

    def guesses(self, person, iban):
        """Return the responses to all requests that could confirm a guessed IBAN."""
        asked = [self.post(person, "evaluate", expression=f'inputs.iban == "{iban}"', first=True)]
        asked += [self.post(person, "origin", expression=f'inputs.iban == "{iban}" ? node.all : inputs.n')]
        asked += self.dry_runs(person, inputs=self.inputs | {"iban": iban})
        return [(each.status, each.text.replace(iban, "").replace(each.request, "")) for each in asked]


@pytest.fixture(scope="module", params=["moments", "moments-sealed"])
def scene(admin, request):
    admin = admin.but(**{"X-Thaiyyal-Tenant": request.param})
    if request.param.endswith("sealed"):
        admin.post("/v1/encryption/data-keys")
    with HTTPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            return Scene(admin, server.server_port)
        finally:
            server.shutdown()


def revealing_responses(answers):
    assert [each.text for each in answers if each.status not in (200, 422)] == []
    return [each for each in answers if SENSITIVE_TEXT.search(each.text)]


def test_an_authorized_user_gets_the_values_and_each_read_is_audited(scene):
    answers = {name: revealing_responses(each) for name, each in scene.answers(scene.admin).items()}
    reads = audited_reads(scene.admin)
    assert [name for name, each in answers.items() if not each] == []
    assert [each for some in answers.values() for each in some if each.request not in reads] == []
    assert [each for some in answers.values() for each in some if "sealed:" in each.text] == []


def test_other_users_get_no_values_and_no_read_is_audited(cluster, scene):
    before = audited_reads(scene.admin)
    for person in (scene.support, scene.admin.but(X_Thaiyyal_Masks="all")):
        answers = scene.answers(person)
        assert {name: found for name, each in answers.items() if (found := revealing_responses(each))} == {}
        assert all("[p" in each.text for some in answers.values() for each in some)
    assert audited_reads(scene.admin) == before
    assert files_with(cluster, "plugh-moments") == []


def test_a_dry_run_has_no_value_for_anybody(scene):
    for person in (scene.admin, scene.support):
        answers = scene.dry_runs(person) + scene.dry_runs(person, inputs=scene.inputs | {"n": 5})
        assert ({each.status for each in answers}, revealing_responses(answers)) == ({200}, [])
        assert any(json.loads(each.text)["counts"]["stale"] for each in answers)


def test_a_right_guess_is_answered_as_a_wrong_one(scene):
    wrong = IBAN[:-1] + "1"
    assert scene.guesses(scene.support, IBAN) == scene.guesses(scene.support, wrong)
    assert scene.guesses(scene.admin, IBAN)[0] != scene.guesses(scene.admin, wrong)[0]


def test_an_erasure_also_hides_the_values_of_a_recently_replayed_execution(scene):
    assert IBAN in scene.post(scene.admin, "evaluate", expression="inputs.iban").text
    erase(scene.admin, scene.inputs["email"])
    answers = scene.answers(scene.admin)
    assert {name: found for name, each in answers.items() if (found := revealing_responses(each))} == {}
    assert "erased" in scene.post(scene.admin, "evaluate", expression="inputs.iban").text
    assert [
        each for each in scene.dry_runs(scene.admin) if each.status >= 500 or SENSITIVE_TEXT.search(each.text)
    ] == []
