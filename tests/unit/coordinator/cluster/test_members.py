"""Members, join tokens and connections: admission, rejection, and persistence in stores and snapshots."""

from __future__ import annotations

import asyncio
import sqlite3
import stat

import msgspec
import pytest

from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.coordinator.state.cluster.members import ClusterMember, MembersLimits, secret_hash
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.limits import Limits
from node.coordinator.state.store.live import LiveStore
from node.coordinator.state.store.sqlite import StoreDamaged
from node.coordinator.state.store.stores import Stores
from node.errors import Conflict, NotFound, NotLeader, Overloaded, RequestInvalid
from node.features import schema
from tests.unit.coordinator.plans import Machine, chain, image
from tests.unit.coordinator.rig import MemoryLog, member_up, running, settle

HASH = secret_hash(b"secret")


def member(id: str = "n2", **fields: object) -> ClusterMember:
    values: dict[str, object] = {
        "address": f"{id}:7400",
        "api_address": f"{id}:7401",
        "role": "voter",
        "version": "1",
        "level": LEVEL,
        "slots": 4,
        "queues": None,
        "labels": {},
        "key": b"key of " + id.encode(),
    }
    return ClusterMember(id=id, **(values | fields))  # type: ignore[arg-type]


def up(id: str = "n1", **fields: object) -> c.MemberUp:
    m = member(id, **fields)
    return c.MemberUp(id, m.address, m.api_address, m.role, m.version, m.slots, m.queues, m.labels, m.level)


def token(
    hash: bytes = HASH, *, role: str = "any", expires_at: float = 5000.0, uses: int = 1
) -> c.CreateToken:
    return c.CreateToken(hash, role, expires_at, uses, "")  # type: ignore[arg-type]


def answer(machine: Machine, *commands: c.Command, after: float = 0.0) -> object:
    return machine.do(*commands, after=after).answers[-1]


def refusal(machine: Machine, command: c.Command, after: float = 0.0) -> str:
    """Assert that the command is rejected without changing the state, and return the error code."""
    before = image(machine.state)[1:]
    found = answer(machine, command, after=after)
    assert isinstance(found, CommandRefused), found
    assert image(machine.state)[1:] == before
    return found.code


# ---- joining


def test_a_token_lets_as_many_nodes_in_as_it_has_uses():
    machine = Machine()
    machine.do(token(uses=2))
    joined = answer(machine, c.AdmitMember(HASH, member("n2", up=True, draining=True, joined_at=7.0)))
    assert joined == member("n2", joined_at=1000.0, token=HASH), "the cluster says when, not the node"
    assert answer(machine, c.AdmitMember(HASH, member("n3")))
    assert refusal(machine, c.AdmitMember(HASH, member("n4"))) == "token_used"


def test_the_same_node_may_repeat_its_join_with_the_token_it_used_up():
    machine = Machine()
    machine.do(token(uses=1))
    machine.do(c.AdmitMember(HASH, member("n2")))
    again = answer(machine, c.AdmitMember(HASH, member("n2", address="elsewhere:1")), after=9000.0)
    assert isinstance(again, ClusterMember)
    assert (again.address, again.joined_at) == ("elsewhere:1", 1000.0)
    assert machine.state.membership.tokens[HASH].uses_left == 0


@pytest.mark.parametrize(
    ("asks", "hash"),
    [
        (member("n2", key=b"another key"), HASH),
        (member("n2"), b"another token"),
        (member("n2", key=b""), HASH),
    ],
)
def test_a_node_id_that_is_taken_is_refused_to_another_key_or_token(asks, hash):
    machine = Machine()
    machine.do(token(uses=5), token(b"another token", uses=5), c.AdmitMember(HASH, member("n2")))
    assert refusal(machine, c.AdmitMember(hash, asks)) == "member_exists"


def test_a_node_without_a_key_cannot_repeat_its_join():
    machine = Machine()
    machine.do(token(uses=5), c.AdmitMember(HASH, member("n2", key=b"")))
    assert refusal(machine, c.AdmitMember(HASH, member("n2", key=b""))) == "member_exists"


def test_an_unknown_expired_or_revoked_token_and_one_for_another_role_are_refused():
    machine = Machine()
    assert refusal(machine, c.AdmitMember(HASH, member())) == "token_unknown"
    machine.do(token(role="worker", expires_at=1100.0))
    assert refusal(machine, c.AdmitMember(HASH, member(role="voter"))) == "token_role"
    assert refusal(machine, c.AdmitMember(HASH, member(role="worker")), after=100.0) == "token_expired"
    machine.do(c.RevokeToken(HASH))
    assert refusal(machine, c.AdmitMember(HASH, member(role="worker"))) == "token_unknown"
    assert refusal(machine, c.RevokeToken(HASH)) == "not_found"


def test_a_full_cluster_and_an_oversized_member_use_up_no_token():
    machine = Machine()
    limits = Limits(members=MembersLimits(members_max=1, member_bytes_max=400))
    machine.do(c.Configure(limits), up("n1"), token())
    assert refusal(machine, c.AdmitMember(HASH, member("n2"))) == "overloaded"
    assert refusal(machine, up("n1", labels={"x": "y" * 400})) == "overloaded"
    assert machine.state.membership.tokens[HASH].uses_left == 1


def test_expired_tokens_are_evicted_for_new_ones_and_valid_tokens_are_not():
    machine = Machine()
    machine.do(c.Configure(Limits(members=MembersLimits(tokens_max=2))))
    machine.do(token(b"a"), token(b"b", expires_at=1050.0), token(b"a"))
    assert refusal(machine, token(b"c")) == "overloaded"
    machine.do(token(b"c"), after=50.0)
    assert set(machine.state.membership.tokens) == {b"a", b"c"}


# ---- membership changes


def test_the_first_node_founds_the_cluster_and_others_need_a_token():
    machine = Machine()
    founder = answer(machine, up("n1"))
    assert founder == member("n1", key=b"", joined_at=1000.0, up=True)
    assert refusal(machine, up("n2")) == "member_unknown"


def test_a_member_goes_down_and_comes_back_with_what_it_offers_now():
    machine = Machine()
    machine.do(token(), c.AdmitMember(HASH, member("n2")), c.DrainMember("n2", True))
    back = answer(machine, c.MemberDown("n2"), up("n2", slots=9, queues=["gpu"]), after=1.0)
    assert isinstance(back, ClusterMember)
    assert (back.up, back.draining, back.slots, back.queues, back.joined_at) == (
        True,
        True,
        9,
        ["gpu"],
        1000.0,
    )
    assert (back.key, back.token) == (b"key of n2", HASH)
    for command in (c.MemberDown("x"), c.DrainMember("x", True), c.RemoveMember("x")):
        assert refusal(machine, command) == "not_found"


def test_a_worker_does_not_make_itself_a_voter():
    machine = Machine()
    machine.do(up("n1"), token(role="worker"), c.AdmitMember(HASH, member("n2", role="worker")))
    assert refusal(machine, up("n2", role="voter")) == "member_role"
    assert isinstance(answer(machine, up("n2", role="worker")), ClusterMember)


def test_an_unchanged_member_is_not_written_again():
    machine = Machine()
    machine.do(up("n1"))
    membership = machine.state.membership
    revision = membership.revision
    membership.members.changed.clear()
    machine.do(up("n1"), c.DrainMember("n1", False), after=5.0)
    assert (membership.revision, membership.members.changed) == (revision, {})


def test_a_removed_id_never_comes_back():
    machine = Machine()
    machine.do(up("n1"), token(uses=9), c.AdmitMember(HASH, member("n2")), c.RemoveMember("n2"))
    assert refusal(machine, c.AdmitMember(HASH, member("n2"))) == "member_removed"
    assert refusal(machine, up("n2")) == "member_removed"
    assert answer(machine, c.RemoveMember("n2")) is None, "a repetition is no error"
    machine.do(c.RemoveMember("n1"))
    assert refusal(machine, up("n1")) == "member_removed", "not as a founder either"


def test_the_oldest_removed_id_is_evicted_at_the_limit():
    machine = Machine()
    machine.do(c.Configure(Limits(members=MembersLimits(removed_max=2))), up("n1"), token(uses=9))
    for id in ("c", "a", "b"):
        machine.do(c.AdmitMember(HASH, member(id)), c.RemoveMember(id), after=1.0)
    assert set(machine.state.membership.removed) == {"a", "b"}


# ---- connections


def test_connections_are_limited_in_count_and_bytes():
    machine = Machine()
    limits = MembersLimits(named_clients_max=2, named_clients_bytes_max=20, named_client_name_chars_max=5)
    machine.do(c.Configure(Limits(members=limits)))
    machine.do(c.SetNamedClient("a", bytes(9)), c.SetNamedClient("b", bytes(9)))
    assert refusal(machine, c.SetNamedClient("b", bytes(10))) == "overloaded"
    assert refusal(machine, c.SetNamedClient("c", b"")) == "overloaded"
    assert refusal(machine, c.SetNamedClient("a", b"", only_new=True)) == "conflict"
    machine.do(c.SetNamedClient("a", b""), c.SetNamedClient("b", bytes(18)), c.DeleteNamedClient("b"))
    assert machine.state.membership.client_bytes == 1
    assert refusal(machine, c.SetNamedClient("longer", b"")) == "overloaded"
    assert refusal(machine, c.DeleteNamedClient("b")) == "not_found"


# ---- on disk


def full() -> Machine:
    machine = Machine(chain(1))
    machine.do(
        up("n1"), token(uses=3), token(b"gone"), c.AdmitMember(HASH, member("n2", labels={"zone": "a"}))
    )
    machine.do(c.AdmitMember(HASH, member("n3", queues=["q"])), c.RemoveMember("n3"), c.RevokeToken(b"gone"))
    machine.do(c.SetNamedClient("a", b"1"), c.SetNamedClient("b", b"2"))
    return machine


async def test_the_store_and_its_snapshot_retain_all_membership_data(tmp_path):
    machine = full()
    stores = Stores(tmp_path, Settings(), schema=schema())

    async def flush(index: int) -> None:
        stores.begin(machine.state, index, 1)
        await stores.finish(machine.state)

    await flush(1)
    machine.do(c.RemoveMember("n2"), c.DeleteNamedClient("a"), c.RevokeToken(HASH), c.MemberDown("n1"))
    machine.do(c.Configure(Limits(members=MembersLimits(removed_max=1))), token(b"t"))
    machine.do(c.AdmitMember(b"t", member("n4")), c.RemoveMember("n4"), after=1.0)
    await flush(2)
    _, chunks = stores.begin_snapshot()
    data = b"".join(chunks)
    await stores.close()
    live = LiveStore(tmp_path / "live.db", schema())
    assert image(live.load()[0]) == image(machine.state)
    live.close()
    copy = LiveStore(tmp_path / "copy.db", schema())
    assert image(copy.install([data])[0]) == image(machine.state)
    copy.close()


async def test_a_data_directory_of_format_1_opens_with_no_members(tmp_path):
    machine = Machine(chain(1))
    machine.start(chain(1), "x")
    stores = Stores(tmp_path, Settings(), schema=schema())
    stores.begin(machine.state, 1, 1)
    await stores.finish(machine.state)
    await stores.close()
    old = sqlite3.connect(tmp_path / "live.db")
    for table in ("members", "tokens", "removed_members", "named_clients"):
        old.execute(f"DROP TABLE {table}")
    (limits,) = old.execute("SELECT limits FROM meta").fetchone()
    old.execute("UPDATE meta SET limits = ?", (msgspec.msgpack.encode(msgspec.msgpack.decode(limits)[:-1]),))
    old.execute("PRAGMA user_version=1")
    old.commit()
    old.close()
    live = LiveStore(tmp_path / "live.db", schema())
    state, index, _ = live.load()
    assert (list(state.executions), index, state.membership.members) == (["x"], 1, {})
    live.close()
    found = sqlite3.connect(tmp_path / "live.db")
    assert found.execute("PRAGMA user_version").fetchone() == (2,), "an old version must not open it now"
    found.close()


def test_a_store_with_a_member_that_cannot_be_read_is_refused(tmp_path):
    live = LiveStore(tmp_path / "live.db", schema())
    row = msgspec.msgpack.encode(Limits())
    live._connection.execute("INSERT INTO meta VALUES (1, 1, 1, 0, 1, ?)", (row,))
    live._connection.execute("INSERT INTO members VALUES ('n1', x'ff')")
    with pytest.raises(StoreDamaged):
        live.load()
    live.close()


def test_the_files_are_for_the_nodes_user_only(tmp_path):
    live = LiveStore(tmp_path / "live.db", schema())
    for file in tmp_path.iterdir():
        assert stat.S_IMODE(file.stat().st_mode) == 0o600, file.name
    live.close()


# ---- through the coordinator


async def test_the_coordinator_creates_lists_and_revokes_tokens(tmp_path):
    async with running(tmp_path, {}) as rig:
        secret, made = await rig.engine.cluster.create_token("voter", 60.0, 2, "for b")
        assert made.hash == secret_hash(secret)
        assert (made.role, made.uses_left, made.note) == ("voter", 2, "for b")
        assert made.expires_at == pytest.approx(made.created_at + 60.0, abs=5.0)
        other, _ = await rig.engine.cluster.create_token("any", 60.0, 1)
        assert secret != other
        assert len(secret) == 20
        assert made in await rig.engine.cluster.list_tokens()
        await rig.engine.cluster.revoke_token(made.hash)
        with pytest.raises(NotFound):
            await rig.engine.cluster.revoke_token(made.hash)
        assert [t.hash for t in await rig.engine.cluster.list_tokens()] == [secret_hash(other)]
        for ttl_s, uses in ((0.0, 1), (1e9, 1), (60.0, 0)):
            with pytest.raises(RequestInvalid):
                await rig.engine.cluster.create_token("any", ttl_s, uses)


async def test_the_coordinator_admits_drains_and_removes_and_remembers_over_a_restart(tmp_path):
    log = MemoryLog()
    async with running(tmp_path, {}, log=log) as rig:
        await member_up(
            rig.engine, id="n1", address="a:1", api_address="a:2", role="voter", version="1", slots=2
        )
        secret, _ = await rig.engine.cluster.create_token("any", 60.0, 9)
        await rig.engine.cluster.admit(secret_hash(secret), member("n2"))
        await rig.engine.cluster.admit(secret_hash(secret), member("n3", role="worker"))
        assert (await rig.engine.cluster.drain_member("n2", True)).draining
        assert not (await rig.engine.commands.propose(c.MemberDown("n1"))).up
        await rig.engine.cluster.remove_member("n3")
        with pytest.raises(RequestInvalid) as refused:
            await rig.engine.cluster.admit(secret_hash(secret), member("n3"))
        assert (refused.value.detail_code, refused.value.status) == ("member_removed", 403)
        with pytest.raises(RequestInvalid) as refused:
            await rig.engine.cluster.admit(secret_hash(b"guess"), member("n4"))
        assert refused.value.detail_code == "token_unknown"
        with pytest.raises(NotFound):
            await rig.engine.cluster.drain_member("n9")
        before = rig.engine.cluster.members()
        await rig.engine.replica.flush()
    async with running(tmp_path, {}, log=log) as rig:
        assert rig.engine.cluster.members() == before
        assert [m.id for m in before] == ["n1", "n2"]
        assert rig.engine.cluster.removed_members() == ["n3"]
        stats = rig.engine.stats()
        assert (stats["members"], stats["members_up"], stats["join_tokens"]) == (2, 0, 1)


async def test_connections_can_be_managed_through_the_coordinator(tmp_path):
    log = MemoryLog()
    async with running(tmp_path, {}, log=log) as rig:
        await rig.engine.cluster.set_named_client("b", b"1", only_new=True)
        await rig.engine.cluster.set_named_client("a", b"2")
        with pytest.raises(Conflict):
            await rig.engine.cluster.set_named_client("b", b"3", only_new=True)
        with pytest.raises(Overloaded) as full:
            await rig.engine.cluster.set_named_client("c", bytes(9 * 1024 * 1024))
        assert full.value.limit == "named_clients_bytes_max"
        assert list(rig.engine.cluster.named_clients().items()) == [("a", b"2"), ("b", b"1")]
        await rig.engine.commands.propose(c.DeleteNamedClient("b"))
        with pytest.raises(NotFound):
            await rig.engine.commands.propose(c.DeleteNamedClient("b"))
    async with running(tmp_path, {}, log=log) as rig:
        assert rig.engine.cluster.named_clients() == {"a": b"2"}, "from the log"


async def test_a_follower_rejects_membership_changes(tmp_path):
    from raft.effects import Role

    class Deposed:
        role = Role.FOLLOWER
        leader_id = "n2"

    async with running(tmp_path, {}) as rig:
        await member_up(
            rig.engine, id="n1", address="a:1", api_address="a:2", role="voter", version="1", slots=2
        )
        rig.engine.on_raft_event(Deposed())
        rig.engine._stop_leading()
        with pytest.raises(NotLeader):
            await rig.engine.cluster.drain_member("n1")
        assert [m.id for m in rig.engine.cluster.members()] == ["n1"]


async def test_an_undecodable_command_is_rejected_before_it_reaches_the_log(tmp_path):
    async with running(tmp_path, {}) as rig:
        await settle()
        before = len(rig.log.entries)
        known = member_up(
            rig.engine, id="n1", address="a", api_address="b", role="voter", version="1", slots=1
        )
        other = member_up(
            rig.engine, id="n2", address="a", api_address="b", role="king", version="1", slots=1
        )
        first, second = await asyncio.gather(known, other, return_exceptions=True)
        assert first.id == "n1"
        assert isinstance(second, RequestInvalid)
        assert len(rig.log.entries) == before + 1
