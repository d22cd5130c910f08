"""Tests the environment of a step inside the sandbox of a real node."""

from __future__ import annotations

import os
import signal
import socket
import ssl
from pathlib import Path

import pytest

from benchmarks.harness.report import children_of
from tests.process.worker_pool import is_alive
from tests.support.rigs.access_broker_rig import access_broker_node, one_step, put_rules, run
from tests.support.rigs.sandbox_rig import SANDBOX_POLICY, STEPS, needs_sandbox
from tests.waiting import until

pytestmark = needs_sandbox


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    """Return a folder that the sandbox may read and write. The node's own files in it must still be hidden."""
    found = tmp_path_factory.mktemp("walls")
    (found / "rates.csv").write_text("1,2")
    (found / "out").mkdir()
    return found


@pytest.fixture(scope="module")
def served(place):
    with access_broker_node(
        place, STEPS, "--slots", "1", "--sandbox-read", str(place), "--sandbox-write", str(place)
    ) as running:
        put_rules(running, SANDBOX_POLICY)
        yield running


def evaluate(served, code, workflow="look"):
    found = run(served, workflow, one_step("it", "evaluate", code=code))
    assert found["status"] == "completed", found["error"]
    return found["final_output"]


def test_a_step_cannot_read_the_data_directory_or_the_key_beside_it(served, place):
    assert evaluate(served, f"Path('{place}/rates.csv').read_text()") == "1,2"
    assert evaluate(served, f"os.listdir('{place}/data')") == "ENOENT"
    assert evaluate(served, f"Path('{place}/master.key').read_text()") == "ENOENT"
    opened = evaluate(served, "[os.path.realpath(each) for each in Path('/proc').glob('[0-9]*/fd/*')]")
    assert not [each for each in opened if str(place) in each]


def test_a_step_cannot_read_the_memory_of_its_node_nor_see_its_process(served):
    assert evaluate(served, f"open('/proc/{served.pid}/mem', 'rb').read(1)") == "ENOENT"
    assert evaluate(served, f"os.kill({served.pid}, 0)") == "ESRCH"
    assert evaluate(served, "sorted(name for name in os.listdir('/proc') if name.isdigit())") == ["1", "2"]


def test_the_system_is_read_only_and_has_no_homes_and_no_sockets(served):
    for path in ("/usr/new", "/etc/new", "/new", "/dev/new", os.path.join(os.path.dirname(__file__), "new")):
        assert evaluate(served, f"open('{path}', 'w')") == "EROFS"
    for path in ("/run", "/var/run", "/etc/shadow", os.path.expanduser("~/.ssh"), f"{os.getcwd()}/README.md"):
        assert evaluate(served, f"os.stat('{path}')") == "ENOENT"
    assert evaluate(served, "os.statvfs('/proc/sys').f_flag & os.ST_RDONLY")
    assert evaluate(served, "Path('/dev/null').write_text('gone')") == 4
    assert os.geteuid() or evaluate(served, "os.statvfs('/dev/null').f_flag & os.ST_RDONLY")


def test_a_step_has_no_capabilities_and_gets_none(served):
    status = evaluate(served, "Path('/proc/self/status').read_text()").splitlines()
    assert {line.split()[1] for line in status if line.startswith("Cap")} == {"0000000000000000"}
    new_user_namespace = "import subprocess, sys\nsubprocess.call([sys.executable, '-S', '-c', {!r}])"
    assert evaluate(
        served, new_user_namespace.format("import ctypes as c; 1 / ~c.CDLL(None).unshare(1 << 28)")
    )
    assert evaluate(served, "Path('/tmp/x').touch()\nos.chmod('/tmp/x', 0o4755)") == "EPERM"


def test_common_system_facilities_are_available(served):
    code = """
import getpass, multiprocessing, socket, ssl, subprocess, zoneinfo
multiprocessing.Lock()
zoneinfo.ZoneInfo("Asia/Kolkata"), getpass.getuser(), socket.gethostbyname(socket.gethostname())
Path.home().joinpath("note").write_text("mine")
[subprocess.check_output(["sh", "-c", "cat ~/note"], text=True), len(ssl.create_default_context().get_ca_certs())]
"""
    assert evaluate(served, code) == ["mine", len(ssl.create_default_context().get_ca_certs())]


def test_the_network_is_loopback_only_with_a_resolver_and_the_permitted_ports(served):
    with socket.create_server(("127.0.0.1", 0)) as outside:
        code = f"import socket\nsocket.create_connection({outside.getsockname()})"
        assert evaluate(served, code) == "ECONNREFUSED"
    assert evaluate(served, "import socket\n[name for _, name in socket.if_nameindex()]") == ["lo"]
    assert evaluate(served, "import socket\nsocket.socket(socket.AF_INET6)") == "EAFNOSUPPORT"
    code = "import socket\nsocket.getaddrinfo('example.org', 443, socket.AF_INET, flags=socket.AI_ADDRCONFIG)[0][4][0]"
    assert evaluate(served, code).startswith("127.")
    assert evaluate(served, "import socket\nsocket.socket().bind(('0.0.0.0', 443))") == "EADDRINUSE"


def test_big_values_get_in_and_out(served):
    size = 3 * 1024 * 1024
    workflow = one_step("make", "make_big", size=size)
    workflow["nodes"].append({"id": "measure", "type": "measure_big", "data": {}})
    workflow["edges"].append({"source": "make", "target": "measure"})
    assert run(served, "big", workflow)["final_output"] == {"size": size, "kinds": ["a", "b"]}


def test_a_step_writes_only_to_folders_that_both_its_policies_and_the_node_allow(served, place, tmp_path):
    (place / "out" / "link").symlink_to(place / "data")
    folders = [place / "out/new/deep", place / "data/payloads", place / "out/link", tmp_path]
    permit = 'permit (principal in Workflow::"{}", action == Action::"write", resource in Folder::"{}");\n'
    rules = [permit.format("export", each) for each in folders]
    put_rules(served, SANDBOX_POLICY + "".join(rules) + permit.format("all", place))
    code = f"[os.path.isdir(each) and os.access(each, os.W_OK) for each in {list(map(str, folders[1:]))}]"
    assert evaluate(served, code, "export") == [False, False, False]
    assert evaluate(served, f"os.listdir('{place}/data')", "all") == "ENOENT"
    write = f"Path('{folders[0]}/report').write_text('done')"
    assert evaluate(served, write, "export") == 4
    assert (folders[0] / "report").read_text() == "done"
    assert evaluate(served, write) == "EROFS", "the rule is about another workflow"
    opened = evaluate(served, "[each.is_dir() for each in Path('/proc').glob('[0-9]*/fd/*')]", "export")
    assert not any(opened), "the descriptor of a folder would lead out of the wall"


async def test_all_sandboxed_processes_die_with_the_node(served):
    evaluate(served, "import subprocess\nsubprocess.Popen(['sleep', '600'], start_new_session=True).pid")
    family = children_of(served.pid)
    for pid in family:
        family += children_of(pid)
    assert "sleep\n" in [Path(f"/proc/{pid}/comm").read_text() for pid in family if is_alive(pid)]
    os.kill(served.pid, signal.SIGKILL)
    await until(lambda: not any(map(is_alive, family)), timeout_s=20)
