"""Tests the cluster administration commands against a small in-memory cluster."""

from __future__ import annotations

import json
import re
import sys
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from io import StringIO
from unittest.mock import AsyncMock, call

import pytest
from msgspec import structs
from rich.console import Console

from cli.cluster.commands.drain import leave_command_hint
from cli.cluster.commands.status import feature_level_line
from cli.cluster.commands.tokens import start_line
from cli.cluster.commands.top import ClusterReading, render_screen
from cli.cluster.member_output import (
    MEMBER_COLUMNS,
    MEMBER_DROPS,
    fault_tolerance_line,
    member_rows,
    short_ids,
)
from cli.ui.tables import plain_table
from node.cluster.control_settings import ControlSettings
from node.errors import Unavailable
from node.process.network import VERSION
from tests.features.queues.test_scaling import report_load
from tests.support.nodes.api_cluster import leader as leader
from tests.support.nodes.api_cluster import members_of, override_member, override_view, serve_member, settled
from tests.support.nodes.api_cluster import rig as rig
from tests.support.nodes.api_server import DEAD, Served
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.cluster_rig import Rig
from tests.transcripts import transcribed
from tests.unit.cli.cluster.test_doctor import CLUSTER
from tests.unit.cli.cluster.test_doctor import member as member_row
from tests.unit.cli.conftest import Command
from tests.waiting import until
from thaiyyal.api.cluster import Cluster, JoinToken, Member
from thaiyyal.client import Client

pytestmark = pytest.mark.shard("membership")

TOKEN = JoinToken(id="t1", role="any", created_at="", expires_at="", uses_left=1, text="tnj1-a-b")


@pytest.fixture
def cluster() -> Cluster:
    return replace(CLUSTER, members=4, commit_index=120)


@pytest.fixture
def members() -> tuple[Member, ...]:
    return (
        member_row("n1", address="host1:7411", slots=2, vote="leader"),
        member_row("n2", address="host2:7411", lag_entries=3, rtt_ms=0.412),
        member_row("n3", address="host3:7411", rtt_ms=1.5),
        member_row(
            "w4aa", address="host4:7411", role="worker", vote="none", queues=("gpu",), labels={"zone": "b"}
        ),
    )


def seen(renderable: object, width: int = 200) -> str:
    console = Console(file=StringIO(), width=width, force_terminal=False)
    console.print(renderable)
    assert isinstance(console.file, StringIO)
    return console.file.getvalue()


# --- members ----------------------------------------------------------------------------------------------


async def test_members_show_vote_status_load_lag_rtt_and_why_one_is_not_up(
    leader: Served, command: Command
) -> None:
    override_member(leader, "n3", lag_entries=0, status="deaf", detail="no answer on its task link for 4 s")
    override_member(leader, "n2", draining=True, lag_entries=3, rtt_ms=0.412)
    override_member(leader, "w4aa", queues=["gpu"], labels={"zone": "b"})
    status, out, err = await command("cluster", "members", "--node", leader.address)
    assert status == 0
    lines = [line.split("\t") for line in out.splitlines()]
    assert [line[0] for line in lines] == ["n1*", "n2", "n3", "w4aa"]
    assert [line[2] for line in lines] == ["leader", "voter", "voter", "worker"]
    assert [line[3] for line in lines] == ["up", "draining", "deaf", "up"]
    assert [line[5] for line in lines] == ["", "3", "0", ""]
    assert lines[1][6] == "0.4 ms"
    assert lines[3][8:10] == ["gpu", "zone=b"]
    assert lines[2][10] == "no answer on its task link for 4 s"
    assert err == transcribed()
    _, out, _ = await command("cluster", "members", "--json", "--node", leader.address)
    assert json.loads(out)[3]["labels"] == {"zone": "b"}


def test_ids_are_shortened_to_unique_prefixes() -> None:
    assert short_ids(["abcdef0123", "bbcdef0123"]) == {"abcdef0123": "abcdef", "bbcdef0123": "bbcdef"}
    assert short_ids(["abcdef0123", "abcdef0133"]) == {
        "abcdef0123": "abcdef012",
        "abcdef0133": "abcdef013",
    }
    assert short_ids(["n1", "n2"]) == {"n1": "n1", "n2": "n2"}


async def test_columns_are_aligned(members: tuple[Member, ...]) -> None:
    lines = seen(plain_table(MEMBER_COLUMNS, member_rows(members))).splitlines()
    at = lines[0].index("STATUS")
    assert all(line[at : at + 2] == "up" for line in lines[1:])


def on_screen(rows: list[tuple[object, ...]], width: int) -> list[str]:
    return seen(plain_table(MEMBER_COLUMNS, rows, width=width, drops=MEMBER_DROPS), width).splitlines()


async def test_the_essential_member_columns_fit_in_80_characters(
    members: tuple[Member, ...],
) -> None:
    detail = "the voter n2 is away for 12 s; it is replaced in 288 s unless it comes back before that"
    long = [replace(member, detail=detail if member.id == "n2" else "") for member in members]
    lines = on_screen(member_rows(long), 80)
    assert lines[0].split() == ["ID", "ADDRESS", "VOTE", "STATUS", "RUNNING", "LAG", "RTT", "DETAIL"]
    assert all(len(line.rstrip()) <= 80 for line in lines)
    shown = "".join(line[lines[0].index("DETAIL") :] for line in lines[2:-2])
    assert shown.replace(" ", "") == detail.replace(" ", ""), "whole, in several lines"
    assert on_screen(member_rows(long), 40)[0].split() == ["ID", "VOTE", "STATUS", "DETAIL"]
    assert on_screen(member_rows(long), 200)[0].split() == list(MEMBER_COLUMNS)


async def test_a_missing_task_count_is_shown_as_unknown(members: tuple[Member, ...]) -> None:
    [row] = member_rows([replace(members[0], running=None, status="unknown")])
    assert (str(row[3]), row[4]) == ("unknown", "?/2")


# --- Fault tolerance ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fields", "values"),
    [
        ({}, ["1", "3"]),
        ({"losses_survived": 2, "voters": 5, "voters_live": 5}, ["2"]),
        ({"losses_survived": 0, "voters_live": 2}, ["2", "3"]),
        ({"losses_survived": -1, "voters_live": 1}, ["1", "3"]),
        ({"leader_id": None}, ["3"]),
        ({"leader_id": None, "next": "no leader for 9 s: n1 sees 1 of 3 voters"}, ["n1", "1", "3"]),
        ({"next": "n3 catches up, 800 entries to go"}, ["n3", "800"]),
        (
            {"losses_survived": 0, "voters": 1, "voters_live": 1, "members": 1},
            ["2", "3"],
        ),
        ({"losses_survived": 0, "voters": 1, "voters_live": 1, "members": 2}, ["1", "3"]),
    ],
)
async def test_one_line_shows_fault_tolerance_and_pending_changes(
    cluster: Cluster, fields: dict[str, object], values: list[str]
) -> None:
    line = fault_tolerance_line(replace(cluster, **fields))  # type: ignore[arg-type]
    assert line == transcribed(*values)
    assert "\n" not in line


async def test_one_line_names_the_nodes_that_block_the_feature_level(cluster: Cluster) -> None:
    assert feature_level_line(cluster) == ""
    behind = replace(cluster, feature_level=1, feature_level_max=2, feature_level_limited_by=["n2", "n3"])
    assert feature_level_line(behind) == transcribed("1", "2", "n2", "n3")
    many = replace(behind, feature_level_limited_by=[f"n{number}" for number in range(7)])
    assert feature_level_line(many) == transcribed("n0", "n1", "n2", "n3", "n4", "2")
    assert feature_level_line(replace(behind, feature_level_limited_by=[])) == transcribed()


async def test_status_starts_with_the_fault_tolerance_line(leader: Served, command: Command) -> None:
    status, out, _ = await command("status", "--node", leader.address)
    assert status == 0
    assert out.splitlines()[0] == transcribed("1", "3")
    assert next(line for line in out.splitlines() if line.endswith("\t4")) == transcribed()
    assert "cluster.losses_survived" not in out
    _, out, _ = await command("status", "--all", "--node", leader.address)
    assert "cluster.losses_survived\t1" in out
    _, out, _ = await command("status", "--json", "--node", leader.address)
    assert json.loads(out)["cluster_state"]["losses_survived"] == 1


async def test_status_describes_the_node_even_without_a_leader(served: Served, command: Command) -> None:
    served.admin.fail_with = Unavailable("the cluster has had no leader for 10 s")
    status, out, err = await command("status", "--node", served.address)
    assert status == 0
    assert f"version\t{VERSION}" in out
    assert err == transcribed("10")


async def test_status_waits_for_the_view_of_a_node_without_a_leader(served: Served, command: Command) -> None:
    """The node waits a few seconds for a leader before it responds."""
    delay_s = ControlSettings().view_patience_s + 0.2
    override_view(served, delay_s=delay_s, leader_id=None, next="no leader for 9 s: n1 sees 1 of 3 voters")
    status, out, _ = await command("status", "--node", served.address)
    assert status == 0
    assert out.startswith("no leader for 9 s: n1 sees 1 of 3 voters")


# --- tokens -----------------------------------------------------------------------------------------------


async def test_token_create_prints_the_join_command(tenant: Tenant, leader: Served, command: Command) -> None:
    status, out, err = await command(
        "cluster",
        "tokens",
        "create",
        "--role",
        "worker",
        "--ttl",
        "30m",
        "--uses",
        "2",
        "--note",
        "x",
        "--node",
        leader.address,
    )
    assert status == 0
    [token] = tenant.node.call(leader.admin.tokens)
    assert re.fullmatch(
        r"thaiyyal-node start --join n1.test:7411,n2.test:7411 --token text-\w+ --role worker", out.strip()
    )
    assert f"thaiyyal-node cluster tokens delete {token.id}" in err
    assert re.search(r"\b2\b", err)
    assert (token.role, token.uses_left, token.expires_at - token.created_at) == (
        "worker",
        2,
        pytest.approx(1800, abs=1),
    )


async def test_token_create_has_quiet_and_json_output(leader: Served, command: Command) -> None:
    _, out, err = await command("cluster", "tokens", "create", "-q", "--node", leader.address)
    assert re.fullmatch(r"text-\w+\n", out)
    assert err == ""
    _, out, _ = await command("cluster", "tokens", "create", "--json", "--node", leader.address)
    assert re.fullmatch(r"text-\w+", json.loads(out)["text"])


async def test_a_local_join_command_uses_free_ports_and_its_own_directory(
    members: tuple[Member, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    used = {7416}  # by another program
    monkeypatch.setattr("cli.cluster.commands.tokens.port_is_free", lambda port, udp=False: port not in used)
    here = [
        replace(member, address=f"127.0.0.1:{7411 + number}", api_address=f"127.0.0.1:{7415 + 2 * number}")
        for number, member in enumerate(members)
    ]
    line = start_line(TOKEN, here)
    assert line == (
        "thaiyyal-node start --data-dir node5 --cluster :7418 --api :7420 --join 127.0.0.1:7411 --token tnj1-a-b"
    )


async def test_dead_members_are_not_named_for_joining(members: tuple[Member, ...]) -> None:
    some = [replace(members[0], status="down"), *members[1:]]
    assert "--join host2:7411,host3:7411 " in start_line(TOKEN, some)


async def test_tokens_are_listed_without_their_text_and_revoked(
    tenant: Tenant, leader: Served, command: Command
) -> None:
    _, _, err = await command("cluster", "tokens", "list", "--node", leader.address)
    assert "thaiyyal-node cluster tokens create" in err
    await command("cluster", "tokens", "create", "--note", "rack 4", "--node", leader.address)
    [made] = tenant.node.call(leader.admin.tokens)
    token_id = made.id
    _, out, _ = await command("cluster", "tokens", "list", "--node", leader.address)
    assert out.split("\t")[:3] == [token_id, "any", "1"]
    assert "text-" not in out
    _, out, _ = await command("cluster", "tokens", "list", "--json", "--node", leader.address)
    assert json.loads(out)[0]["note"] == "rack 4"
    for gone in ({"uses_left": 0}, {"expires_at": 0.0}):
        leader.admin.tokens = AsyncMock(return_value=[structs.replace(made, **gone)])
        _, out, err = await command("cluster", "tokens", "list", "--node", leader.address)
        assert (out, err) == ("", transcribed())
    status, out, _ = await command(
        "cluster", "tokens", "delete", token_id, "--json", "--node", leader.address
    )
    assert (status, json.loads(out)) == (0, {"deleted": token_id})
    status, _, err = await command("cluster", "tokens", "delete", token_id, "--node", leader.address)
    assert (status, "not_found" in err) == (4, True)


# --- Draining and removing nodes ----------------------------------------------------------------------------


async def test_a_worker_is_paused_and_resumed(leader: Served, command: Command) -> None:
    status, out, _ = await command(
        "cluster", "workers", "pause", "n2", "--by", "ann", "--node", leader.address
    )
    assert (status, out.split()) == (0, ["n2", "paused"])
    async with Client(leader.address) as client:
        [member] = [member for member in await client.cluster.members() if member.id == "n2"]
    assert (member.paused, member.paused_by, member.raw["claimed_by"]) == (True, "anonymous", "ann")
    status, out, _ = await command("cluster", "workers", "resume", "n2", "--node", leader.address)
    assert (status, out.split()) == (0, ["n2", "up"])


async def test_a_drain_can_be_awaited_and_undone(rig: Rig, leader: Served, command: Command) -> None:
    rig.tasks.counts["w4aa"] = 1
    status, _, err = await command("cluster", "drain", "w4aa", "--node", leader.address)
    node = leader.address.removeprefix("http://")
    assert status == 0
    assert err == transcribed(f"THAIYYAL_NODE={node} thaiyyal-node cluster drain w4aa --off\n")
    assert (
        await command("cluster", "drain", "w4aa.test:7411", "--off", "--node", leader.address)
    ).status == 0
    assert not members_of(leader)["w4aa"].draining
    status, _, err = await command(
        "cluster", "drain", "w4aa", "--wait", "--timeout", "0.01", "--node", leader.address
    )
    assert status == 1
    assert err == transcribed("w4aa", "0.01")
    rig.tasks.counts["w4aa"] = 0
    status, _, err = await command("cluster", "drain", "w4aa", "--wait", "--node", leader.address)
    assert (status, err.splitlines()[-1]) == (
        0,
        transcribed("thaiyyal-node cluster leave --node w4aa.test:7410"),
    )
    on_loopback = member_row("n2", api_address="127.0.0.1:7402")
    assert leave_command_hint(on_loopback) == transcribed("thaiyyal-node cluster leave --node 127.0.0.1:7402")


async def test_giving_up_a_vote_needs_confirmation_if_no_node_can_take_it(
    leader: Served, rig: Rig, command: Command
) -> None:
    drain = ("cluster", "drain", "n2", "--wait", "--node", leader.address)
    assert ((await command(*drain)).status, rig.voters()) == (0, ["n1", "n2", "n3"])
    status, _, err = await command(*drain, "--give-up-vote")
    assert (status, err) == (2, transcribed("n2", "--yes"))
    assert ((await command(*drain, "--give-up-vote", "--yes")).status, rig.voters()) == (0, ["n1", "n3"])


async def test_leave_needs_exactly_one_node_address(tenant: Tenant, rig: Rig, command: Command) -> None:
    async with serve_member(tenant, rig, "n2") as second:
        status, _, err = await command("cluster", "leave", "--node", f"{second.address},{DEAD}", "--yes")
        assert (status, err) == (2, transcribed())
        status, _, err = await command("cluster", "leave", "--yes", "--node", second.address)
    assert (status, err) == (0, transcribed("n2"))
    assert await until(lambda: [name for name, node in rig.nodes.items() if node.left]) == ["n2"]


async def test_the_last_node_does_not_leave(served: Served, command: Command) -> None:
    status, _, err = await command("cluster", "leave", "--yes", "--node", served.address)
    assert (status, err.replace(served.tenant.node.parts.links.node_id, "NODE")) == (4, transcribed())
    assert "leave" not in served.admin.calls


async def test_leadership_is_handed_over(leader: Served, command: Command) -> None:
    _, out, _ = await command("cluster", "transfer-leadership", "n3", "--node", leader.address)
    assert out == transcribed("n3")
    await settled(leader)
    _, out, _ = await command("cluster", "transfer-leadership", "--node", leader.address)
    [name] = [each.id for each in members_of(leader).values() if each.vote == "leader"]
    assert (name != "n3", name in out) == (True, True)
    status, _, err = await command("cluster", "transfer-leadership", "w4", "--node", leader.address)
    assert (status, err) == (4, transcribed("w4aa", "(conflict)"))


async def test_leadership_stays_if_the_named_partition_does_not_exist(
    leader: Served, command: Command
) -> None:
    status, _, err = await command(
        "cluster", "transfer-leadership", "--partition", "eu", "--node", leader.address
    )
    assert (status, "there is no partition 'eu'" in err) == (4, True)
    assert members_of(leader)["n1"].vote == "leader"


async def test_remove_requires_confirmation(
    leader: Served, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.isatty", lambda descriptor: False)
    status, _, err = await command("cluster", "remove", "w4", "--node", leader.address)
    assert (status, "--yes" in " ".join(err.split())) == (2, True)
    monkeypatch.setattr("os.isatty", lambda descriptor: True)
    monkeypatch.setattr(sys, "stdin", StringIO("n\n"))
    status, _, err = await command("cluster", "remove", "w4", "--node", leader.address)
    assert (status, err) == (1, transcribed("w4aa", "w4aa.test:7411"))
    status, _, err = await command("cluster", "remove", "w4", "--yes", "--node", leader.address)
    assert (status, err) == (4, transcribed("w4aa"))
    monkeypatch.setattr(sys, "stdin", StringIO("y\n"))
    assert (await command("cluster", "remove", "w4", "--force", "--node", leader.address)).status == 0
    assert "w4aa" not in members_of(leader)


# --- top --------------------------------------------------------------------------------------------------


async def test_top_once_prints_one_screen(rig: Rig, leader: Served, command: Command) -> None:
    report_load(leader)
    rig.tasks.counts = dict.fromkeys(members_of(leader), 1)
    override_view(leader, executions_live=5, tasks_running=4, tasks_queued=2, commit_index=120)
    status, out, _ = await command("cluster", "top", "--once", "--node", leader.address)
    assert status == 0
    assert "n1.test:7411" in out.splitlines()[0]
    assert out.splitlines()[2] == transcribed("5", "4", "2", "120")
    assert "4/8" in out
    assert "w4aa" in out
    queue = next(line.split() for line in out.splitlines() if line.startswith("default"))
    assert queue == ["default", "30", "1.5", "s", "4.0", "6.0/6"]
    status, out, _ = await command("cluster", "top", "--json", "--node", leader.address)
    top = json.loads(out)
    assert (status, set(top), top["cluster"]["commit_index"]) == (0, {"cluster", "members", "autoscale"}, 120)


async def test_top_shows_rates_and_stuck_executions(cluster: Cluster, members: tuple[Member, ...]) -> None:
    before = ClusterReading(10.0, cluster, members)
    now = ClusterReading(12.0, replace(cluster, commit_index=320, executions_without_next_step=2), members)
    text = seen(render_screen(before, now))
    assert "log 320 (+100/s)" in text
    assert text == transcribed("2")
    assert seen(render_screen(None, before)) == transcribed()


async def test_several_addresses_are_tried_in_turn(leader: Served, command: Command) -> None:
    status, out, _ = await command("cluster", "members", "--node", f"{DEAD},{leader.address}")
    assert (status, "n1*" in out) == (0, True)


def test_the_time_that_is_left_is_rounded_to_one_unit() -> None:
    from cli.cluster.commands.tokens import _time_left_text

    now = datetime.now(UTC)
    assert _time_left_text((now + timedelta(minutes=59, seconds=59)).isoformat()) == "1 h"
    assert _time_left_text((now + timedelta(minutes=58, seconds=59)).isoformat()) == "59 min"
    assert _time_left_text((now + timedelta(hours=24)).isoformat()) == "1 d"
    assert _time_left_text((datetime.now(UTC) - timedelta(hours=1)).isoformat()) == "0 s"


async def test_revoke_requires_confirmation(leader: Served, command: Command) -> None:
    status, _, err = await command("cluster", "revoke", "w4", "--node", leader.address)
    assert (status, "--yes" in err) == (2, True)
    status, _, err = await command("cluster", "revoke", "w4", "--yes", "--node", leader.address)
    assert (status, "revoke" in leader.admin.calls, "w4aa" in members_of(leader)) == (0, True, False)
    assert err == transcribed("w4aa")


async def test_a_blocked_ca_rotation_names_the_node_and_continues(leader: Served, command: Command) -> None:
    leader.admin.replace_trust = replace_trust = AsyncMock(return_value="")
    assert (
        await command("cluster", "certificates", "rotate-gossip-keys", "--node", leader.address)
    ).status == 0
    replace_trust.return_value = "n3 (away) lacks the new CA"
    override_view(leader, trust=replace_trust.return_value)
    status, _, err = await command(
        "cluster", "certificates", "rotate-ca", "--timeout", "0.1", "--node", leader.address
    )
    assert (status, replace_trust.return_value in err, err.splitlines()[-1]) == (1, True, transcribed())
    assert (
        f"THAIYYAL_NODE={leader.address.removeprefix('http://')} thaiyyal-node cluster certificates list"
        in err
    )
    assert replace_trust.await_args_list == [call("gossip_keys", finish=False), call("ca", finish=False)]
    status, out, err = await command("cluster", "certificates", "list", "--node", leader.address)
    assert (status, out, "n3 (away)" in err) == (0, transcribed(), True)
