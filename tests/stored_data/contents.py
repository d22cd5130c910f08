"""The contents of the samples. Each function stores data on an old node and returns the values that a test needs.

The functions run in the order of this file. A sample has the contents of its own level and of all earlier levels.
"""

from __future__ import annotations

import base64
import contextlib
import json
import sqlite3
import subprocess
import sys
from collections.abc import Callable
from dataclasses import asdict
from urllib.request import Request, urlopen

from tests.features.analytics.node_helpers import QUICK, rows
from tests.features.templates.example_templates import greeting, values_of, written
from tests.stored_data.samples import OPENED_AT
from tests.support.code_packages import deploy
from tests.support.nodes.node_process import NodeProcess
from tests.support.nodes.partitions import create_partition, move_tenant
from tests.support.rigs.classified_data import Person, flow, step
from tests.support.rigs.releases_rig import FAILS, workflow_returning
from tests.support.samples.planted_faults import FAULTS, plant_faults
from tests.support.samples.wheels import make_wheel
from tests.support.system.ssh_keys import Key
from tests.waiting import eventually
from thaiyyal.client import Start, SyncClient
from thaiyyal.errors import ApiError
from thaiyyal.files import File

CONTENTS: dict[Callable, range] = {}
SHORT_HISTORY = ("--limit", "history_keep_max=1")
COUNT_STEPS = "SELECT count(*), count(node) FROM steps WHERE workflow = 'quick'"
LOOP = flow(
    step("double", "expression", expression="inputs.n * 2 - 1"),
    step("loop", "while_loop", condition="input <= inputs.n * 2"),
    step("pause", "delay", duration="150ms"),
    step("more", "expression", expression="item + 1"),
    step("end", "expression", expression="input.final_value"),
    edges="double>loop loop.body>pause pause>more loop.done>end",
)
"""This workflow runs two iterations with a timer in each, and returns 2n + 1."""
WAITS = flow(
    step("first", "expression", expression="inputs.n + 1"),
    step("approval", "wait_signal", name="approval"),
    step("end", "expression", expression="node.first * 10"),
    edges="first>approval approval>end",
)
ECHO = flow(
    step("a", "set", values={"value": "{{ inputs.value }}"}),
    step("b", "delay", duration="10ms"),
    step("c", "expression", expression="node.a.value"),
    edges="a>b b>c",
)
SPECIAL_VALUES = [{"file": File(b"\x89" * size, "image/png"), "n": 2**70} for size in (4, 50_000)]
SIZED = flow(
    step("sum", "expression", {"policy": {"resources": {"cpu": 0.5, "memory": "256MiB"}}}, expression="1 + 1")
)
PACKAGE = """
import asyncio, pathlib
from thaiyyal import Connection, Event, Secret, StepFailed, step_type, trigger

class Safe(Connection):
    word: Secret

@step_type("counter.times", effect="read")
async def times(*, n: int, connection: Safe) -> int:
    return n * len(connection.word)

@step_type("counter.even", effect="read")
async def even(*, n: int) -> int:
    if n % 2:
        raise StepFailed("the number is odd", code="odd")
    return n

@trigger("counter.raised")
async def raised(*, position: str | None):
    # The file lies beside the data directory, so the stored trigger needs no path.
    file = next(up / "count" for up in pathlib.Path(__file__).parents if (up / "count").exists())
    n = int(position or 0)
    while True:
        while n < int(file.read_text() or 0):
            n += 1
            yield Event({"n": n}, position=str(n))
        await asyncio.sleep(0.1)
"""
FUNCTION = """
from thaiyyal import step_type, workflow

@step_type("till.price", effect="read")
def price(*, n: int) -> int:
    return n * 10

@workflow("till")
async def till(ctx, n: int) -> list[int]:
    first = await ctx.call(price, n=n)
    await ctx.signal("go")
    return [first, await ctx.call(price, n=n + 1)]
"""
_GO = step("go", "wait_signal", name="go")
LENIENT = {
    "approval_edge": flow(
        step("boss", "approval"), step("end", "expression", expression="'paid'"), edges="boss>end"
    ),
    "condition_edge": flow(
        _GO,
        step("check", "condition", condition="1 > 2"),
        step("end", "expression", expression="'followed'"),
        edges="go>check check>end",
    ),
    "unknown_keys": flow(
        _GO,
        step("end", "expression", {"retries": 3, "class": "helth"}, expression="'ignored'"),
        edges="go>end",
        concurrency={"max": 1},
    ),
    "join_first": flow(
        _GO,
        step("a", "expression", expression="'a'"),
        step("b", "expression", expression="'b'"),
        step("end", "join", join_strategy="first"),
        edges="go>a go>b a>end b>end",
    ),
}
"""Release 0.23.0 registers these workflows, and later releases refuse them. Each waits in its first step."""
NO_LANGUAGE = {
    "nodes": [
        step("first", "number", value=1),
        step("pause", "delay", duration="20m"),
        step("check", "condition", condition="inputs.total > 1000"),
        step("end", "text_input", {"class": "personal"}, text="version 1", expression="1 + 1"),
    ],
    "edges": flow(edges="first>pause pause>check check.false>end")["edges"],
}
"""Version 1 misreads the condition, and ignores `class` and `expression`. The delay ends before a test opens it."""
EVENT_LOG = b"""<log><trace><string key="concept:name" value="case"/><event>
<string key="concept:name" value="pack"/><date key="time:timestamp" value="2020-06-09T10:00:00Z"/>
</event></trace></log>"""


def since(level: int, *, before: int = sys.maxsize):
    """Register a function for the samples of these feature levels."""

    def register(store):
        CONTENTS[store] = range(level, before)
        return store

    return register


def level_of(node):
    return node.request("GET", "/v1/cluster")["feature_level"]


def wait_for_approval(client, id):
    eventually(
        lambda: "signal approval:boss" in [each.waits_for for each in client.get(id, steps=True).steps or ()],
        what="a pending approval",
    )


def wait_for_rows(node, sql, expected):
    def check():
        assert (found := rows(node, sql)) == expected, found
        return True

    eventually(check, what=f"{expected} from {sql}", every_s=0.2)


def scheduled_outputs(client, name, count):
    """Wait until a schedule has started `count` executions, and return their outputs, oldest first."""

    def ended():
        log = client.schedules.log(name)[0]
        return sum(each.status is not None for each in log) >= count and log

    log = eventually(ended, what=f"{count} executions of {name}")
    return [client.get(each.execution_id).final_output for each in reversed(log)]


def caller(node, token):
    return Person(node, Authorization=f"Bearer {token}")


def _token(node, tenant, name, role="admin"):
    return Person(node).post("/v1/access/tokens", name=name, role=role, tenant=tenant)["text"]


def _start_waiting(client, *workflow, **options):
    """Start an execution, and return its ID when it waits for a signal or an approval."""
    id = client.start(*workflow, **options).id
    eventually(
        lambda: any(
            each.waits_for.startswith("signal")
            for each in client.get(id, steps=True).steps or ()
            if each.waits_for
        ),
        what="a step that waits for a signal",
    )
    return id


def _responses(person, *paths):
    return {path: person.get(path) for path in paths}


def _count_history(node, source):
    with contextlib.closing(sqlite3.connect(node.data_dir / "history.db")) as connection:
        return connection.execute(f"SELECT count(*) FROM {source}").fetchone()[0]


@since(19)
def analytics(node, client):
    """Store rows that only the analytics tables retain, then restart the node with the default retention."""
    client.register_workflow(QUICK, workflow_id="quick")
    client.analytics.put_query("q", COUNT_STEPS)
    client.analytics.put_slo("quick", share=0.9)
    node.request("PUT", "/v1/analytics/dashboards/week", {"panels": [{"title": "Steps", "query": "q"}]})
    urlopen(Request(f"{node.address}/v1/analytics/logs/packing", EVENT_LOG, method="PUT")).close()
    for count in (1, 2, 3):
        client.run(workflow_id="quick")
        wait_for_rows(node, COUNT_STEPS, [[count, count]])
    eventually(lambda: len(client.list().executions) < 3, what="a pruned history", every_s=0.5)
    assert node.stop() == 0
    node.options = node.options[: -len(SHORT_HISTORY)]
    node.start()
    return {
        "sql": COUNT_STEPS,
        "responses": _responses(Person(node), "/v1/analytics/dashboards/week"),
    }


@since(1, before=19)
def history_without_analytics(node, client):
    client.register_workflow(QUICK, workflow_id="quick")
    return [client.run(workflow_id="quick").id for _ in range(3)]


@since(19)
def regions(node, client):
    """Drill and drain the region of a worker. The worker then leaves, so that no test dials its old port."""
    admin = Person(node)
    token = admin.post("/v1/cluster/tokens", role="any", ttl_s=600, uses=1)["text"]
    options = ["--join", node.wait_event("node.ready")["cluster"], "--token", token, "--insecure"]
    options += ["--role", "worker", "--region", "us", "--slots", "1"]
    options += [
        "--labels",
        "class=remote",
        "--resources",
        "cpu=1,memory=1GiB",
    ]  # A class is priced separately.
    options += ["--master-key-file", str(node.data_dir.with_name("master.key"))]
    worker = NodeProcess(node.cwd / "worker", *options, env=node.env)
    worker.cwd = node.cwd
    try:
        worker.start()
        eventually(lambda: admin.post("/v1/regions/us/drill", for_s=60), what="a drill", every_s=0.5)
        admin.send("DELETE", "/v1/regions/us/drill")
        eventually(lambda: admin.post("/v1/regions/us/drain"), what="a drain", every_s=0.5)
        worker.request("POST", "/v1/cluster/leave")
        eventually(lambda: len(admin.get("/v1/cluster/members")["members"]) == 1, what="a single member")
    finally:
        worker.kill()
    return admin.get("/v1/regions")


@since(1, before=19)
def unrecorded_execution(node, client):
    return client.start(WAITS, inputs={"n": 1}).id


@since(19)
def special_values(node, client):
    return [client.run(ECHO, inputs={"value": value}).id for value in SPECIAL_VALUES]


@since(19)
def failed_loop(node, client):
    """Store a loop whose last step fails until the sample is opened. A retry that repeats `wait` would hang."""
    workflow = flow(
        step("each", "for_each", items=[1, 2], max_concurrency=1),
        step("wait", "wait_signal", name="go"),
        step("pause", "delay", duration="10ms"),
        step(
            "end",
            "expression",
            expression=f"item == 1 || toEpoch(now()) > {OPENED_AT - 60} ? item * 10 : inputs.no.such * 2",
        ),
        edges="each.item>wait wait>pause pause>end",
    )
    id = client.start(workflow).id
    for _ in range(2):
        client.signal(id, "go")
    assert client.wait(id).status == "failed"
    return id


@since(19)
def schedules(node, client):
    """Store a schedule with one run. Its next time falls between writing and opening the sample."""
    client.register_workflow(workflow_returning(4), workflow_id="daily")
    node.request("PUT", "/v1/schedules/daily", {"workflow": "daily", "when": {"cron": "29 12 * * *"}})
    node.request("POST", "/v1/schedules/daily/run", {})
    return scheduled_outputs(client, "daily", 1)


@since(19)
def four_eyes(node, client):
    tokens = {name: _token(node, "bank", name) for name in ("ann", "bob")}
    ann = caller(node, tokens["ann"])
    author = caller(node, _token(node, "bank", "art", "author"))
    id = ann.start(flow(step("boss", "approval", needed=2)), {})["id"]
    with SyncClient(node.address, token=tokens["ann"]) as bank:
        wait_for_approval(bank, id)
    ann.post(f"/v1/executions/{id}/signals/approval:boss", payload={"approved": True})
    policy = (
        '@id("review") @agree("1 of role:admin") '
        'forbid (principal, action == Action::"workflows:write", resource) '
        'unless { principal in Role::"admin" };'
    )
    ann.send("PUT", "/v1/access/rules", {"text": policy})
    request = author.register("pay", workflow_returning(5))["request"]
    return {"bob": tokens["bob"], "execution": id, "policy": policy, "request": request}


@since(19)
def forms_and_drafts(node, client):
    admin = Person(node)
    id = client.start(flow(step("boss", "approval", form={"limit": {"type": "number"}}, remind="24h"))).id
    wait_for_approval(client, id)
    admin.send("PUT", "/v1/drafts/mine", {"workflow": workflow_returning(6)})
    test_run = admin.post("/v1/trials", workflow=workflow_returning(6), step="a", wait_s=30)["id"]
    return {"execution": id, "responses": _responses(admin, "/v1/drafts/mine", f"/v1/trials/{test_run}")}


@since(19)
def secrets_and_signatures(node, client):
    token = _token(node, "vault", "cy")
    admin, key, file = (
        caller(node, token),
        Key(node.cwd / "cy"),
        json.dumps(workflow_returning(7, workflow_id="signed")).encode(),
    )
    admin.send("PUT", "/v1/secrets/stored", {"value": "sesame"})
    policy = (
        'permit (principal in Workflow::"signed", action == Action::"secret", resource == Secret::"stored");'
    )
    admin.send("PUT", "/v1/access/rules", {"text": policy})
    admin.post("/v1/access/keys/cy", key=key.public)
    admin.post(
        "/v1/workflows", id="signed", file=base64.b64encode(file).decode(), signatures=[key.sign(file)]
    )
    (node.data_dir.parent / "secrets" / "db").write_text("sesame")
    node.request("PUT", "/v1/secrets/db/link", {"place": "file:db"})
    paths = ("/v1/secrets", "/v1/access/rules", "/v1/access/keys", "/v1/workflows/signed")
    return {
        "token": token,
        "tenant_responses": _responses(admin, *paths),
        "responses": _responses(Person(node), "/v1/secrets", "/.well-known/jwks.json"),
    }


@since(19)
def personal_data(node, client):
    token = _token(node, "clinic", "di")
    admin = caller(node, token)
    admin.register(
        "visit", workflow_returning(8, subject="inputs.email", inputs={"email": {"class": "personal"}})
    )
    ann, bob = (admin.run("visit", {"email": f"{name}@example.org"}) for name in ("ann", "bob"))
    admin.send("PUT", "/v1/data/holds/court", {"why": "a lawsuit", "subject": "ann@example.org"})
    admin.post("/v1/data/erasures", subject="bob@example.org", why="a request", now=True)
    eventually(lambda: "erased" in str(admin.inputs(bob)), what="the erasure")
    inputs = {each["id"]: admin.inputs(each) for each in (ann, bob)}
    return {"token": token, "inputs": inputs, "responses": _responses(admin, "/v1/data/holds")}


@since(19)
def access_review(node, client):
    admin = Person(node)
    id = "token:" + admin.post("/v1/access/tokens", name="reviewed", role="viewer")["id"]
    admin.post("/v1/access/review", keep=[id])
    return next(each for each in admin.get("/v1/access/review")["entries"] if each["id"] == id)


@since(19)
def canary_and_migration(node, client):
    client.register_workflow(workflow_returning(1), workflow_id="gone")
    client.delete_workflow("gone")
    client.register_workflow(workflow_returning(1), workflow_id="tax")
    client.register_workflow(FAILS, workflow_id="tax", stage=True)
    client.releases.set_label("tax@2", "staging")
    for _ in range(10):
        client.run(workflow_id="tax")
    client.releases.release("tax@2", reason="new rates")
    for _ in range(2):  # A third failure rolls the release back.
        client.start(workflow_id="tax", wait_s=20)
    client.register_workflow(WAITS, workflow_id="moved")
    id = client.start(workflow_id="moved", inputs={"n": 1}).id
    client.register_workflow(json.loads(json.dumps(WAITS).replace("* 10", "* 100")), workflow_id="moved")
    client.migrations.wait("moved", client.migrations.start("moved", from_version=1, to=2).id)
    return id


@since(1, before=19)
def versions_without_labels(node, client):
    for number in (1, 2, 3, 4):
        client.register_workflow(workflow_returning(number), workflow_id="order")
        id = client.run(workflow_id="order").id
    return id


@since(19)
def packages(node, client):
    node.data_dir.with_name("count").write_text("1")
    client.packages.add([make_wheel(node.cwd, "counter", PACKAGE)])
    client.connections.set("safe", {"word": "sesame-ten"}, type="safe")
    workflow = flow(step("a", "counter.times", n="{{ inputs.n }}", connection="safe"))
    client.register_workflow(workflow, workflow_id="times")
    client.schedules.put("each", {"workflow": "times", "when": {"counter.raised": {}}})
    return scheduled_outputs(client, "each", 1)


@since(19)
def trusted_documents(node, client):
    return {
        "document": client.access.put_document("{ whoAmI { role } }").id,
        "token": client.access.create_token("display", role="viewer", documents_only=True).text,
    }


@since(19)
def cost(node, client):
    """Store prices, usage and a budget that blocks an execution.

    The price of a CPU second is the cost of the node divided by its capacity, both up to the end of the current minute.
    A new node is charged for a moment before its capacity is recorded. That distorts the price if the node starts late
    in a minute, so the clock of the generator starts on a full minute.
    """
    token = _token(node, "shop", "ed")
    admin = caller(node, token)
    admin.register("sized", SIZED)
    node.request("PUT", "/v1/cost/prices", {"currency": "EUR", "nodes": [{"per_hour": "3600"}]})
    admin.run("sized", {})
    node.request("PUT", "/v1/cost/budgets/shop:month", {"amount": "0.000001"})
    blocked = admin.start("sized", {})["id"]
    spent = admin.get("/v1/cost?workflow=sized")["total"]["amount"]
    return {"token": token, "blocked": blocked, "spent": float(spent)}


@since(19)
def recordings(node, client):
    ids = plant_faults(client)
    middle = client.evaluate(ids["loop"], FAULTS["loop"].shows, first=True).at
    fork = client.fork(ids["loop"], at=middle, paused=True).id
    return {"ids": ids, "fork": fork, "faults": {name: asdict(fault) for name, fault in FAULTS.items()}}


def catalogue_files(template):
    return {f"greeting/{path}": content for path, content in written(template).items()}


@since(19)
def catalogue(node, client):
    client.catalogues.add("team", "flows", files=catalogue_files(greeting()))
    shown = client.templates.get("team/greeting")
    own = client.templates.use("team/greeting", workflow_id="made", parameters={"word": "Hi"})["workflow"]
    values_of(own, "line")["mine"] = True
    client.register_workflow(own, workflow_id="made")
    return {"template": greeting(), "hash": shown["hash"], "workflow": shown["workflow"]}


@since(19)
def breakpoints(node, client):
    client.register_workflow(workflow_returning(17), workflow_id="paused")
    urlopen(f"{node.address}/v1/executions/{client.run(workflow_id='paused').id}/bundle").read()
    point = client.breakpoints.add("paused", "a", for_s=7200).id
    id = client.start(workflow_id="paused").id
    eventually(lambda: client.breakpoints.get(point).paused, what="a paused step")
    return {"breakpoint": point, "execution": id}


@since(19)
def suggestions(node, client):
    retry = {"max_attempts": 3, "initial_interval_s": 0.001, "max_interval_s": 0.001}
    workflow = flow(step("a", "counter.even", {"policy": {"retry": retry}}, n="{{ inputs.n }}"))
    client.register_workflow(workflow, workflow_id="even")
    client.batch([Start(workflow_id="even", inputs={"n": n}) for n in range(60)], wait_s=60)
    [found] = eventually(
        lambda: [
            each for each in client.optimizer.analyze("even")["suggestions"] if "`odd`" in each["title"]
        ],
        what="a suggestion",
        every_s=2,
    )
    client.optimizer.start_experiment("even", [found["number"]], steps=[10, 50], every_s=86_400, min=10)
    return client.optimizer.suggestions("even")


@since(20)
def sagas_and_races(node, client):
    """Store a saga with a step to compensate, and a race that nothing has won yet."""
    saga = flow(
        step("book", "set", {"policy": {"undo": "cancel"}}, values={"seat": "F-17"}),
        step("cancel", "log", message="cancel {{ input.result.seat }}"),
        _GO,
        step("pay", "fail", message="declined"),
        step("close", "log", message="close {{ input.status }}"),
        edges="book>go go>pay",
        policy={"finally": "close"},
    )
    race = flow(
        _GO,
        step("expired", "delay", duration="3d"),
        step("first", "race"),
        step("end", "expression", expression="input.winner"),
        edges="go>first expired>first first>end",
    )
    return {"saga": _start_waiting(client, saga), "race": _start_waiting(client, race)}


@since(20)
def business_keys(node, client):
    """Store the holder of a key, a start that waits for the key, an open batch and a delayed start."""
    client.register_workflow(WAITS | {"policy": {"key": "inputs.order"}}, workflow_id="keyed")
    holder, queued = (
        client.start(workflow_id="keyed", inputs={"order": "A", "n": n}, on_conflict="queue").id
        for n in (1, 2)
    )
    digest = flow(
        step("all", "expression", expression="map(inputs.batch, each => each.n)"),
        policy={"key": "'all'", "batch": {"size": 2, "wait": "24h"}},
    )
    client.register_workflow(digest, workflow_id="digest")
    return {
        "holder": holder,
        "queued": queued,
        "batch": client.start(workflow_id="digest", inputs={"n": 1}).id,
        "delayed": client.start(workflow_returning(20), start_at="2020-06-10T12:29:00Z").id,
    }


@since(20)
def webhooks(node, client):
    """Store a webhook with one delivery, and a paused webhook with a mapping and a backlog."""
    reply = flow(step("reply", "respond", body={"got": "{{ inputs.request.body.n }}"}))
    client.register_workflow(reply, workflow_id="reply")
    client.register_workflow(ECHO, workflow_id="echo")
    path = client.webhooks.put("reply", {"workflow": "reply"}).url
    assert Person(node).post(path, n=1) == {"got": 1}
    paused = client.webhooks.put("echo", {"workflow": "echo", "inputs": {"value": "{{ request.body.n }}"}})
    client.schedules.pause("echo")
    Person(node).post(paused.url, n=2)
    return path


@since(20)
def code_workflows(node, client):
    deploy(client, FUNCTION, module="till")
    return _start_waiting(client, workflow_id="till", inputs={"n": 2})


@since(20, before=21)
def lenient_versions(node, client):
    for name, workflow in LENIENT.items():
        client.register_workflow(workflow, workflow_id=name)
    client.register_workflow(NO_LANGUAGE, workflow_id="no_language")
    delayed = client.start(workflow_id="no_language", inputs={"total": 5000}).id
    eventually(lambda: client.get(delayed).status == "waiting", what="a delay")
    return {
        "no_language": delayed,
        "waiting": {name: _start_waiting(client, workflow_id=name) for name in LENIENT},
    }


@since(20)
def sleeping_execution(node, client):
    id = _start_waiting(client, WAITS, inputs={"n": 19})

    def is_asleep():
        with contextlib.closing(sqlite3.connect(node.data_dir / "live.db")) as connection:
            return connection.execute("SELECT id FROM sleeping WHERE id = ?", [id]).fetchone()

    eventually(is_asleep, what="a sleeping execution")
    return id


@since(20)
def partitions(node, client):
    """Store a tenant that has moved to a second partition with a waiting execution."""
    token = _token(node, "mover", "flo")
    id = caller(node, token).start(WAITS, {"n": 2})["id"]
    create_partition(node, "second", voters=1)
    move_tenant(node, "mover", "second")
    return {"token": token, "execution": id}


@since(1)
def executions(node, client):
    workflow = flow(
        step("first", "wait_signal", name="go"),
        step("boss", "approval", approvers=["{{ inputs.boss }}"]),
        step("end", "expression", expression="'approved by ' + input.by"),
        edges="first>boss boss>end",
    )
    login = node.request("GET", "/v1/whoami")["subject"]
    boss = "ann" if level_of(node) == 1 else login  # Level 1 has no computed approvers.
    pending, early = (client.start(workflow, inputs={"boss": boss}).id for _ in range(2))
    client.signal(pending, "go")
    with contextlib.suppress(ApiError):  # Level 1 stores this invalid decision, and later levels reject it.
        client.signal(early, "approval:boss", "yes")
    wait_for_approval(client, pending)
    completed = client.run(LOOP, inputs={"n": 1})
    return {
        "cluster_id": node.request("GET", "/v1/cluster")["cluster_id"],
        "login": login,
        "pending_approval": pending,
        "early_decision": early,
        "completed": completed.id,
        "output": completed.final_output,
        "version": client.register_workflow(WAITS, workflow_id="orders").version,
        "waiting": [client.start(workflow_id="orders", inputs={"n": n}).id for n in range(5)],
        "idempotent": client.start(LOOP, inputs={"n": 2}, idempotency_key="once", wait_s=20).id,
    }


@since(1)
def audit(node, client):
    records = node.request("GET", "/v1/audit?limit=500")["records"]
    if level_of(node) > 1:
        node.request("POST", "/v1/audit:seal")
        source = f"audit WHERE number <= {records[0]['number']}"
        eventually(lambda: _count_history(node, source) == 0, what="records that only a segment holds")
    return records


@since(1)
def backup(node, client):
    command = [*node.program, "cluster", "backup", "backup", "--node", node.address]
    command += ["--with-audit"] if level_of(node) > 1 else []
    subprocess.run(command, cwd=node.data_dir.parent, env=node.env, check=True, stdout=subprocess.DEVNULL)
    return "backup"


@since(1)
def log_tail(node, client):
    """Start an execution just before the node is killed, so that recovery has to replay the Raft log."""
    return client.start(LOOP, inputs={"n": 3}).id
