"""Tests the steps of a package in a real pool, and its triggers in real host processes."""

from __future__ import annotations

import asyncio
import os
import zipfile
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from node.language import codec
from node.language.messages import ResourceSize
from node.language.packages.pins import with_pins
from node.language.steps.base import Settings
from node.worker.broker.access_broker import AccessBroker, StepRefused
from node.worker.hosts.eviction import HostSlot, choose_hosts_to_evict
from node.worker.hosts.interfaces import DecryptedConnection, HostFailed, PackageTrigger, TriggerReadOptions
from node.worker.hosts.manager import HostManager
from node.worker.settings import WorkerSettings
from node.worker.step_log import WITHHELD
from node.worker.supervision.runner_user import find_runner_user
from tests.process.worker_pool import PoolUnderTest, definition_of, is_alive, key_of
from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.support.samples.wheels import make_wheel
from tests.transcripts import transcribed
from tests.waiting import until
from thaiyyal import TriggerContext

PIN = "t==1.0.0"
PASSWORD = "sesame-4711"
HIDDEN = "[secret echo.password]"
ECHO = {"connection": "echo"}
_packages_by_source = {}


def unpacked(folder, source, **options):
    with zipfile.ZipFile(make_wheel(folder, "t", source, **options)) as wheel:
        wheel.extractall(folder / "t")
    return folder / "t"


class Rig(PoolUnderTest):
    """A pool that also mocks its node, with one package and one connection to an echo server."""

    def __init__(self, folder, *, source=None, files=None, **settings):
        self.source = source or Path(__file__).with_name("host_package.py").read_text()
        self.unpacked = unpacked(folder, self.source, files=files)
        self.rules, self.told, self.heard, self.accepted, self.closed = "", [], [], 0, 0
        access_broker = AccessBroker(self)
        self.hosts = HostManager(WorkerSettings(**settings), access_broker, self)
        self.hosts.packages = self
        self.hosts.connections = self
        super().__init__(door=access_broker, hosts=self.hosts, load=(), **settings)

    def frame(self, step_type, *, tenant="shop", data=None, **options):
        definition = with_pins(definition_of(step_type, data or {}), (PIN,))
        frame = super().frame(step_type, definition=definition, level=20, **options)
        return msgspec.structs.replace(frame, tenant=tenant, workflow="refund")

    async def waiting(self, how, path="", step="t.wait", **options):
        key = self.submit(step, data={"how": how, "path": str(path)}, **options)
        await self.until(lambda: any(line.execution_id == key[0] for line in self.logs))
        return key

    def change(self, **fields):
        self.echo = replace(self.echo, fields={**self.echo.fields, **fields})

    async def serve(self, reader, writer):
        self.accepted += 1
        try:
            while (line := await reader.readline()) not in (b"", b"bye\n"):
                self.heard.append(line.decode().strip())
                writer.write(line)
        except ConnectionError:
            pass
        finally:
            self.closed += 1
            writer.close()

    def rule_texts(self, tenant):
        return (self.rules,) if self.rules else ()

    def secrets(self, tenant, names):
        return {"other": "another-secret"}

    def is_behind(self, tenant):
        return False

    async def described(self, pin):
        if self.source not in _packages_by_source:
            _packages_by_source[self.source] = await self.hosts.describe(self.unpacked, "t", "1.0.0")
        return _packages_by_source[self.source]

    async def folder(self, pin):
        return self.unpacked

    def opened(self, tenant, name):
        return self.echo

    async def reach(self, connection, host, port):
        if host not in ("127.0.0.1", "echo.test"):
            raise HostFailed(f"allow {host}", code="address_refused", field="host", retryable=False)
        return ["127.0.0.1"]

    def tell(self, connection, error):
        self.told.append(error and error.field)


@asynccontextmanager
async def running(folder, **settings):
    rig = Rig(folder, **settings)
    async with await asyncio.start_server(rig.serve, "127.0.0.1", 0) as server:
        rig.port = server.sockets[0].getsockname()[1]
        rig.echo = DecryptedConnection(
            "shop",
            "echo",
            "echo",
            {"host": "127.0.0.1", "port": rig.port, "password": PASSWORD},
            ("password",),
        )
        await rig.pool.start()
        try:
            yield rig
        finally:
            pids = rig.hosts.pids()
            await rig.pool.close()
            await until(lambda: rig.closed == rig.accepted, timeout_s=20)
        assert not any(map(is_alive, pids))


@pytest.fixture
async def rig(tmp_path):
    async with running(tmp_path) as made:
        yield made


async def test_a_runner_serves_one_tenant_and_can_import_only_the_public_sdk(rig):
    first, again, other = [await rig.value("t.about", tenant=each) for each in ("shop", "shop", "bank")]
    assert first["pid"] == again["pid"] != other["pid"]
    assert first["found"] == ["msgspec", "thaiyyal"]
    assert (await rig.value("t.make", data={"what": "file"})).data == bytes(100_000)
    assert await rig.value("t.make", data={"what": "whole"}) == 2**70 + 1
    for what, code in (("object", "result_not_encodable"), ("huge", "result_invalid")):
        assert (await rig.run("t.make", data={"what": what})).error.code == code


async def test_a_connection_is_shared_until_it_fails_or_changes(rig):
    texts = [str(number) for number in range(20)]
    assert await asyncio.gather(*(rig.value("t.say", data={"text": each, **ECHO}) for each in texts)) == texts
    assert rig.accepted == 1
    assert (await rig.run("t.say", data={"text": "bye", **ECHO})).error.code == "connection_failed"
    assert await rig.value("t.say", data={"text": "a", **ECHO}) == "a"
    rig.change(host="elsewhere.test")
    error = (await rig.run("t.say", data={"text": "a", **ECHO})).error
    assert (error.code, error.retryable, error.type) == ("address_refused", False, "ConnectionFailed")
    await until(lambda: rig.closed == 2, timeout_s=20)
    assert (rig.accepted, rig.told) == (2, [None, "", None, "host"])


async def test_a_host_gets_only_a_connection_that_is_permitted_and_of_its_type(rig):
    rig.echo = replace(rig.echo, type="postgres")
    assert (await rig.run("t.say", data={"text": "a", **ECHO})).error.message == transcribed(
        "postgres", "echo"
    )
    rig.rules = 'permit (principal in Workflow::"other", action == Action::"use", resource);'
    assert (await rig.run("t.say", data={"text": "a", **ECHO})).error.code == "step_refused"
    with pytest.raises(StepRefused):
        await rig.hosts.partitions(PackageTrigger(PIN, "t.numbers", "shop", "refund", ECHO))


async def test_the_password_is_redacted_from_all_host_output(rig, caplog):
    assert await rig.value("t.blab", data={"fails": False, **ECHO}) == [HIDDEN, "[secret other]", "key-0"]
    assert [line.text for line in rig.logs if line.text != WITHHELD] == [
        f"logged {HIDDEN}",
        f"printed {HIDDEN}",
    ]
    assert codec.decode(rig.heartbeats[0].details) == HIDDEN
    assert (await rig.run("t.blab", data={"fails": True, **ECHO})).error.message.endswith(
        f"ValueError: {HIDDEN}"
    )
    assert await rig.hosts.test(PIN, rig.echo) == f"hello {HIDDEN}"
    rig.change(password="wrong-" + PASSWORD)
    with pytest.raises(HostFailed) as raised:
        await rig.hosts.test(PIN, rig.echo)
    assert (raised.value.message, raised.value.field) == (f"{HIDDEN} is refused", "password")
    assert WITHHELD in [line.text for line in rig.logs]
    assert PASSWORD not in caplog.text + repr(rig.logs)


async def test_redacting_a_short_password_neither_alters_other_data_nor_allows_guessing_it(rig):
    long = "x7-" * 6
    for password in (PASSWORD, long, "the-third"):
        rig.change(password=password)
        await rig.value("t.say", data={"text": "a", **ECHO})
    assert await rig.value("t.say", data={"text": f"{PASSWORD} {long}", **ECHO}) == f"{PASSWORD} {HIDDEN}"
    assert HIDDEN in (await rig.run("t.make", data={"what": PASSWORD})).error.message
    rig.rules = 'permit (principal in Workflow::"other", action == Action::"use", resource);'
    for guess in (PASSWORD, long[:-1]):
        assert guess in (await rig.run("t.make", data={"what": guess})).error.message


async def test_a_leaked_secret_is_redacted_from_logs_and_heartbeats(rig):
    long = "x7-" * 6
    for password in (PASSWORD, long):
        rig.change(password=password)
        await rig.value("t.say", data={"text": "a", **ECHO})
    assert await rig.value("t.repeat", data={"text": f"{PASSWORD} {long}"}) == f"{PASSWORD} {HIDDEN}"
    assert [(line.text, line.fields) for line in rig.logs] == [
        (f"{HIDDEN} {HIDDEN}", {"text": f"{HIDDEN} {HIDDEN}"})
    ]
    assert codec.decode(rig.heartbeats[-1].details) == f"{PASSWORD} {HIDDEN}"


async def test_a_queued_task_can_be_cancelled_if_its_error_contains_a_short_password(tmp_path):
    async with running(tmp_path, step_processes_max=1) as rig:
        rig.change(password="execution")
        await rig.value("t.blab", data={"fails": False, **ECHO})
        frames = [rig.frame("t.finish", data={"how": "", "path": ""}) for _ in range(2)]
        rig.pool.submit(frames[:1])
        await rig.until(lambda: rig.logs[-1].text == "waiting")
        first, second = rig.pool._tasks[key_of(frames[0])], key_of(frames[1])
        rig.pool.submit(frames[1:])
        if (queued := rig.pool._tasks[second]).runner is None:  # Only a fast step is queued in a runner.
            queued.queue.remove(queued)
            rig.pool._assign(first.runner, [queued])
        rig.pool.cancel(*second)
        assert (await rig.result(second)).error.code == "cancelled"
        rig.pool.give_back([first.key], cancelled=True)
        assert (await rig.result(first.key)).error is None


async def test_a_task_has_no_outcome_before_its_call_has_ended(rig, tmp_path):
    runner = await rig.value("t.about")
    for step in ("t.wait", "t.linger"):
        cancelled = await rig.waiting("tidies", tmp_path / step, step)
        rig.pool.cancel(*cancelled)
        assert (await rig.result(cancelled)).error.code == "cancelled"
        assert (tmp_path / step).exists()
    assert await rig.value("t.about") == runner


async def test_a_cancellation_lets_running_calls_finish_and_starts_none_that_waits(tmp_path):
    async with running(tmp_path, step_processes_max=1) as rig:
        started = await rig.waiting("", step="t.finish")
        queued = rig.submit("t.finish", data={"how": "", "path": ""})
        rig.pool.give_back([queued, started], cancelled=True)
        assert not (await rig.outcome(queued)).lost.started
        assert (await rig.result(started)).error is None


async def test_a_step_that_dies_is_at_fault_and_one_that_hangs_times_out_alone(rig):
    lost = (await rig.outcome(await rig.waiting("dies"))).lost
    assert (lost.started, lost.at_fault, lost.reason) == (True, True, transcribed(3))
    beside, hanging = await rig.waiting("sleeps"), await rig.waiting("blocks", deadline_s=1.0)
    assert (await rig.result(hanging)).error.code == "timeout"
    rig.pool.cancel(*beside)
    assert (await rig.result(beside)).error.code == "cancelled"


async def test_without_a_leader_writes_are_stopped_and_none_begins(tmp_path):
    async with running(tmp_path, host_stop_grace_s=600.0) as rig:
        key = await rig.waiting("ignores")
        rig.pool.lose_writes("no_leader", "gone")
        assert (await rig.outcome(key)).lost.started
        assert not is_alive(rig.logs[-1].runner_pid)
        await rig.value("t.say", data={"text": "a", **ECHO})
        rig.may_write_until = 0.0
        lost = (await rig.outcome(rig.submit("t.say", data={"text": "a", **ECHO}))).lost
        assert (lost.code, lost.started, rig.heard) == ("no_leader", False, ["a"])


async def test_steps_wait_for_a_free_host_and_an_idle_host_exits(tmp_path):
    async with running(tmp_path, hosts_max=1, host_idle_s=0.1) as rig:
        busy = await rig.waiting("sleeps")
        given_up, waiting = rig.submit("t.about", tenant="a"), rig.submit("t.about", tenant="b")
        await rig.until(
            lambda: any(
                each.execution_id == waiting[0] and "hosts_max=1" in each.waits_for for each in rig.heartbeats
            )
        )
        rig.pool.cancel(*given_up)
        assert (await rig.result(given_up)).error.code == "cancelled"
        assert len(rig.pool.packages.serving) + len(rig.pool.packages.leaving) == 1
        rig.pool.cancel(*busy)
        assert (await rig.result(waiting)).error is None
        await until(lambda: not rig.pool.stats().hosts, timeout_s=20)


@pytest.mark.parametrize(("waiting", "expected"), [(0, [2]), (2, [2]), (3, [2, 1]), (9, [2, 1, 0])])
def test_idle_hosts_are_evicted_first_and_busy_ones_after_their_turn(waiting, expected):
    places = [("busy", 0), ("idle", 99), ("idle", 1), ("busy", 99), ("stays", 0), ("leaving", 0)]
    assert (
        choose_hosts_to_evict([HostSlot(*each) for each in places], waiting=waiting, idle_s=60, now=100)
        == expected
    )


@pytest.mark.parametrize(("since", "expected"), [(99, []), (90, [1])])
def test_the_next_busy_host_is_evicted_when_the_first_is_slow_to_finish(since, expected):
    assert (
        choose_hosts_to_evict(
            [HostSlot("finishing", since), HostSlot("busy", 0)], waiting=1, idle_s=60, now=100
        )
        == expected
    )


async def test_no_step_waits_for_a_long_one_while_another_host_is_idle(tmp_path, monkeypatch):
    monkeypatch.setattr("node.worker.hosts.eviction.TIME_SLICE_S", 0.0)
    async with running(tmp_path, hosts_max=2) as rig:
        long, short = [await rig.waiting("sleeps", tenant=each) for each in "ab"]
        waiting = rig.submit("t.about", tenant="c")
        await rig.until(lambda: any("hosts_max=2" in each.waits_for for each in rig.heartbeats))
        rig.pool.cancel(*short)
        assert (await rig.result(waiting)).error is None
        rig.pool.cancel(*long)
        assert (await rig.result(long)).error.code == "cancelled"


async def test_triggers_fill_the_hosts_that_they_have_and_leave_one_for_steps(tmp_path, monkeypatch):
    monkeypatch.setattr("node.worker.hosts.manager.readings_max", 2)
    async with running(tmp_path, hosts_max=3) as rig, AsyncExitStack() as staying, AsyncExitStack() as going:

        async def read(stack, tenant):
            source, wanted = (
                PackageTrigger(PIN, "t.numbers", tenant, "w", ECHO),
                TriggerReadOptions("", None, TriggerContext()),
            )
            await (await stack.enter_async_context(rig.hosts.read(source, wanted))).take()

        for stack in (going, going, staying):
            await read(stack, "a")
        await going.aclose()
        await read(staying, "b")
        await read(staying, "a")
        with pytest.raises(HostFailed, check=transcribed(2)):
            await read(staying, "a")
        assert await rig.value("t.about")


async def test_a_package_that_does_not_load_says_where(rig, tmp_path):
    await rig.described(PIN)
    rig.unpacked = unpacked(tmp_path / "broken", "\nimport uvloop")
    error = (await rig.run("t.about")).error
    assert error.code == "host_not_started"
    assert error.message == transcribed("No module named 'uvloop'", "t/__init__.py:2")
    rig.pool.submit(
        [frame := msgspec.structs.replace(rig.frame("t.about"), size=ResourceSize(100, 256 << 20))]
    )
    assert (await rig.result(key_of(frame))).error.code == "host_not_started"
    with pytest.raises(HostFailed, check=transcribed()):
        await rig.hosts.describe(unpacked(tmp_path / "library", "", has_steps=False), "t", "1.0.0")


@pytest.mark.parametrize("kills", [2, 100])
async def test_a_task_waits_for_a_few_more_starts_if_its_package_is_killed_while_it_loads(
    rig, tmp_path, kills
):
    await rig.described(PIN)
    starts = tmp_path / "starts"
    killer = f"""
import os
with open({str(starts)!r}, "a") as starts:
    starts.write(".")
if os.path.getsize(starts.name) <= {kills}:
    os.kill(os.getpid(), 9)
"""
    rig.unpacked = unpacked(tmp_path / "killed", rig.source + killer)
    if kills == 2:
        assert await rig.value("t.about")
    else:
        error = (await rig.run("t.about")).error
        assert (error.code, "SIGKILL" in error.message, starts.read_text()) == (
            "host_not_started",
            True,
            "." * 5,
        )


async def test_a_password_with_a_quote_is_redacted_from_a_json_message(rig):
    rig.change(password='an"other-one')
    source = PackageTrigger(PIN, "t.quoting", "shop", "refund", ECHO)
    async with rig.hosts.read(source, TriggerReadOptions("", None, TriggerContext())) as reading:
        assert (await reading.take())[0].value == f'["{HIDDEN}"]'


async def test_a_trigger_prefetches_events_and_the_node_acknowledges_them(rig):
    source = PackageTrigger(PIN, "t.numbers", "shop", "refund", ECHO)
    assert await rig.hosts.partitions(source) == ["5a", "5b"]
    async with rig.hosts.read(source, TriggerReadOptions("5a", "1", TriggerContext(prefetch=2))) as reading:
        await until(lambda: len(reading._received) == 2, timeout_s=20)
        assert [each.position for each in await reading.take()] == ["2", "3"]
        assert rig.heard == []
        await reading.acknowledge(2)
        assert rig.heard == ["ack 2", "ack 3"]
        await until(lambda: len(reading._received) == 2, timeout_s=20)
        secret, broken = await reading.take()
        assert (secret.value, broken.value, broken.problem) == (HIDDEN, None, transcribed("object"))
        await reading.acknowledge(1)
        assert await reading.take() == []
        await reading.acknowledge(1)
    async with rig.hosts.read(source, TriggerReadOptions("5a", None, TriggerContext(prefetch=1))) as reading:
        await reading.take()
        rig.change(password="another-one")
        with pytest.raises(HostFailed, check=transcribed()):
            await reading.take()


async def test_a_trigger_that_blocks_its_host_fails(rig, monkeypatch):
    for name in ("silent_s_max", "CHECK_INTERVAL_S"):
        monkeypatch.setattr(f"node.worker.hosts.manager.{name}", 0.05)
    async with rig.hosts.read(
        PackageTrigger(PIN, "t.stuck", "shop", "w", {}), TriggerReadOptions("", None, TriggerContext())
    ) as reading:
        with pytest.raises(HostFailed, check=transcribed()):
            await reading.take()


async def test_a_trigger_cannot_store_a_secret_as_a_position_partition_or_id(rig):
    source = PackageTrigger(PIN, "t.pages", "shop", "refund", ECHO)
    with pytest.raises(HostFailed, check=transcribed()):
        await rig.hosts.partitions(source)
    async with rig.hosts.read(source, TriggerReadOptions("", None, TriggerContext())) as reading:
        assert PASSWORD not in repr(await reading.take())
        with pytest.raises(HostFailed, check=transcribed()):
            await reading.take()


@needs_sandbox
@pytest.mark.parametrize("host", ["127.0.0.1", "echo.test"])
async def test_a_sandboxed_host_reuses_permitted_connections_and_reaches_nothing_else(rig, host):
    await rig.pool.sandboxes.probe()
    rig.change(host=host)
    place = f'Host::"{host}:{rig.port}"'
    rig.rules = f'permit (principal in Workflow::"refund", action == Action::"connect", resource == {place});'
    assert [await rig.value("t.say", data={"text": each, **ECHO}) for each in "ab"] == ["a", "b"]
    assert (rig.accepted, rig.pool.stats().walled) == (1, 1)
    assert not (await rig.value("t.about"))["may_write"]
    rig.rules = rig.rules.replace("refund", "other")
    await until(lambda: rig.closed == 1, timeout_s=20)
    error = (await rig.run("t.say", data={"text": "c", **ECHO})).error
    assert error.message.replace(f"{host}:{rig.port}", "<host>") == transcribed("refund/it", "<host>")
    assert (await rig.run("t.dial", data={"port": rig.port})).error.type == "ConnectionRefusedError"
    with pytest.raises(HostFailed) as refused:
        await rig.hosts.test(PIN, rig.echo)
    assert str(refused.value).replace(f"{host}:{rig.port}", "<host>") == transcribed()
    assert rig.accepted == 1


@asynccontextmanager
async def sandboxed(folder, **settings):
    async with running(folder, language=Settings(allow_localhost=True), **settings) as rig:
        await rig.pool.sandboxes.probe()
        rig.rules = (
            f'permit (principal, action == Action::"connect", resource == Host::"127.0.0.1:{rig.port}");'
        )
        yield rig


@needs_sandbox
async def test_a_network_connection_of_a_sandboxed_step_outlives_its_attempt(tmp_path):
    async with sandboxed(tmp_path) as rig:
        assert [await rig.value("t.reuse", data={"port": rig.port}) for _ in range(2)] == ["a\n"] * 2
        assert rig.accepted == 1


@needs_sandbox
async def test_a_removed_package_loses_its_sandbox_and_a_broken_one_fails_its_step(tmp_path):
    async with sandboxed(tmp_path) as rig:
        key = await rig.waiting("sleeps")
        await rig.hosts.forget(PIN)
        assert (await rig.outcome(key)).lost.code == "runner_replaced"
        rig.unpacked = unpacked(tmp_path / "broken", "import uvloop")
        error = (await rig.run("t.about")).error
        assert (error.code, "uvloop" in error.message) == ("host_not_started", True)


@needs_sandbox
@pytest.mark.slow
async def test_sandboxed_steps_that_wait_or_block_get_more_runners_than_slots(tmp_path):
    async with sandboxed(tmp_path, loop_stall_s_max=600.0) as rig:
        for _ in range(3):
            await rig.waiting("", step="t.finish")
        blocked = await rig.waiting("blocks")
        await until(lambda: any(each.is_io and each.is_slow for each in rig.pool.sandboxes.runners()))
        assert await rig.value("t.about")
        assert blocked not in rig.outcomes


@needs_sandbox
@pytest.mark.slow
async def test_an_overdue_sandboxed_step_does_not_put_other_writes_in_doubt(tmp_path):
    async with sandboxed(tmp_path, loop_stall_s_max=0.5, host_stop_grace_s=600.0) as rig:
        beside, overdue = await rig.waiting("sleeps"), await rig.waiting("ignores", deadline_s=0.1)
        await until(lambda: any(each.is_worn for each in rig.pool.sandboxes.runners()))
        rig.pool.cancel(*beside)
        assert (await rig.result(beside)).error.code == "cancelled"
        assert (await rig.result(overdue)).error.code == "timeout"


@needs_sandbox
@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives runners another user")
async def test_a_host_runs_as_the_runner_user_and_loads_its_package_from_a_private_directory(tmp_path):
    nobody = find_runner_user("nobody")
    tmp_path.chmod(0o700)
    async with running(tmp_path, user=nobody) as rig:
        assert (await rig.value("t.about"))["uid"] == nobody.uid
        await rig.pool.sandboxes.probe()
        if rig.pool.sandboxes.unavailable_reason:
            pytest.skip(f"no walls for another user: {rig.pool.sandboxes.unavailable_reason}")
        rig.rules = 'permit (principal, action == Action::"connect", resource == Host::"echo.test:7");'
        assert (await rig.value("t.about"))["uid"] == nobody.uid
