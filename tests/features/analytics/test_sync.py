"""Tests that `analytics sync` mirrors the valid files of a real node despite faults, and that polars reads them."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from cli.analytics import directory_sync
from cli.analytics.directory_sync import DirectorySyncOptions
from cli.common.exits import Stop
from node.features.analytics.schema import TABLES
from tests.features.analytics.exchange_rig import REPAIRS, needs_external_tools, run_external_tools, send
from tests.features.analytics.node_helpers import QUICK, rows
from tests.support.nodes.node_process import ROOT, run_cli
from tests.support.nodes.node_process import node as running
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.analytics.files import AnalyticsFiles
from thaiyyal.client import Client, SyncClient

pytestmark = pytest.mark.shard("analytics")

SLOW = {"language": 2, "nodes": [{"id": "nap", "type": "delay", "data": {"duration": "20ms"}}]}
QUERIES = [  # `others.py` has the polars equivalents.
    "SELECT count(*), count(DISTINCT id), sum(number) FROM executions",
    "SELECT tenant, workflow, status, count(*) FROM executions GROUP BY ALL",
    "SELECT workflow, sum(duration_s), median(duration_s) FROM executions GROUP BY ALL",
    "SELECT step, quantile_cont(ran_s, 0.95) FROM steps GROUP BY ALL",
    "SELECT sum(wall_us), sum(cpu_us), max(bytes_out) FROM steps",
    "SELECT array_to_string(path, '>'), count(*) FROM executions GROUP BY ALL",
    "SELECT e.status, step, count(*), sum(s.waited_s) FROM steps s JOIN executions e ON id = execution_id "
    "WHERE critical GROUP BY ALL",
    "SELECT ended_at::DATE::VARCHAR, count(*) FROM executions WHERE kind = 'run' GROUP BY ALL",
    "SELECT epoch_us(min(ended_at)), epoch_us(max(accepted_at)) FROM executions",
    "SELECT waited_for, count(*), sum(duration_s) FROM waits GROUP BY ALL",
]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running(tmp_path_factory.mktemp("sync") / "data", "--slots", "1") as started:
        for tenant in ("default", "007"):
            with SyncClient(started.address, tenant=tenant) as client:
                for name, workflow in {"quick": QUICK, "slow": SLOW}.items():
                    client.batch([workflow | {"workflow_id": name}] * 3)
        count = "SELECT count(*) FROM executions"
        eventually(lambda: rows(started, count, all_tenants=True) == [[12]], what="rows")
        renew(started)
        yield started


def renew(node):
    """Import the event log again, which replaces two valid files with two new ones."""
    assert send(node, "PUT", "logs/bikes", REPAIRS.read_bytes())[0] == 200


async def sync(node, directory, kind=AnalyticsFiles, **wishes):
    connection = ClusterConnection(node.address, token=None, tenant=None, ca=None, retry=None)
    try:
        return await directory_sync.sync(kind(connection), directory, DirectorySyncOptions(**wishes), print)
    finally:
        await connection.close()


def copied(directory):
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*.parquet")}


def listed(directory):
    return {file["path"] for file in json.loads((directory / "_valid.json").read_bytes())["files"]}


async def check_copy(node, directory):
    async with Client(node.address) as client:
        valid = (await client.analytics.files()).files
    wanted = {
        f"{f.table}/tenant=default/day={f.day}/{f.name[:16]}.parquet": next(
            node.data_dir.rglob(f.name)
        ).read_bytes()
        for f in valid
    }
    assert (copied(directory), listed(directory)) == (wanted, wanted.keys())
    assert [path.name for path in (directory / "_thaiyyal").iterdir()] == ["lock"]


async def test_sync_adds_new_files_and_removes_obsolete_ones_but_not_foreign_ones(node, tmp_path):
    first = await sync(node, tmp_path)
    assert (first.fetched, (await sync(node, tmp_path)).fetched) == (len(first.manifest.files), 0)
    foreign = tmp_path / "steps/tenant=default/day=2011-10-01/0123456789abcdef.parquet"
    foreign.write_bytes(b"mine")
    renew(node)
    assert (await sync(node, tmp_path))[1::2] == (2, 2)
    foreign.unlink()
    await check_copy(node, tmp_path)


async def test_a_file_that_is_lost_or_changed_in_the_copy_is_downloaded_again(node, tmp_path):
    await sync(node, tmp_path)
    lost, changed, *_ = (tmp_path / path for path in listed(tmp_path))
    lost.unlink()
    changed.write_bytes(bytes(changed.stat().st_size))
    assert [(await sync(node, tmp_path, verifies=verifies)).fetched for verifies in (False, True)] == [1, 1]
    await check_copy(node, tmp_path)


async def test_files_that_disappear_or_arrive_corrupt_are_requested_again(node, tmp_path):
    troubles = ["goes", "spoilt"]

    class Troubled(AnalyticsFiles):
        async def read_file(self, write, files, file):
            trouble = troubles.pop() if troubles and file.day < "2012" else ""
            if trouble == "goes":
                renew(node)
            await super().read_file((lambda piece: write(piece[::-1])) if trouble else write, files, file)

    done = await sync(node, tmp_path, Troubled)
    assert (troubles, done.fetched) == ([], len(done.manifest.files))
    await check_copy(node, tmp_path)


@pytest.mark.parametrize("changes", [0, 2, 3, 5])
async def test_an_interrupted_sync_leaves_a_valid_list_and_the_next_one_cleans_up(
    node, tmp_path, monkeypatch, changes
):
    await sync(node, tmp_path)
    renew(node)
    left = iter(range(changes))

    def until_cut_off(change):
        def changing(path, *more):
            if next(left, None) is None:
                raise InterruptedError
            return change(path, *more)

        return changing

    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", until_cut_off(Path.replace))
        patch.setattr(Path, "unlink", until_cut_off(Path.unlink))
        with pytest.raises(InterruptedError):
            await sync(node, tmp_path)
    assert listed(tmp_path) <= copied(tmp_path).keys()
    renew(node)
    await sync(node, tmp_path)
    await check_copy(node, tmp_path)


async def test_sync_continues_with_another_voter_if_its_voter_has_left(node, tmp_path):
    voter = (await sync(node, tmp_path)).manifest.node
    file = tmp_path / "_valid.json"
    file.write_text(file.read_text().replace(voter, "gone"))
    assert (await sync(node, tmp_path)).manifest.node == voter


async def test_a_copy_is_not_replaced_with_different_or_less_complete_data(node, tmp_path):
    class Behind(AnalyticsFiles):
        async def files(self, **options):
            gap = {"since": "", "until": "", "why": "copying", "text": "it copies"}
            return replace(await super().files(**options), files=(), gaps=[gap])

    class Lagging(AnalyticsFiles):
        async def files(self, **options):
            gap = {"since": "", "until": "", "why": "behind", "text": "it lags"}
            return replace(await super().files(**options), files=(), gaps=[gap], complete_until="2000")

    await sync(node, tmp_path)
    with pytest.raises(Stop, check=transcribed("default")):
        await sync(node, tmp_path, all_tenants=True)
    for voter in (Behind, Lagging):
        with pytest.raises(Stop, match="--accept-gaps"):
            await sync(node, tmp_path, voter)
    with directory_sync._locked(tmp_path), pytest.raises(Stop, check=transcribed()):
        await sync(node, tmp_path)
    await check_copy(node, tmp_path)
    await sync(node, tmp_path, Behind, accepts_gaps=True)
    assert copied(tmp_path) == {}
    (tmp_path / "_valid.json").write_text('{"mine": 1}')
    with pytest.raises(Stop, check=transcribed()):
        await sync(node, tmp_path)


async def test_the_files_of_a_tenant_that_has_moved_are_deleted_only_on_request(node, tmp_path):
    def without(*tenants):
        class Partitioned(AnalyticsFiles):
            async def files(self, **options):
                found = await super().files(**options)
                gap = {"since": "", "until": "", "why": "other_partitions", "partition": "eu", "text": ""}
                return replace(found, files=[f for f in found.files if f.tenant not in tenants], gaps=[gap])

        return Partitioned

    await sync(node, tmp_path, all_tenants=True)
    renew(node)  # Files that are only replaced are no loss, even though the gap is new.
    await sync(node, tmp_path, without(), all_tenants=True)
    with pytest.raises(Stop, match=r"007.*--accept-gaps"):  # The gap is the same as before.
        await sync(node, tmp_path, without("007"), all_tenants=True)
    await sync(node, tmp_path, without("007"), all_tenants=True, accepts_gaps=True)
    assert not any("tenant=007" in path for path in copied(tmp_path))


async def test_a_damaged_file_of_the_voter_does_not_get_into_the_copy(node, tmp_path):
    async with Client(node.address) as client:
        [name, *_] = [file.name for file in (await client.analytics.files()).files if file.day > "2012"]
    file = next(node.data_dir.rglob(name))
    file.write_bytes(rotten := file.read_bytes().replace(b"tenant", b"TENANT"))
    await sync(node, tmp_path)
    assert rotten not in copied(tmp_path).values()
    assert next(node.data_dir.rglob(name)).parent.name == "damaged"


@needs_external_tools
def test_polars_gets_the_same_results_from_the_copy_as_the_node_for_ten_queries(node, tmp_path):
    count = "SELECT count(*) FROM executions"
    eventually(lambda: rows(node, count, all_tenants=True) == [[16]], what="rows")
    done = run_cli("analytics", "sync", str(tmp_path), "--all-tenants", node=node)
    assert done.returncode == 0, done.stderr
    [answers] = run_external_tools(("polars", tmp_path))
    for query, theirs in zip(QUERIES, answers, strict=True):
        ours = sorted(rows(node, query, all_tenants=True))
        assert ours, query
        close = [[pytest.approx(cell) if type(cell) is float else cell for cell in row] for row in ours]
        assert theirs == close, query


TYPES = {
    "Trino": "varchar|bigint|timestamp(6)|double|boolean|array(varchar)|array(bigint)|map(varchar, varchar)|"
    "map(varchar, double)|map(varchar, map(varchar, double))",
    "ClickHouse": "String|Int64|DateTime64(6, 'UTC')|Float64|Bool|Array(String)|Array(Int64)|Map(String, String)|"
    "Map(String, Float64)|Map(String, Map(String, Float64))",
    "Spark": "string|bigint|timestamp|double|boolean|array<string>|array<bigint>|map<string, string>|"
    "map<string, double>|map<string, map<string, double>>",
}
OURS = (
    "VARCHAR|BIGINT|TIMESTAMPTZ|DOUBLE|BOOLEAN|VARCHAR[]|BIGINT[]|MAP(VARCHAR, VARCHAR)|MAP(VARCHAR, DOUBLE)|"
    "MAP(VARCHAR, MAP(VARCHAR, DOUBLE))"
)


@pytest.mark.parametrize("engine", TYPES)
def test_the_guide_defines_the_tables_with_the_columns_of_the_schema(engine):
    page = (ROOT / "docs/guides/external-query-engines.md").read_text()
    section = page.partition(f"\n## {engine}\n")[2].partition("\n## ")[0]
    types = dict(zip(OURS.split("|"), TYPES[engine].split("|"), strict=True))
    for table in TABLES:
        [body] = re.findall(rf"CREATE TABLE \S*{table.name} \(\n(.*?)\n\)", section, re.DOTALL)
        body = re.sub(r"Nullable\((\w+)\)", r"\1", body)
        said = dict(re.findall(r"(\w+) (\w+(?:\(.*?\)|<.*?>)?)(?:,\s+|$)", body))
        said.pop("day", None)
        assert said == {column.name: types[column.type] for column in table.columns}
