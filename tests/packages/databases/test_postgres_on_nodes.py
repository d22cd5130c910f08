"""thaiyyal-postgres on three real nodes, set up and used as its README says."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess

import psycopg
import pytest

from tests.packages import PACKAGES
from tests.packages.servers.certificates import certificates
from tests.packages.servers.losing import lossy_proxy
from tests.packages.wheel_folders import wheels_of
from tests.support.nodes import fork_server
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.servers.postgres import POSTGRES, postgres
from tests.waiting import eventually
from thaiyyal import Client

pytestmark = pytest.mark.skipif(POSTGRES is None, reason="needs PostgreSQL (Debian: postgresql)")

PASSWORD = "known-to-etl-alone"
MANUAL = (PACKAGES / "postgres" / "README.md").read_text()
OPEN, _, SAVE, COPY, SCHEDULE = map(json.loads, re.findall(r"```json\n(.*?)```", MANUAL, re.DOTALL))
TLS = certificates()


@pytest.fixture(scope="module")
def shop():
    with postgres(TLS._asdict(), ssl="on", ssl_cert_file="../certificate", ssl_key_file="../key") as server:
        login = {"host": "127.0.0.1", "port": server.port, "user": server.user, "password": server.password}
        with psycopg.connect(autocommit=True, **login) as db:
            db.execute(f"""
                create user etl password '{PASSWORD}';
                create table orders (id serial primary key, total numeric, placed_at timestamptz, paid bool);
                create table archive (id int, total numeric, placed_at timestamptz);
                create table lines (order_id int, item text, amount int, id serial);
                grant all on orders, archive, lines, lines_id_seq to etl;
                insert into orders values (default, 19.90, '2026-01-31 12:00Z', false);
            """)
            db.execute(re.search(r"```sql\n(.*?)```", MANUAL, re.DOTALL)[1])
            yield db


@pytest.fixture(scope="module")
def cluster(shop, tmp_path_factory):
    folder = tmp_path_factory.mktemp("nodes")
    TLS.write(folder)
    (folder / "master.key").touch(0o600)
    (folder / "master.key").write_text(run_cli("cluster", "encryption", "create-key").stdout)
    with running_cluster(
        folder, options=("--slots", "1", "--master-key-file", str(folder / "master.key"))
    ) as made:
        wheels = wheels_of("postgres", folder)
        command(made, f"integrations add thaiyyal-postgres --find-links {wheels} --no-index")
        set_connection(made, "shop", shop.info.port, f"ca=@{folder}/ca.pem")
        yield made
        assert not any(PASSWORD in node.log_text() for node in made.nodes.values())


def command(cluster, line):
    done = run_cli(*line.split(), node=cluster.alive()[0], timeout_s=120)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def set_connection(cluster, name, port, tls):
    fields = f"-f host=127.0.0.1 -f port={port} -f database=postgres -f user=etl -f {tls} --ask password"
    line = f"connections set {name} --type postgres {fields} --node {cluster.alive()[0].address}"
    subprocess.run([*fork_server.AS_SCRIPT, *line.split()], input=PASSWORD, text=True, check=True)
    command(cluster, f"connections allow {name} 127.0.0.1:{port}")


def test_each_node_reaches_the_database_and_a_query_gives_its_rows(cluster):
    assert len(re.findall(r"PostgreSQL [\d.]+, TLS verified", command(cluster, "connections test shop"))) == 3
    with cluster.client() as client:
        found = client.run({"language": 2, "nodes": [OPEN]}).final_output
    assert found["rows"] == [{"id": 1, "total": 19.9, "placed_at": "2026-01-31T12:00:00Z", "paid": False}]


def test_a_table_is_copied_in_pages_without_a_digit_lost(cluster, shop):
    shop.execute(
        "insert into orders (total, placed_at) select 7::numeric ^ (n % 25) / (1 + n % 4), clock_timestamp() "
        "from generate_series(1, 10001) as n"
    )
    with cluster.client() as client:
        client.run(COPY)
    rows = "select id, total, placed_at from {} order by id"
    assert shop.execute(rows.format("archive")).fetchall() == shop.execute(rows.format("orders")).fetchall()


def test_a_retried_paged_copy_continues_at_the_failed_page(cluster, shop):
    shop.execute("""
        create table thirty as select n as id, 1 as total, now() as placed_at from generate_series(1, 30) as n;
        create table copied (id int constraint early check (id <= 20), total numeric, placed_at timestamptz);
        grant all on thirty, copied to etl;
    """)
    copy = json.dumps(COPY).replace("orders", "thirty").replace("archive", "copied").replace("5000", "10")
    with cluster.client() as client:
        failed = client.wait(client.start(json.loads(copy)).id, timeout_s=120)
        assert (failed.status, shop.execute("select count(*) from copied").fetchone()) == ("failed", (20,))
        shop.execute("alter table copied drop constraint early")
        command(cluster, f"executions retry {failed.id}")
        assert client.wait(failed.id, timeout_s=120).status == "completed"
    assert shop.execute("select id from copied order by id").fetchall() == [(id,) for id in range(1, 31)]


def test_a_new_row_starts_an_execution(cluster, shop, tmp_path):
    (first,) = shop.execute("insert into orders (total) values (1), (2) returning id").fetchone()
    data = {
        "connection": "shop",
        "sql": "insert into lines values (%(id)s, 'new')",
        "parameters": "{{ inputs.order }}",
    }
    with cluster.client() as client:
        client.register_workflow({"language": 2, "workflow_id": "order", "nodes": [SAVE | {"data": data}]})
    (tmp_path / "orders.json").write_text(
        json.dumps(SCHEDULE | {"when": SCHEDULE["when"] | {"begin": str(first)}})
    )
    command(cluster, f"schedules set orders {tmp_path}/orders.json")
    seen = "select order_id from lines where item = 'new' order by id"
    eventually(lambda: shop.execute(seen).fetchall() == [(first,), (first + 1,)], what="two lines")


async def test_a_write_retried_after_its_node_died_past_the_commit_inserts_one_row(cluster, shop):
    data = {"connection": "far", "sql": "insert into lines (item) values ('once') returning id"}
    written = "select id from lines where item = 'once'"
    async with (
        lossy_proxy(shop.info.port, b"commit", "hang") as way,
        Client([n.address for n in cluster.alive()]) as client,
    ):
        await asyncio.to_thread(set_connection, cluster, "far", way.port, "tls=off")
        started = await client.start({"language": 2, "nodes": [SAVE | {"data": data}]})
        await asyncio.wait_for(way.lost.wait(), 60)
        (row,) = shop.execute(written).fetchall()
        why = await asyncio.to_thread(command, cluster, f"why {started.id} --json")
        (holder,) = (name for name, node_id in cluster.ids.items() if node_id in why)
        cluster.nodes[holder].kill()
        ended = await client.wait(started.id, timeout_s=120)
        assert PASSWORD not in str(await client.history(started.id))
    assert (ended.status, ended.final_output["rows"]) == ("completed", [{"id": row[0]}])
    assert shop.execute(written).fetchall() == [row]
