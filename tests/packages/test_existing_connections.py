"""Python steps use existing connections to a real PostgreSQL and an HTTP server, on a node and in a local run."""

from __future__ import annotations

import json
from pathlib import Path

import psycopg
import pytest

from tests.features.integrations.connections.rig import echoing, key_file
from tests.features.project.test_apply import write
from tests.packages.wheel_folders import offline_index, wheels_of
from tests.support.nodes.embedded_node import run_cli
from tests.support.nodes.node_process import node
from tests.support.rigs.access_broker_rig import put_rules
from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.support.servers.postgres import POSTGRES, postgres
from tests.waiting import eventually

pytestmark = pytest.mark.skipif(POSTGRES is None, reason="needs PostgreSQL (Debian: postgresql)")

PASSWORD, TOKEN = "known-to-the-shop-alone", "known-to-billing-alone"
STEPS = """
import asyncio
from thaiyyal import HttpConnection, PostgresConnection, StepContext, StepFailed, step_type

INSERT = "insert into lines values (%(item)s)"

@step_type("shop.add", effect="write")
def add(*, item: str, connection: PostgresConnection, ctx: StepContext) -> int:
    for _ in range(2):
        connection.execute(INSERT, {"item": item})
    if ctx.attempt == 1 and item == "retried":
        raise StepFailed("again")
    return len(connection.query("select * from lines where item = %(item)s", {"item": item}))

@step_type("shop.ask", effect="read")
async def ask(*, sql: str, times: int = 1, connection: PostgresConnection) -> list[dict]:
    return (await asyncio.gather(*(connection.aquery(sql) for _ in range(times))))[-1]

@step_type("shop.get", effect="read")
def get(*, url: str = "/me", connection: HttpConnection) -> dict:
    return connection.request("GET", url, query={"a": 1}).body

@step_type("shop.aget", effect="read")
async def aget(*, connection: HttpConnection) -> int:
    return (await connection.arequest("GET", "/me")).status
"""
FUNCTION = """
from steps.shop import add, aget, ask, get
from thaiyyal import WorkflowContext, workflow

@workflow("sale")
async def sale(ctx: WorkflowContext, item: str) -> list:
    return [
        await ctx.call(add, item=item, connection="db"),
        await ctx.call(ask, sql="select 1 as one", times=80, connection="db"),
        await ctx.call(get, connection="billing"),
        await ctx.call(aget, connection="billing"),
    ]
"""
SOLD = [2, [{"one": 1}], {"login": "Bearer [secret billing.token]", "path": "/v1/me?a=1"}, 200]
OWN_TYPE = """
import asyncio
from pathlib import Path
from thaiyyal import Connection, step_type

class Diary(Connection):
    file: str

    async def close(self) -> None:
        await asyncio.sleep(0.05)
        with open(self.file, "a") as file:
            file.write("closed ")

@step_type("diary.now", effect="read")
def now(*, connection: Diary) -> None: ...

@step_type("diary.later", effect="read")
async def later(*, connection: Diary) -> None: ...
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """Yield a node with the applied project, which is in the working directory."""
    folder = tmp_path_factory.mktemp("shop")
    with (
        postgres() as server,
        echoing() as api,
        offline_index(wheels_of("postgres", folder)),
        pytest.MonkeyPatch.context() as patch,
    ):
        login = {"host": "127.0.0.1", "port": server.port, "user": server.user, "password": server.password}
        with psycopg.connect(autocommit=True, **login) as db:
            db.execute(f"create user shop superuser password '{PASSWORD}'; create table lines (item text)")
        (folder / "loaded.py").write_text(STEPS.replace('"shop.', '"loaded.'))
        patch.setenv("THAIYYAL_CACHE", str(folder / "cache"))
        assert run_cli("init", str(folder / "project")).returncode == 0
        patch.chdir(folder / "project")
        database = (
            f'type = "postgres"\nhost = "127.0.0.1"\nport = {server.port}\ndatabase = "postgres"\n'
            'user = "shop"\ntls = "off"\npassword = "{{ secrets.DB }}"\n'
        )
        billing = f'type = "http"\nbase_url = "{api.url}/v1"\ntoken = "{{{{ secrets.API }}}}"\n'
        settings = (
            f'\n[connections.db]\n{database}allow = ["127.0.0.1:{server.port}"]\n'
            f'[connections.billing]\n{billing}allow = ["{api.place}"]\n'
            f"[connections.closed-db]\n{database}[connections.closed-billing]\n{billing}"
        )
        write({"steps/shop.py": STEPS, "workflows/sale.py": FUNCTION})
        write({"thaiyyal.toml": Path("thaiyyal.toml").read_text() + settings})
        options = ("--allow-http", "--load", "loaded", *key_file(folder / "master.key"))
        with node(folder / "data", *options, env={"PYTHONPATH": str(folder)}) as running:
            for name, value in (("DB", PASSWORD), ("API", TOKEN)):
                assert run_cli("secrets", "set", name, node=running, stdin=value).returncode == 0
            applied = run_cli("apply", node=running)
            assert applied.returncode == 0, applied.stdout + applied.stderr
            yield running
            assert PASSWORD not in running.log_text()


def one_step(step, policy=(), **data):
    return {"language": 2, "nodes": [{"id": "a", "type": step, "data": data, "policy": dict(policy)}]}


def run(running, *words, **options):
    done = run_cli(*words, "--json", node=running, **options)
    assert done.stdout, done.stderr
    found = json.loads(done.stdout)
    assert "error" in found, done.stdout + done.stderr
    return found["error"]["code"] if found["error"] else found["final_output"]


def run_step(running, step, policy=(), **data):
    return run(running, "run", "-", stdin=json.dumps(one_step(step, policy, **data)))


def test_a_workflow_function_calls_steps_that_use_connections(shop):
    with shop.client() as client:
        assert client.run(workflow_id="sale", inputs={"item": "pen"}, timeout_s=60).final_output == SOLD


def test_a_local_run_uses_the_connections_of_the_project(shop):
    secrets = {"THAIYYAL_SECRET_DB": PASSWORD, "THAIYYAL_SECRET_API": TOKEN}
    assert run(None, "run", "workflows/sale.py", "--local", "-i", "item=ink", env=secrets) == SOLD


@pytest.mark.parametrize("origin", ["shop", "loaded"])
def test_the_steps_of_a_graph_are_guarded_and_redacted(shop, origin):
    assert run_step(shop, f"{origin}.add", connection="db", item=origin) == 2
    assert run_step(shop, f"{origin}.get", connection="billing") == SOLD[2]
    leak = f"select '{PASSWORD[:5]}' || '{PASSWORD[5:]}' as text"
    assert run_step(shop, f"{origin}.ask", connection="db", sql=leak) == [{"text": "[secret db.password]"}]
    assert run_step(shop, f"{origin}.ask", connection="db", sql="select * from nothing") == "not_found"
    assert run_step(shop, f"{origin}.ask", connection="closed-db", sql="select 1") == "address_refused"
    assert run_step(shop, f"{origin}.get", connection="closed-billing") == "http_failed"
    assert run_step(shop, "http", client="closed-billing", url="/me") == "http_failed"
    assert run_step(shop, f"{origin}.get", connection="billing", url="../admin") == "url_refused"
    assert run_step(shop, f"{origin}.ask", connection="billing", sql="select 1") == "connection_missing"


def test_a_retry_does_not_repeat_the_writes(shop):
    assert run_step(shop, "shop.add", {"retry": {"max_attempts": 2}}, connection="db", item="retried") == 2


def test_a_timeout_cancels_the_query(shop):
    sleep = "select pg_sleep(600)"
    assert run_step(shop, "shop.ask", {"timeout_s": 5}, connection="db", sql=sleep) == "timeout"
    active = f"select pid from pg_stat_activity where state = 'active' and query = '{sleep}'"
    eventually(lambda: run_step(shop, "shop.ask", connection="db", sql=active) == [])


@needs_sandbox
def test_egress_policies_apply_in_the_sandbox(shop):
    with shop.client() as client:
        places = [client.connections.get(name).allowed[0] for name in ("db", "billing")]
    rule = 'permit (principal, action == Action::"connect", resource == Host::"{}");'
    for place, (rows, status) in zip(places, (([], "step_refused"), ("address_refused", 200)), strict=True):
        put_rules(shop, rule.format(place))
        assert run_step(shop, "shop.ask", connection="db", sql="select 1 where false") == rows
        assert run_step(shop, "shop.aget", connection="billing") == status


def test_use_policies_apply(shop):
    put_rules(shop, 'forbid (principal, action == Action::"use", resource);')
    for origin in ("shop", "loaded"):
        assert run_step(shop, f"{origin}.add", connection="db", item="forbidden") == "step_refused"
        assert run_step(shop, f"{origin}.aget", connection="billing") == "step_refused"


def test_a_runner_closes_its_connections_when_it_is_retired_or_its_node_stops(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    diary = tmp_path / "diary.txt"
    settings = f'name = "diary"\n[connections.diary]\ntype = "diary"\nfile = "{diary}"\n'
    write({"thaiyyal.toml": settings, "steps/diary.py": OWN_TYPE})
    with node(tmp_path / "data", *key_file(tmp_path / "master.key")) as running:
        assert run_cli("apply", node=running).returncode == 0
        for step in ("diary.now", "diary.later"):
            assert run_step(running, step, connection="diary") is None
        assert not diary.exists()
        assert run_step(running, "diary.now", {"resources": {"cpu": 0.5}}, connection="diary") is None
        assert diary.read_text() == "closed ", "This step had a runner of its own."
        assert running.stop() == 0
    assert diary.read_text().split() == ["closed"] * 3
