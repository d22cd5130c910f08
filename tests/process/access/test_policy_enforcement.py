"""Calls every route of a real node in a tenant that has policies.

Policies without effect must grant nothing, and no response may reveal a workflow that the caller cannot read.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import product
from typing import Any, NamedTuple
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

import pytest

from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import PERMISSION_REQUIREMENTS, ROLES, Permission
from node.features.api import routes
from tests.seeds import some
from tests.support.nodes.node_process import NodeProcess, node
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)

TENANT = "acme"
NOTHING = '@id("nobody") forbid (principal == User::"nobody", action, resource);'
PRICES = {"currency": "EUR", "nodes": [{"per_hour": "0"}], "meters": [{"name": "sms", "price": "0.07"}]}
"""Prices with free nodes, because the last digit of allocated node cost changes over time. Metered cost is stable."""
STREAM = "a stream"
ENDS_THE_NODE = {"leaveCluster", "replaceTrust"}
_TIMES = re.compile(r"\d{4}-\d\d-\d\d[T ][0-9:.]+Z?( UTC \([0-9ms]+\))?")


class Response(NamedTuple):
    status: int
    text: str

    def json(self) -> Any:
        return json.loads(self.text)


class Caller:
    """A caller with an API token of the cluster."""

    def __init__(self, served: NodeProcess, role: str, tenant: str = TENANT) -> None:
        self._served = served
        body = {"name": f"{role} in {tenant}", "role": role, "tenant": tenant}
        made = served.request("POST", "/v1/access/tokens", body)
        self.id, self._token = made["id"], made["text"]

    def open(self, method: str, path: str, body: Any = None) -> Any:
        """Send a request and return the unread response. Raises `HTTPError`."""
        data = None if body is None or method == "GET" else json.dumps(body).encode()
        request = Request(self._served.address + path, data=data, method=method)
        request.add_header("Authorization", f"Bearer {self._token}")
        request.add_header("X-Thaiyyal-Tenant", TENANT)
        kind = "application/json"
        if isinstance(body, dict) and "specversion" in body:
            kind = "application/cloudevents+json"
        request.add_header("Content-Type", kind)
        return urlopen(request, timeout=30)

    def ask(self, method: str, path: str, body: Any = None) -> Response:
        try:
            with self.open(method, path, body) as answer:
                if answer.headers.get_content_type() == "text/event-stream":
                    return Response(answer.status, STREAM)  # The stream never ends.
                return Response(answer.status, answer.read().decode("utf-8", "replace"))
        except HTTPError as error:
            with error:
                return Response(error.code, error.read().decode("utf-8", "replace"))


class WorkflowResources(NamedTuple):
    """The resources of one workflow. Each of them contains the workflow's name."""

    name: str
    waiting: str
    ended: str
    letter: str
    backfill: str
    breakpoint: str

    def path(self, route: Route, *, ended: bool = False) -> str:
        """Return the route's path with the IDs of these resources filled in."""
        area = route.path.split("/")[2] if route.path.count("/") > 2 else ""
        id = {
            "executions": self.ended if ended else self.waiting,
            "trials": self.ended,
            "dead-letters": self.letter,
            "breakpoints": self.breakpoint,
        }.get(area, self.name)
        if "/budgets/" in route.path:
            id = f"{TENANT}:month:{self.name}"
        if "/backfills/" in route.path:
            id = self.backfill
        path = route.path.replace("{id}", quote(id)).replace("{seq}", "last")
        if "/suggestions/" in route.path:
            path = path.replace("{number}", "1")
        if route.name in ("getTemplate", "useTemplate"):
            path = path.replace("{catalogue}/{name}", "built-in/order")
        if route.name == "getStatistics":  # Counts move between time buckets each minute.
            path += "?parts=1"
        if route.name == "getUpdate":
            path += "?key=k"
        return re.sub(r"\{\w+\}", quote(self.name), path)


def make(admin: Caller, name: str) -> WorkflowResources:
    """Create a workflow with a finished and a waiting execution, a dead letter, logs, and a schedule with a
    backfill.
    """

    def done(method: str, path: str, body: Any = None) -> Any:
        answer = admin.ask(method, path, body)
        assert answer.status < 300, f"{method} {path}: {answer.text}"
        return answer.json()

    step = {"language": 2, "edges": []}
    says = {"id": f"{name}-says", "type": "says", "data": {"text": f"{name} said"}}
    buys = {"id": f"{name}-buys", "type": "t.buy", "data": {"bought": {"sms": 3, f"of_{name}": 1}}}
    waits = {"id": f"{name}-waits", "type": "wait_signal", "data": {"name": name}}
    policy = {"retry": {"max_attempts": 1}, "on_exhausted": "dead_letter"}
    fails = {"id": f"{name}-fails", "type": "fail", "data": {"message": name}, "policy": policy}
    origin = {"catalogue": "built-in", "name": "order", "version": name, "hash": name}
    body = {"id": name, "name": name, "description": name}
    start = {"workflow_id": name, "inputs": {name: name}, "tags": {name: name}}
    done("POST", "/v1/workflows", {**body, "workflow": {**step, "nodes": [fails]}})
    done("POST", "/v1/executions", start)
    found = eventually(
        lambda: done("GET", f"/v1/dead-letters?workflow={name}")["dead_letters"], what="a letter"
    )
    done("POST", "/v1/workflows", {**body, "workflow": {**step, "nodes": [waits]}})
    waiting = done("POST", "/v1/executions", {**start, "idempotency_key": name})["id"]
    done("POST", "/v1/workflows", {**body, "workflow": {**step, "nodes": [says, buys], "_template": origin}})
    ended = done("POST", "/v1/executions", start)["id"]
    done("PUT", f"/v1/cost/budgets/{TENANT}:month:{name}", {"amount": "1000000"})
    done("PUT", f"/v1/drafts/{name}", {"workflow": {"name": name}, "workflow_id": name, "version": 1})
    when = {"cron": "0 3 1 1 *"}
    done(
        "PUT",
        f"/v1/schedules/{name}",
        {"workflow": name, "when": when, "description": name, "calendar": "days"},
    )
    done("PUT", f"/v1/schedules/{name}-hook", {"workflow": name, "when": {"hook": True}, "description": name})
    done(
        "PUT",
        f"/v1/schedules/{name}-event",
        {"workflow": name, "when": {"event": "paid"}, "description": name},
    )
    done("POST", f"/v1/schedules/{name}/run")
    backfill = done("POST", f"/v1/schedules/{name}/backfills", {"from": "2020-01-01", "to": "2021-06-01"})
    eventually(
        lambda: done("GET", f"/v1/schedules/{name}/backfills")["items"][0]["status"] == "done",
        what="the end of the backfill",
    )
    eventually(
        lambda: (
            not {"queued", "running"}.intersection(
                each["status"] for each in done("GET", f"/v1/executions?workflow={name}")["executions"]
            )
        ),
        what="that all have ended or wait",
    )
    now = datetime.now(UTC)
    eventually(
        lambda: datetime.fromisoformat(done("GET", "/v1/cost/sizes")["complete_until"]) >= now,
        what="tables that have them",
    )
    owned = [{"kind": kind, "name": name} for kind in ("workflow", "schedule")]
    done("POST", "/v1/project-resources:assign", {"project": name, "resources": owned})
    point = done("POST", "/v1/breakpoints", {"workflow_id": name, "step": f"{name}-fails"})
    return WorkflowResources(name, waiting, ended, found[0]["id"], backfill["id"], point["id"])


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    options = ("--slots", "1", "--load", "tests.process.logging_steps")
    options += ("--load", "tests.features.cost.metering_steps")
    with node(tmp_path_factory.mktemp("rules") / "n", *options) as running:
        yield running


@pytest.fixture(scope="module")
def admin(served: NodeProcess) -> Caller:
    caller = Caller(served, "admin", "*")
    assert caller.ask("PUT", "/v1/calendars/days", {"closed": []}).status == 200
    assert caller.ask("PUT", "/v1/cost/prices", PRICES).status == 200
    return caller


@pytest.fixture(scope="module")
def shown(admin: Caller) -> WorkflowResources:
    return make(admin, "shown")


def body_of(route: Route, about: WorkflowResources) -> Any:
    """Return a request body that makes the route act on these resources."""
    workflow = {"language": 2, "nodes": [], "edges": []}
    start = {"workflow_id": about.name}
    nodes = [{"id": "s", "type": "expression", "data": {"expression": "inputs"}}]
    tried = {"workflow": {**workflow, "nodes": nodes}, "step": "s", "execution": about.ended}
    return {
        "lookAtStep": tried,
        "evaluateText": {**tried, "text": "inputs"},
        "startTrial": tried,
        "trySample": {"workflow": tried["workflow"], "sample": {}},
        "useTemplate": {"id": about.name, "dry_run": True},
        "updateFromTemplate": {"dry_run": True},
        "startExecution": start,
        "startExecutions": {"executions": [start]},
        "evaluateAtMoment": {"expression": "inputs"},
        "findOrigin": {"expression": "inputs"},
        "forkExecution": {"from_step": f"{about.name}-waits"},
        "registerWorkflow": {"id": about.name, "workflow": workflow},
        "putWorkflowLabel": {"version": 1},
        "releaseWorkflow": {"version": 1},
        "checkCompatibility": {"version": 1},
        "planSuggestions": {"numbers": [1]},
        "trySuggestions": {"numbers": [1]},
        "setSuggestionsAuto": {"on": False},
        "renameSteps": {"workflow": workflow, "steps": {"a": "b"}},
        "validateWorkflow": {"workflow": workflow},
        "originalExecute": workflow,
        "originalSave": {"id": about.name, "name": about.name, "data": workflow},
        "putSchedule": {"workflow": about.name, "when": {"cron": "0 3 1 1 *"}},
        "putWebhook": {"workflow": about.name},
        "previewWebhookInputs": {"request": {}, "workflow": workflow, "webhook": about.name},
        "previewSchedule": {"when": {"cron": "0 3 1 1 *"}},
        "startBackfill": {"from": "2019-01-01", "to": "2020-01-01", "dry_run": True},
        "beginTriggerElsewhere": {"at": "earliest"},
        "tryMigration": {"from": 1, "to": 2},
        "startMigration": {"from": 1, "to": 2},
        "addBreakpoint": {"workflow_id": about.name, "step": f"{about.name}-fails"},
        "resolveDeadLetter": {"value": 1},
        "resolveWrite": {"took_effect": False},
        "redriveDeadLetters": {"workflow": about.name},
        "purgeDeadLetters": {"workflow": about.name},
        "handOnQuestion": {"to": "nobody"},
        "askBack": {"text": "why"},
        "replyToQuestion": {"text": "because"},
        "putRules": {"text": NOTHING},
        "grantRole": {"role": "viewer", "reason": "to see", "who": "nobody"},
        "createApiToken": {"name": "nobody"},
        "replaceTrust": {"replace": "gossip_keys"},
        "forceBreaker": {"state": "auto"},
        "putDraft": {"workflow": workflow, "workflow_id": about.name, "version": 1, "revision": "r"},
        "assignProjectResources": {"project": "p", "resources": [{"kind": "workflow", "name": about.name}]},
        "putValue": {"value": about.name},
        "putConnection": {"type": "http", "fields": {"base_url": "http://127.0.0.1"}},
        "putGoal": {"share": 0.99},
        "setPrices": PRICES,
        "putBudget": {"amount": "1000"},
        "findSecrets": {"texts": [about.name]},
        "putSecret": {"value": about.name},
        "linkSecret": {"place": "file:absent"},
        "sendEvents": {"specversion": "1.0", "id": about.name, "source": "test", "type": "none"},
    }.get(route.name, {})


def rules(admin: Caller, text: str) -> None:
    answer = admin.ask("PUT", "/v1/access/rules", {"text": text, "remove_all": True})
    assert answer.status == 200, answer.text


ABSENT = WorkflowResources("absent", "0" * 26, "0" * 26, "dl-999", "absent", "bp-000000000000")


@pytest.mark.parametrize(("role", "everywhere"), some(list(product(ROLES, [False, True])), 3))
def test_policies_without_effect_change_no_permissions(
    served: NodeProcess, admin: Caller, shown: WorkflowResources, role: str, everywhere: bool
) -> None:
    caller = Caller(served, role, "*" if everywhere else TENANT)

    def answers(about: WorkflowResources, chosen: list[Route]) -> dict[str, Response]:
        return {
            route.request: caller.ask(route.method, about.path(route), body_of(route, about))
            for route in chosen
        }

    table = [
        route
        for route in routes()
        if route.permission is not Permission.OPEN and (route.name not in ENDS_THE_NODE or role != "admin")
    ]
    mine = [route for route in table if is_for(route, role, everywhere)]
    others = [route for route in table if route not in mine]
    reads = [route for route in mine if route.method == "GET"]
    changes = [route for route in mine if route.method != "GET"]
    rules(admin, "")
    read = answers(shown, reads)
    assert {answer.status for answer in answers(shown, others).values()} <= {403}
    rules(admin, NOTHING)
    assert seen(answers(shown, reads)) == seen(read)
    changed = answers(ABSENT, changes)
    for at, answer in answers(shown, others).items():
        assert answer.status in (403, 404) or is_empty(answer), f"{role} at {at}: {answer}"
    rules(admin, "")
    assert {at: answer.status for at, answer in answers(ABSENT, changes).items()} == {
        at: answer.status for at, answer in changed.items()
    }


def seen(answers: dict[str, Response]) -> dict[str, Any]:
    """Return the parts of the responses that are stable over time."""
    # Its placeholders differ each time.
    lasting = {
        route.request for route in routes() if route.permission in (Permission.READ, Permission.WORKFLOWS)
    } - {"GET /v1/executions/{id}/bundle"}
    return {
        at: _TIMES.sub("", answer.text) if answer.status == 200 and at in lasting else answer.status
        for at, answer in answers.items()
        if "export" not in at  # Each export has a new signature.
    }


def is_for(route: Route, role: str, everywhere: bool) -> bool:
    rule = PERMISSION_REQUIREMENTS[route.permission]
    if rule.role is None:
        return True
    return ROLES.index(role) >= ROLES.index(rule.role) and (everywhere or not rule.everywhere)


def is_empty(answer: Response) -> bool:
    """Return whether the response reveals nothing and reports that nothing was done."""
    # Each item of a batch has its own status.
    if answer.status == 200 and answer.text.startswith('{"executions":[{"problem"'):
        return all(each["problem"]["status"] == 403 for each in answer.json()["executions"])
    if answer.status == 200 and answer.text.startswith('{"skipped":'):  # It repeats the request's only item.
        return answer.json()["skipped"] == [{"kind": "workflow", "name": "shown"}]
    return answer.status == 200 and answer.text != STREAM and "shown" not in answer.text


# ---- Hidden workflows --------------------------------------------------------------------------------------

SHOWN_ALONE = """
@id("shown alone") permit (principal == Token::"%s",
  action in [Action::"executions:read", Action::"executions:operate", Action::"workflows:read"],
  resource == Workflow::"shown");
"""
BARRED = """
@id("barred %d") forbid (principal == Token::"%s", action, resource)
when { resource in [Workflow::"hidden", Workflow::"absent"] };
"""
LISTS = [
    "/v1/executions",
    "/v1/executions?limit=1",
    "/v1/executions?text=hidden",
    "/v1/executions?workflow=hidden",
    "/v1/executions?tag=hidden:hidden",
    "/v1/executions?status=waiting",
    "/v1/executions?status=completed&limit=1",
    "/v1/executions?consistency=stale",
    "/v1/dead-letters",
    "/v1/dead-letters?limit=1",
    "/v1/dead-letters?workflow=hidden",
    "/v1/dead-letters:groups",
    "/v1/dead-letters:export",
    "/v1/schedules",
    "/v1/schedules?limit=1",
    "/v1/calendars",
    "/v1/calendars/days",
    "/v1/workflows",
    "/v1/workflows?limit=1",
    "/v1/workflows:problems",
    "/v1/workflows:from-templates",
    "/v1/workflows:from-templates?limit=1",
    "/api/v1/workflow/list",
    "/v1/statistics?parts=1",
    "/v1/statistics?parts=1&workflow=hidden",
    "/v1/usage",
    "/v1/usage?by=day",
    "/v1/usage?by=tenant",
    "/v1/usage?workflow=hidden",
    "/v1/cost",
    "/v1/cost?by=day",
    "/v1/cost?by=tenant",
    "/v1/cost?by=step",
    "/v1/cost?by=tag:hidden",
    "/v1/cost?workflow=hidden",
    "/v1/cost/export",
    "/v1/cost/budgets",
    "/v1/cost/budgets?limit=1",
    f"/v1/cost/budgets/{TENANT}:month:hidden",
    "/v1/cost/sizes",
    "/v1/cost/sizes?workflow=hidden",
    "/v1/blockers",
    "/v1/breakers",
    "/v1/breakpoints",
    "/v1/breakpoints?workflow_id=hidden",
    "/v1/kv",
    "/v1/project-resources",
    "/v1/project-resources?limit=1",
    "/v1/dependents?kind=workflow&name=hidden",
    "/v1/dependents?kind=schedule&name=hidden",
    "/v1/drafts",
    "/v1/drafts?workflow=hidden",
    "/v1/secrets",
    "/v1/decisions",
]
MAKES_A_NEW_ONE = {"originalExecute", "originalSave", "trySample"}  # These generate a new workflow ID.


class Hidden(NamedTuple):
    things: WorkflowResources
    callers: dict[str, Caller]
    before: dict[str, Any]


def lists(callers: dict[str, Caller]) -> dict[str, Any]:
    return {
        f"{name}: {path}": _TIMES.sub("", answer.text) if answer.status == 200 else answer.status
        for name, caller in callers.items()
        for path in LISTS
        for answer in [caller.ask("GET", path)]
    }


@pytest.fixture(scope="module")
def hidden(served: NodeProcess, admin: Caller, shown: WorkflowResources) -> Hidden:
    """Create a workflow that some callers may not read, and record their list responses from before it existed."""
    reader = Caller(served, "guest")
    barred = {
        "operator": Caller(served, "operator"),
        "operator everywhere": Caller(served, "operator", "*"),
        "author": Caller(served, "author"),
    }
    callers = {"reader": reader, **barred}
    rules(
        admin,
        SHOWN_ALONE % reader.id
        + "".join(BARRED % (number, each.id) for number, each in enumerate(barred.values())),
    )
    before = lists(callers)
    return Hidden(make(admin, "hidden"), callers, before)


def test_a_hidden_workflow_does_not_change_any_list(served: NodeProcess, hidden: Hidden) -> None:
    assert "shown" in hidden.before["reader: /v1/executions"]
    for path in ("usage", "cost", "cost?by=step", "cost/export", "cost/budgets", "cost/sizes"):
        assert "shown" in hidden.before[f"author: /v1/{path}"], path
    assert "shown" in hidden.before["reader: /v1/workflows:from-templates"]
    assert lists(hidden.callers) == hidden.before
    served.kill()  # After a restart, finished executions come from another store.
    served.start()
    assert lists(hidden.callers) == hidden.before


@pytest.mark.smoke
@pytest.mark.parametrize("name", ["reader", "operator", "operator everywhere", "author"])
def test_a_hidden_resource_gets_the_same_response_as_a_nonexistent_one(hidden: Hidden, name: str) -> None:
    caller, things = hidden.callers[name], hidden.things
    for route in routes():
        is_list = "{" not in route.path and route.method == "GET"
        if (
            is_list
            or route.resource.partition(" ")[0] not in ("Workflow", CHECKED_ON_LOOKUP)
            or route.name in MAKES_A_NEW_ONE
        ):
            continue
        for ended in (False, True):
            found, never = (
                normalize_response(
                    caller.ask(route.method, each.path(route, ended=ended), body_of(route, each)), each
                )
                for each in (things, ABSENT)
            )
            assert found == never, route.request
    for part in (things.ended[-8:], things.waiting[-12:], things.waiting[:14]):
        answer = caller.ask("GET", f"/v1/executions/{part}")
        assert answer.status == 404
        assert things.ended not in answer.text
        assert things.waiting not in answer.text


def normalize_response(answer: Response, about: WorkflowResources) -> tuple[int, str]:
    """Return the status and body without request IDs, times and the requested names."""
    text = re.sub(r'"request_id":"[^"]*"', "", _TIMES.sub("", answer.text))
    for name in about:
        text = text.replace(name, "it")
    return answer.status, text


@pytest.mark.smoke
def test_a_hidden_workflow_is_not_revealed_indirectly(hidden: Hidden) -> None:
    author = hidden.callers["author"]
    start = {"workflow_id": "shown", "idempotency_key": "hidden"}
    used = author.ask("POST", "/v1/executions", start)
    assert (used.status, hidden.things.waiting in used.text) == (422, False), used
    plain = {"workflow": "shown", "when": {"cron": "0 3 1 1 *"}}
    for field, value in (("tell", "hidden"), ("after", ["hidden"])):
        answer = author.ask("PUT", "/v1/schedules/other", {**plain, field: value})
        never = author.ask(
            "PUT", "/v1/schedules/other", {**plain, field: "absent" if field == "tell" else ["absent"]}
        )
        assert answer.status == 404, answer
        assert normalize_response(answer, hidden.things) == normalize_response(never, ABSENT)
    used = author.ask("DELETE", "/v1/calendars/days")
    assert (used.status, "hidden" in used.text) == (409, False), used


def test_an_event_starts_nothing_that_its_sender_may_not_start(admin: Caller, hidden: Hidden) -> None:
    event = {"specversion": "1.0", "id": "1", "source": "test", "type": "paid"}
    count = len(admin.ask("GET", "/v1/executions?workflow=hidden").json()["executions"])
    answer = hidden.callers["operator"].ask("POST", "/v1/events", event)
    assert [run["name"] for run in answer.json()["events"][0]["schedules"]] == ["shown-event"], answer
    assert len(admin.ask("GET", "/v1/executions?workflow=hidden").json()["executions"]) == count


@pytest.mark.smoke
def test_a_start_denial_applies_to_every_route_that_starts_a_workflow(
    served: NodeProcess, admin: Caller, shown: WorkflowResources
) -> None:
    author = Caller(served, "author")
    deny_start = (
        '@id("wall") forbid (principal == Token::"%s", action == Action::"executions:start", resource);'
    )
    rules(admin, deny_start % author.id)
    ways = {
        "POST /v1/executions": {"workflow_id": "shown"},
        "POST /api/v1/workflow/execute/shown": None,
        "POST /v1/schedules/shown/run": {},
        "POST /v1/schedules/shown/backfills": {"from": "2018-01-01", "to": "2019-06-01"},
        "PUT /v1/schedules/another": {"workflow": "shown", "when": {"cron": "* * * * *"}},
        f"POST /v1/executions/{shown.waiting}/fork": {"from_step": "shown-waits"},
    }
    for way, body in ways.items():
        answer = author.ask(*way.split(" "), body)
        assert answer.status == 403, f"{way}: {answer}"
        assert answer.json()["detail"] == transcribed("wall"), way


def test_a_webhook_url_requires_write_permission(
    served: NodeProcess, admin: Caller, shown: WorkflowResources
) -> None:
    author, guest = Caller(served, "author"), Caller(served, "guest")
    rules(
        admin,
        f"""forbid (principal == Token::"{author.id}", action == Action::"workflows:write", resource);
        permit (principal == Token::"{guest.id}", action in [Action::"workflows:write", Action::"executions:read"],
          resource == Workflow::"shown");""",
    )
    told = [caller.ask("GET", "/v1/schedules/shown-hook").json().get("address") for caller in (author, guest)]
    assert told[0] is None
    assert told[1] is not None


def test_a_stream_ends_when_its_reader_loses_access(
    served: NodeProcess, admin: Caller, shown: WorkflowResources
) -> None:
    viewer = Caller(served, "viewer")
    rules(admin, "")
    with viewer.open("GET", f"/v1/executions/{shown.waiting}/events") as stream:
        assert stream.readline() == b"retry: 1000\n"
        rules(admin, f'forbid (principal == Token::"{viewer.id}", action, resource == Workflow::"shown");')
        assert admin.ask("POST", f"/v1/executions/{shown.waiting}/pause").status < 300
        told = stream.read().decode()
    assert "execution_paused" not in told
    assert '"code":"not_found"' in told


def test_a_policy_that_needs_sso_is_rejected_without_sso(served: NodeProcess, admin: Caller) -> None:
    approval_policy = (
        '@id("door") @agree("1 of %s") forbid (principal, action == Action::"workflows:write", resource)%s;'
    )
    but_admins = ' unless { principal in Role::"admin" }'
    rules(admin, "")
    for text, why in (
        (approval_policy % ("finance", but_admins), transcribed("finance")),
        (approval_policy % ("role:admin", ""), transcribed()),
    ):
        refused = admin.ask("PUT", "/v1/access/rules", {"text": text})
        assert (refused.json()["code"], refused.json()["detail"]) == ("nobody_could_agree", why), refused
    rules(admin, approval_policy % ("role:admin", but_admins))
    body = {"id": "held", "workflow": {"language": 2, "nodes": []}}
    waits = Caller(served, "author").ask("POST", "/v1/workflows", body).json()
    assert admin.ask("POST", f"/v1/decisions/{waits['request']}/agree").json()["status"] == "done"
    assert (
        admin.ask("PUT", "/v1/access/rules", {"text": "", "remove_all": True}).json()["code"]
        == "nobody_could_agree"
    )
    recovered = served.request("POST", "/v1/access/tokens:recover")["text"]
    lifts = Request(served.address + "/v1/access/rules", data=b'{"text":"","remove_all":true}', method="PUT")
    lifts.add_header("Authorization", f"Bearer {recovered}")
    lifts.add_header("X-Thaiyyal-Tenant", TENANT)
    with urlopen(lifts, timeout=30) as answer:
        assert answer.status == 200
