"""Tests how a pool shares and schedules sandboxed runners, and what happens to their tasks."""

from __future__ import annotations

import json
import os
import pwd
import sys
from pathlib import Path

import pytest

from node.features.secrets.store import StoreUnavailable
from node.language.steps.base import NamedClient
from node.values.references import manifest_of, object_path
from node.values.runner_payloads import RunnerPayloads
from node.worker.http_steps.proxies import Proxies
from node.worker.sandbox import sandboxed_runner, slot_allocator
from node.worker.sandbox.builder import has_per_namespace_nproc
from node.worker.supervision.runner_user import RunnerUser
from tests.process.worker_pool import is_alive, key_of
from tests.support.rigs.sandbox_rig import SANDBOX_POLICY, needs_sandbox, sandboxed_pool
from tests.transcripts import transcribed
from tests.waiting import until

pytestmark = needs_sandbox

FOR_PAYROLL = (
    'permit (principal in Workflow::"payroll", action == Action::"connect", resource == Host::"a.org:25");'
)


async def test_a_step_cannot_read_the_tmp_of_another_tenant_or_of_the_machine(tmp_path):
    async with sandboxed_pool(wall_tmp_bytes_max=1024 * 1024) as pool:
        assert await pool.evaluate("Path('/tmp/orders').write_text('ours')", tenant="shop") == 4
        assert await pool.evaluate("Path('/tmp/orders').read_text()", tenant="bank") == "ENOENT"
        assert await pool.evaluate("Path('/tmp/orders').read_text()", tenant="shop") == "ours"
        assert await pool.evaluate(f"os.stat('{tmp_path}')") == "ENOENT"
        for place in ("/tmp", "/dev/shm"):
            assert await pool.evaluate(f"Path('{place}/big').write_bytes(bytes(2 << 20))") == "ENOSPC"


async def test_a_sandboxed_runner_can_import_the_formats_on_first_use():
    async with sandboxed_pool() as pool:
        module = "__import__('node.language.v2.formats.yaml_writing', fromlist=['write_yaml'])"
        assert await pool.evaluate(f"{module}.write_yaml(['a'])") == "- a\n"


async def test_a_runner_is_stopped_before_its_slot_serves_other_permissions():
    async with sandboxed_pool(walled_runners_max=1, walled_reserve=1) as pool:
        pool.rules += FOR_PAYROLL
        first = await pool.value("whoami", workflow="refund")
        assert first["is_walled"]
        assert await pool.value("whoami", workflow="invoice") == first, "their rights are the same"
        (runner,) = pool.pool.sandboxes.runners()
        pid = runner.process.pid
        # The shared runner, this one, and a spare.
        await until(lambda: pool.pool.stats().runners_started == 3)
        assert await pool.value("whoami", workflow="payroll") != first
        assert not is_alive(pid)
        assert (pool.pool.stats().walled, pool.pool.stats().runners_lost) == (1, 0)


async def test_a_busy_permission_set_yields_its_runner_to_a_waiting_one(monkeypatch):
    monkeypatch.setattr(slot_allocator, "TIME_SLICE_S", 0.05)
    async with sandboxed_pool(walled_runners_max=1) as pool:
        many = [pool.submit("whoami", data={"sleep_s": 0.01}, tenant="busy") for _ in range(3000)]
        await pool.outcome(many[0])
        assert (await pool.value("await_whoami", tenant="modest"))["is_walled"]
        done = len(pool.outcomes)
        await pool.until(lambda: len(pool.outcomes) > done)
        assert many[-1] not in pool.outcomes
        assert not any(outcome.lost for outcome in pool.outcomes.values())


async def test_waiting_tasks_use_the_policies_in_effect_when_they_start():
    async with sandboxed_pool(cpu_tasks_max=1) as pool:
        for before, after in (("", SANDBOX_POLICY), (SANDBOX_POLICY, "")):
            pool.rules = before
            await pool.value("whoami")
            running, waiting = pool.frame("whoami"), pool.frame("whoami")
            pool.pool.submit([running, waiting])
            pool.rules = after
            assert await pool.is_walled(key_of(running)) == bool(before)
            assert await pool.is_walled(key_of(waiting)) == bool(after)
        # No task will have those permissions again.
        await until(lambda: not pool.pool.stats().walled, timeout_s=20)


async def test_cancellation_timeout_and_death_are_reported_as_for_shared_runners():
    async with sandboxed_pool(loop_stall_s_max=0.0, slots=1) as pool:
        await pool.value("whoami", tenant="first")
        waiting = pool.submit("whoami")
        assert pool.pool.running() == [waiting]
        pool.pool.cancel(*waiting)
        assert (await pool.result(waiting)).error.code == "cancelled"
        slow = await pool.run("whoami", data={"sleep_s": 60}, deadline_s=0.05, tenant="first")
        assert slow.error.code == "timeout"
        dies = pool.frame("evaluate", data={"code": "os.kill(os.getpid(), 11)"})
        pool.pool.submit([dies, behind := pool.frame("whoami", data={"sleep_s": 0.001})])
        lost = (await pool.outcome(key_of(dies))).lost
        assert (lost.code, lost.started, lost.at_fault) == ("runner_died", True, True)
        assert "SIGSEGV" in lost.reason
        assert await pool.is_walled(key_of(behind))
        running = pool.submit("whoami", data={"sleep_s": 60})
        await until(lambda: pool.pool.stats().running_cpu == 1)
        await pool.pool.close()
        assert pool.outcomes[running].lost.code == "pool_closed"


async def test_runner_claims_about_plans_and_its_shared_page_are_not_trusted():
    async with sandboxed_pool(loop_stall_s_max=0.0) as pool:
        frame = pool.frame("whoami")
        pool.pool.submit([frame])
        await pool.outcome(key_of(frame))
        outbox = (
            "from node.worker.python_steps.user_steps import current_attempt\n"
            "outbox = current_attempt.get()._outbox\n"
        )
        plan = f"m.FromPlan({frame.task.plan_hash!r}, [m.SegmentKind(False, 'it', 'whoami', 1, 1)])"
        await pool.evaluate(f"{outbox}import node.worker.messages as m\noutbox.send({plan})")
        assert (await pool.value("whoami"))["is_walled"], "the plan has a Python step still"
        page = "next(each for each in Path('/proc/self/fd').iterdir() if 'memfd' in str(each.resolve()))"
        assert await pool.evaluate(f"os.truncate({page}, 0)") == "EPERM"
        hides = f"import time\nopen({page}, 'r+b', 0).write(bytes(8))\ntime.sleep(60)"
        assert (await pool.run("evaluate", data={"code": hides}, deadline_s=0.2)).error.code == "timeout"


async def test_a_runner_has_no_credentials_and_no_big_values_but_those_of_its_task(tmp_path):
    (tmp_path / "outbox").mkdir()
    value = b"\xa5hello"
    manifest = manifest_of([value], "shop")
    for digest, content in ((manifest.reference.hash, manifest.encoded()), (manifest.chunks[0], value)):
        object_path(tmp_path / "objects", digest).parent.mkdir(parents=True, exist_ok=True)
        object_path(tmp_path / "objects", digest).write_bytes(content)
    assert RunnerPayloads(tmp_path).read_object(manifest.chunks[0]) == value
    async with sandboxed_pool(
        payload_dir=str(tmp_path),
        http_clients={"bank": NamedClient("https://bank.example", {"Authorization": "hunter2"})},
        proxies=Proxies(http="http://me:hunter2@proxy.example"),
    ) as pool:
        attempt = "from node.worker.python_steps.user_steps import current_attempt\nattempt = current_attempt.get()\n"
        told = await pool.evaluate(
            attempt + "[attempt._settings.http_clients, attempt._settings.proxies.http]"
        )
        assert told == [{}, ""]
        read = (
            attempt + "from node.worker.sandbox.payload_client import SandboxPayloadClient\n"
            "SandboxPayloadClient(attempt._outbox).read_object({!r})"
        )
        for digest in (manifest.reference.hash, manifest.chunks[0]):
            result = await pool.run("evaluate", data={"code": read.format(digest)})
            assert result.error.message == transcribed()


async def test_a_node_without_a_sandbox_returns_sandboxed_tasks_unstarted(monkeypatch):
    monkeypatch.setenv("PATH", "/nowhere")
    async with sandboxed_pool() as pool:
        lost = (await pool.outcome(pool.submit("whoami"))).lost
        assert (lost.code, lost.started) == ("not_taken", False)
        assert lost.reason == transcribed("bubblewrap")
        assert await pool.value("number", data={"value": 1}) is not None, "built-in steps need none"


async def test_a_module_that_does_not_load_in_the_sandbox_reports_why(tmp_path, monkeypatch):
    (tmp_path / "rates.csv").touch()
    (tmp_path / "with_rates.py").write_text(
        f"import tests.process.sandbox_steps\nopen('{tmp_path}/rates.csv')"
    )
    monkeypatch.syspath_prepend(tmp_path)
    async with sandboxed_pool(load=("with_rates",)) as pool:
        lost = (await pool.outcome(pool.submit("whoami"))).lost
        assert not lost.started
        assert "rates.csv" in lost.reason
        assert "--sandbox-read" in lost.reason


async def test_a_failed_write_is_not_rerun_because_an_earlier_step_missed_a_secret():
    asked = []

    async def late_at_first(visit, step, name):
        asked.append(name)
        if len(asked) == 1:
            raise StoreUnavailable("the store is away")
        return "seven"

    nodes = [
        {"id": "rate", "type": "secret_or_none", "data": {}},
        {"id": "pay", "type": "declined", "data": {}},
    ]
    definition = json.dumps({"language": 2, "nodes": nodes, "edges": [{"source": "rate", "target": "pay"}]})
    async with sandboxed_pool() as pool:
        pool.rules = ""
        pool.door.register_provider("secret", late_at_first)
        assert (await pool.run("", definition=definition.encode())).error.node == "pay"
        assert [line.text for line in pool.logs] == ["paying"]


async def test_a_forked_child_that_leaves_its_step_exits_without_reporting_a_result():
    async with sandboxed_pool() as pool:
        code = (
            "import sys\nchild = os.fork() or sys.exit(3)\nos.waitstatus_to_exitcode(os.waitpid(child, 0)[1])"
        )
        assert await pool.evaluate(code) == 3


async def test_a_thread_that_prints_without_end_does_not_fill_the_log_of_the_node():
    async with sandboxed_pool() as pool:
        await pool.evaluate(
            "import threading\n"
            "thread = threading.Thread(target=lambda: [print('x' * 8000) for _ in range(300)])\n"
            "[thread.start(), thread.join()]"
        )
        assert 0 < len(pool.logs) < 150
        assert [line.text for line in pool.logs if line.text.strip("x")] == [transcribed()]


async def test_a_runner_that_does_not_read_its_responses_is_replaced(monkeypatch):
    monkeypatch.setattr(sandboxed_runner, "_UNREAD_BYTES_MAX", 1000)
    code = """
import node.worker.messages as m, threading
from node.worker.python_steps.user_steps import current_attempt
outbox = current_attempt.get()._outbox
type(outbox.broker_client).on_response = lambda *_: threading.Event().wait()
[outbox.send(m.FromBrokerRequest(0, number, "it", "secret", "a")) for number in range(20_000)].clear()
"""
    async with sandboxed_pool() as pool:
        lost = (await pool.outcome(pool.submit("evaluate", data={"code": code}))).lost
        assert lost is not None
        assert lost.reason == transcribed()


async def test_sandboxed_processes_are_limited_in_number_and_killed_first_when_memory_runs_out():
    if not has_per_namespace_nproc(os.uname().release):
        pytest.skip("this kernel counts all processes of a user together")
    code = """
import contextlib, subprocess
started = []
with contextlib.suppress(BlockingIOError):
    while len(started) < 40:
        started.append(subprocess.Popen(["sleep", "60"]))
[len(started), int(Path("/proc/self/oom_score_adj").read_text())]
"""
    async with sandboxed_pool(user=nobody() if os.geteuid() == 0 else None, wall_processes_max=20) as pool:
        for tenant in ("shop", "bank"):  # Each tenant has its own limit.
            started, score = await pool.evaluate(code, tenant=tenant)
            assert 10 < started < 20
            assert score == 1000


def nobody() -> RunnerUser:
    if not all(
        each.stat().st_mode & 1
        for path in (__file__, sys.executable)
        for each in Path(path).resolve().parents
    ):
        pytest.skip("nobody cannot read this checkout")
    found = pwd.getpwnam("nobody")
    return RunnerUser("nobody", found.pw_uid, found.pw_gid, "/")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")
async def test_sandboxed_steps_also_run_as_the_runner_user():
    user = nobody()
    async with sandboxed_pool(user=user) as pool:
        code = "import getpass\n[os.getuid(), getpass.getuser(), Path('/tmp/mine').write_text('x')]"
        assert await pool.evaluate(code) == [user.uid, "nobody", 1]
        assert os.stat(f"/proc/{pool.pool.sandboxes.runners()[0].process.pid}").st_uid == user.uid
