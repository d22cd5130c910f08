"""Tests the lifecycle of a real node: start, stop, kill, restart, startup errors and a full disk."""

from __future__ import annotations

import json
import re
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.support.system.small_disk import fill, mounted
from tests.transcripts import transcribed
from thaiyyal.client import ApiError, RetrySettings, SyncClient, Unreachable

ORDER = (Path(__file__).parents[3] / "examples" / "order.json").read_text()
NUMBER = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}]}


def delayed(duration: str) -> dict[str, object]:
    return {
        "nodes": [
            {"id": "a", "type": "number", "data": {"value": 20}},
            {"id": "wait", "type": "delay", "data": {"duration": duration}},
            {"id": "sum", "type": "expression", "data": {"expression": "node.a + 1"}},
        ],
        "edges": [{"source": "a", "target": "wait"}, {"source": "wait", "target": "sum"}],
    }


@pytest.mark.smoke
def test_a_node_runs_the_example_and_shuts_down_cleanly(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process:
        with process.client() as client:
            assert client.run(ORDER).final_output["values"][0] == 566.1
        assert process.stop() == 0
        names = [event["event"] for event in process.events()]
        assert names.index("node.stopping") < names.index("gossip.left") < names.index("node.stopped")
        assert names[-1] == "node.stopped"
        for line in process.log_text().splitlines():
            assert {"time", "level", "event", "msg"} <= json.loads(line).keys()
        assert "Traceback" not in process.log_text()


def test_sigint_stops_a_node_with_status_0(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process:
        assert process.stop(signal.SIGINT) == 0


def test_a_service_manager_hears_of_start_reload_and_stop(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(30)

        def wait_word(word: str) -> None:
            while word not in manager.recv(4096).decode().split("\n"):
                pass

        env = {"NOTIFY_SOCKET": manager.getsockname()}
        with node(tmp_path / "data", "--slots", "1", env=env) as process:
            wait_word("READY=1")
            assert process.process is not None
            process.process.send_signal(signal.SIGHUP)
            wait_word("RELOADING=1")
            wait_word("READY=1")
            assert process.stop() == 0
            wait_word("STOPPING=1")


def test_a_node_that_is_asked_to_stop_ends_event_streams_at_once(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process, process.client(attempts_max=1) as client:
        execution = client.start(delayed("1h"))
        events = client.events(execution.id)
        assert next(events).type == "execution_accepted"
        began = time.monotonic()
        assert process.stop() == 0
        assert time.monotonic() - began < 4
        with pytest.raises(Unreachable):
            list(events)


@pytest.mark.smoke
def test_acknowledged_executions_survive_kill_9_and_continue(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process:
        with process.client() as client:
            done = client.run(NUMBER)
            waiting = [client.start(delayed("1500ms"), tags={"n": str(number)}) for number in range(20)]
            client.register_workflow(NUMBER, workflow_id="kept")
        process.kill()
        process.start()
        with process.client() as client:
            assert client.get(done.id).final_output == 5
            assert client.get_workflow("kept").payload == NUMBER
            for number, started in enumerate(waiting):
                ended = client.wait(started.id, timeout_s=30)
                assert (ended.status, ended.final_output, ended.tags) == ("completed", 21, {"n": str(number)})
                types = [event.type for event in client.history(started.id)]
                assert types.count("execution_completed") == 1
            assert len(client.list(limit=100).executions) == 21


@pytest.mark.smoke
def test_a_start_repeated_under_its_key_after_kill_9_is_the_same_execution(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process:
        with process.client() as client:
            first = client.start(delayed("100ms"), idempotency_key="order-1")
        process.kill()
        process.start()
        with process.client() as client:
            again = client.start(delayed("100ms"), idempotency_key="order-1")
            assert (again.id, again.deduplicated) == (first.id, True)
            assert len(client.list().executions) == 1
            with pytest.raises(ApiError) as caught:
                client.start(NUMBER, idempotency_key="order-1")
            assert (caught.value.status, caught.value.code) == (422, "conflict")


@pytest.mark.smoke
def test_a_second_node_on_the_same_data_is_refused_and_names_the_first(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as first:
        second = NodeProcess(tmp_path / "data", "--slots", "1")
        second.log_path = tmp_path / "second.log"
        second.launch()
        assert second.wait() == 5
        [line] = second.log_text().splitlines()
        assert re.search(rf"\bpid {first.pid}\b", line)
        with first.client() as client:
            assert client.run(NUMBER).final_output == 5
    third = NodeProcess(tmp_path / "data", "--slots", "1")
    third.start()
    third.kill()


def test_a_port_in_use_gives_a_one_line_error(tmp_path: Path) -> None:
    with node(tmp_path / "one", "--slots", "1") as first:
        second = NodeProcess(tmp_path / "two", "--slots", "1")
        second.launch(api=first.address.removeprefix("http://"))
        assert second.wait() == 5
        [line] = second.log_text().splitlines()  # The node fails before it founds or joins a cluster.
        assert line.replace(first.address.rpartition(":")[2], "<port>") == transcribed("<port>", "--api")


def test_an_unusable_data_directory_gives_a_one_line_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    process = NodeProcess(tmp_path / "file" / "data", "--slots", "1")
    process.log_path = tmp_path / "log"
    process.launch()
    assert process.wait() == 2
    [line] = process.log_text().splitlines()
    assert line == transcribed()


@pytest.mark.smoke
def test_a_damaged_log_stops_the_node_with_a_one_line_error(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process:
        with process.client() as client:
            for _ in range(20):
                client.run(NUMBER)
        process.kill()
        segment = max((tmp_path / "data" / "raft" / "journal").glob("*.seg"))
        content = bytearray(segment.read_bytes())
        used = len(content.rstrip(b"\0"))
        content[used // 2] ^= 0xFF
        segment.write_bytes(content)
        process.launch()
        assert process.wait() == 6
        error = process.log_text().rpartition("\nError: ")[2]
        assert str(segment) in error.splitlines()[0]
        assert f"cluster remove {(tmp_path / 'data' / 'node_id').read_text().strip()}" in error
        assert "Traceback" not in process.log_text()


def test_a_broken_module_gives_a_one_line_error(tmp_path: Path) -> None:
    process = NodeProcess(tmp_path / "data", "--slots", "1", "--load", "no.such.module")
    process.launch()
    assert process.wait() == 2
    assert process.log_text().splitlines()[-1] == transcribed("no.such.module")


def test_the_log_and_doctor_warn_about_steps_without_a_sandbox(
    tmp_path: Path,
) -> None:
    module = "tests.process.logging_steps"
    with node(tmp_path / "data", "--slots", "1", "--load", module) as process:
        [said] = [event for event in process.events() if event["event"] == "steps.without_walls"]
        told = json.loads(run_cli("doctor", "--json", node=process).stdout)
        me = process.request("GET", "/v1/status")
    assert said["modules"] == me["modules"] == [module]
    findings = {finding["check"]: finding for finding in told["findings"]}
    assert findings["python steps"]["text"].endswith(f"{me['node_id']} ({module})")
    assert me["python"]["version"] in findings["python"]["text"]


def test_a_node_is_alive_before_it_is_ready_and_says_so(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process, process.client() as client:
        status = client.status()
    assert status["ready"] is True
    assert status["raft"]["role"] == "leader"
    assert status["runners"]["runners_ready"] == 1


@pytest.mark.smoke
def test_cancel_of_a_waiting_execution_is_durable(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as process:
        with process.client() as client:
            execution = client.start(delayed("1h"))
            client.cancel(execution.id, reason="enough")
        process.kill()
        process.start()
        with process.client() as client:
            assert client.wait(execution.id, timeout_s=10).status == "cancelled"


# --- a full disk ------------------------------------------------------------------------------------------


@pytest.fixture
def small_disk() -> Iterator[Path]:
    """Mount a 192 MiB file system, which fits two log segments."""
    with mounted("192m") as disk:
        yield disk


def run_when_disk_has_space(client: SyncClient) -> str:
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        try:
            return client.run(NUMBER).id
        except ApiError as error:
            if error.status != 507:
                raise
        time.sleep(0.05)
    raise AssertionError("the node has not recovered")


def test_a_full_disk_refuses_starts_with_507_loses_nothing_and_recovers(
    small_disk: Path, tmp_path: Path
) -> None:
    quick = RetrySettings(attempts_max=1)
    process = NodeProcess(small_disk / "data", "--slots", "1")
    process.log_path = tmp_path / "node.log"
    process.start()
    try:
        with SyncClient(process.address, retry=quick) as client:
            acknowledged = [client.run(NUMBER).id]
            ballast = fill(small_disk)
            refused = None
            for _ in range(5000):
                try:
                    started = client.start({**NUMBER, "_padding": "x" * 20_000})
                except ApiError as error:
                    refused = error
                    break
                acknowledged.append(started.id)
            assert refused is not None
            assert (refused.status, refused.code) == (507, "storage_full"), refused
            assert refused.what_to_do
            assert client.get(acknowledged[0]).status == "completed"

            ballast.unlink()
            acknowledged.append(run_when_disk_has_space(client))
        process.kill()
        process.start()
        with SyncClient(process.address, retry=quick) as client:
            for execution_id in acknowledged:
                assert client.wait(execution_id, timeout_s=20).status == "completed"
    finally:
        if process.process is not None and process.process.poll() is None:
            process.kill()
