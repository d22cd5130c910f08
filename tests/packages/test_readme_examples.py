"""Runs the steps and triggers from each package's README on a real node, within the limits of a package host.

PostgreSQL and the brokers have their own test files.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from urllib.request import Request, urlopen

import pytest
from imapclient import IMAPClient

from tests.packages import PACKAGES
from tests.packages.servers import mail
from tests.packages.servers.graphql import postgraphile
from tests.packages.servers.llm import llama
from tests.packages.servers.mysql import mariadb
from tests.packages.servers.redis import Valkey
from tests.packages.servers.scripted import scripted
from tests.packages.servers.ssh import openssh
from tests.packages.wheel_folders import wheels_of
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.servers.s3_store import ACCESS_KEY, SECRET_KEY, presigned_url, s3_store
from tests.transcripts import transcribed
from tests.waiting import eventually, until
from thaiyyal import ExecutionFailed, File
from thaiyyal_kit.files import file_bytes_max

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(600),
]

INVOICE = File(b"%PDF\xff", "application/pdf", "7.pdf")


class User:
    def __init__(self, node, client, folder):
        self.node, self.client, self.folder = node, client, folder

    def command(self, line):
        done = run_cli(*line.split(), node=self.node, timeout_s=300)
        assert done.returncode == 0, done.stdout + done.stderr

    def add(self, package):
        """Install the package, and return the JSON examples from its README."""
        if not (self.folder / package).exists():
            wheels = wheels_of(package, self.folder)
            self.command(f"integrations add thaiyyal-{package} --find-links {wheels} --no-index")
        manual = (PACKAGES / package / "README.md").read_text()
        return [json.loads(each) for each in re.findall(r"```json\n(.*?)```", manual, re.DOTALL)]

    def connect(self, name, kind, fields, allowed=None):
        if any(each.name == name for each in self.client.connections.list()):
            self.client.connections.remove(name, force=True)
        self.client.connections.set(name, fields, type=kind)
        if allowed:
            self.command(f"connections allow {name} {allowed}")
        self.command(f"connections test {name}")

    def run(self, *steps, **inputs):
        return self.client.run(in_a_row(*steps), inputs=inputs).final_output

    def follow(self, schedule, then, holds):
        self.client.register_workflow(in_a_row(then) | {"workflow_id": schedule["workflow"]})
        file = self.folder / "schedule.json"
        file.write_text(json.dumps(schedule | {"when": schedule["when"] | {"begin": "earliest"}}))
        self.command(f"schedules set new {file}")
        eventually(holds, what="the effect of the execution")
        self.client.schedules.delete("new")


def step(kind, connection=None, **data):
    return {"type": kind, "data": data | ({"connection": connection} if connection else {})}


def in_a_row(*steps):
    return {
        "language": 2,
        "nodes": [each | {"id": f"s{at}"} for at, each in enumerate(steps)],
        "edges": [{"source": f"s{at - 1}", "target": f"s{at}"} for at in range(1, len(steps))],
    }


@pytest.fixture(scope="module")
def user(tmp_path_factory):
    folder = tmp_path_factory.mktemp("node")
    (key := folder / "master.key").touch(0o600)
    key.write_text(run_cli("cluster", "encryption", "create-key").stdout)
    options = ("--slots", "1", "--allow-localhost", "--master-key-file", str(key))
    with running_cluster(folder, voters=1, options=options) as cluster, cluster.client() as client:
        yield User(cluster.alive()[0], client, folder)


def test_rows_of_sqlite_go_through_a_workbook(user, tmp_path):
    (add,), (report,) = user.add("sqlite"), user.add("tables")
    user.connect("shop", "sqlite", {"path": f"{tmp_path}/shop.db", "mode": "create"}, tmp_path)
    found = user.run(
        step("sqlite.execute", "shop", sql="create table orders (item text)"),
        add,
        step("sqlite.query", "shop", sql="select item, 19.9 as total, '2026-01-31' as due from orders"),
        report,
        step("tables.read"),
        item=7,
    )
    assert found["rows"] == [{"item": "7", "total": 19.9, "due": "2026-01-31"}]


def test_jq_and_jsonata_compute_and_a_timeout_affects_only_its_step(user):
    (jq,), (jsonata,) = user.add("jq"), user.add("jsonata")
    orders = step("expression", expression="[{total: 5}, {total: 2 ** 70}]")
    with pytest.raises(ExecutionFailed, match="time_limit"):
        user.run(step("jq.run", program="last(repeat(1))", time_limit=0.2))
    assert user.run(orders, jq, least=5) == 2**70
    assert user.run(step("set", values={"orders": [{"total": 5}, {"total": 7}]}), jsonata, least=5) == 7
    assert user.run(orders, step("jq.run", program="[., env]", input="{{ null }}")) == [None, {}]


def test_javascript_computes_before_and_after_a_script_that_overran(user):
    (total,) = user.add("javascript")
    lines = step("expression", expression="[{price: 2.5, count: 4}]")
    assert user.run(lines, total) == 10
    with pytest.raises(ExecutionFailed, match="more than 1 s"):
        user.run(step("javascript.run", code="for (;;);", time_limit=1))
    with pytest.raises(ExecutionFailed, match="512 MiB"):
        user.run(step("javascript.run", code="return new Uint8Array(1e9).length"))
    assert user.run(lines, total) == 10


def test_each_item_of_a_loop_is_a_write_of_its_own(user, tmp_path):
    (add,) = user.add("sqlite")
    user.connect("shop", "sqlite", {"path": f"{tmp_path}/shop.db", "mode": "create"}, tmp_path)
    user.run(step("sqlite.execute", "shop", sql="create table orders (item text)"))
    loop = in_a_row(step("for_each", items=[0] * 200), add, add)
    loop["edges"][0]["sourceHandle"] = "item"
    user.client.run(loop, inputs={"item": "tea"})
    assert user.run(step("sqlite.query", "shop", sql="select * from orders"))["count"] == 400


def test_mysql_gives_exact_values(user, tmp_path):
    (some,) = user.add("mysql")
    with mariadb(tmp_path) as server:
        fields = {name: getattr(server, name) for name in ("port", "database", "user", "password", "ca")}
        user.connect("shop", "mysql", fields | {"host": "127.0.0.1"})
        found = user.run(
            step("mysql.command", "shop", sql="create table orders (id int, n bigint unsigned)"),
            step("mysql.execute", "shop", sql="insert orders values (2, %(n)s)", parameters="{{ inputs }}"),
            some,
            n=2**64 - 1,
        )
    assert found["rows"] == [{"id": 2, "n": 2**64 - 1}]


def test_redis_counts_and_its_stream_starts_an_execution(user):
    count, keep, schedule = user.add("redis")
    with Valkey() as server:
        user.connect("cache", "redis", server.secured())
        assert user.run(keep, count, page="a", user="ada", item="tea") == {"value": 1}
        user.run(step("redis.add", "cache", key="orders", fields={"n": 7}))
        then = step("redis.set", "cache", key="seen", value="{{ inputs.order.n }}")
        user.follow(schedule, then, lambda: user.run(step("redis.get", "cache", key="seen"))["value"] == "7")


def test_s3_stores_a_file_and_provides_a_table(user, tmp_path):
    (keep,), _ = user.add("s3"), user.add("tables")
    with s3_store(tmp_path / "store") as url:
        urlopen(Request(presigned_url("PUT", url, "shop"), method="PUT")).close()
        keys = {"access_key": ACCESS_KEY, "secret_key": SECRET_KEY}
        user.connect("files", "s3", {"url": url, "bucket": "shop", **keys})
        assert user.run(keep, order=7, invoice=INVOICE)["key"] == "invoices/7.pdf"
        found = user.run(
            step("tables.write", rows=[{"a": 1, "b": 2}]),
            step("s3.write", "files", key="a.xlsx"),
            step("s3.read", "files", key="a.xlsx"),
            step("tables.read"),
        )
    assert found["rows"] == [{"a": 1, "b": 2}]


async def test_an_s3_write_stays_in_doubt_when_its_retry_is_rejected(user):
    (keep,) = await asyncio.to_thread(user.add, "s3")
    async with scripted(200, "<ListBucketResult><Name>shop</Name></ListBucketResult>") as store:
        await asyncio.to_thread(user.connect, "files", "s3", {"url": store.url, "bucket": "shop"})
        store.status = None
        running = asyncio.create_task(asyncio.to_thread(user.run, keep, order=7, invoice=INVOICE))
        await until(lambda: INVOICE in store.bodies)
        store.status, store.body = 403, ""
        with pytest.raises(ExecutionFailed, check=transcribed()) as caught:
            await running
    assert caught.value.execution.error.code == "outcome_unknown"


def test_ssh_carries_the_largest_file_and_runs_a_command(user):
    (pack,) = user.add("ssh")
    with openssh() as server:
        user.connect("box", "ssh", server.fields)
        (server.home / "large").write_bytes(os.urandom(file_bytes_max))
        user.run(
            step("ssh.read", "box", path="large"), step("ssh.write", "box", path="a b"), pack, name="a b"
        )
        assert (server.home / "a b.gz").stat().st_size > file_bytes_max


def test_a_mail_is_sent_and_its_arrival_starts_an_execution(user):
    tell, schedule = user.add("mail")
    with mail.mailpit() as post, mail.dovecot() as inbox:
        user.connect("post", "smtp", post.fields)
        user.connect("inbox", "imap", inbox.fields)
        user.run(tell, customer="ada@example.test", invoice=INVOICE)
        with IMAPClient("127.0.0.1", inbox.plain_port, ssl=False) as person:
            person.plain_login(mail.USER, mail.PASSWORD)
            person.append("INBOX", post.get("message/latest/raw"))
        back = {"to": "{{ inputs.mail.sender.address }}", "attachments": "{{ inputs.mail.attachments }}"}
        then = step("mail.send", "post", subject="back", **back)
        user.follow(schedule, then, lambda: post.get("message/latest")["Subject"] == "back")
        (file,) = post.get("message/latest")["Attachments"]
    assert (file["FileName"], file["Size"]) == ("7.pdf", len(INVOICE))


def test_graphql_mutates_and_queries(user):
    (order,) = user.add("graphql")
    with postgraphile() as fields:
        user.connect("api", "graphql", fields)
        make = 'mutation {createOrder(input: {order: {name: "tea"}}) {order {id}}}'
        found = user.run(step("graphql.mutate", "api", mutation=make), order, order=1)
    assert found["data"] == {"orderById": {"name": "tea"}}


def test_a_model_classifies_a_text(user):
    (sort,) = user.add("llm")
    sort["data"]["temperature"] = 0
    with llama() as fields:
        user.connect("model", "llm", fields)
        assert user.run(sort, letter="Please pay")["value"]["kind"] in ("invoice", "order", "other")


@pytest.mark.parametrize("package", ["slack", "teams"])
async def test_a_webhook_gets_its_message(user, package):
    (tell,) = await asyncio.to_thread(user.add, package)
    async with scripted(400, "no_text") as webhook:
        await asyncio.to_thread(
            user.connect, tell["data"]["connection"], package, {"url": f"{webhook.url}/a"}
        )
        webhook.status, webhook.body = 200, "ok"
        assert await asyncio.to_thread(user.run, tell, note="Rice", sum=12) == {"status": 200}
    assert b'"12"' in webhook.bodies[-1]
