"""Tests the released single-file executable on a Debian root without Python (`debootstrap --variant=minbase`).

These tests run only in soak runs. Set `THAIYYAL_BARE_ROOT` to copy an existing root instead of building one.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.process.single_node.test_examples import EXAMPLES, NAMES, SHORT, SIGNALS
from tests.support.nodes import single_file
from tests.support.nodes.node_process import ROOT, NodeProcess
from tests.support.rigs.access_broker_rig import one_step

pytestmark = [
    pytest.mark.shard("bare-machine"),
    pytest.mark.needs("debootstrap"),
    pytest.mark.slow,
    pytest.mark.timeout(1800),
]
FILE = f"./{single_file.NAME}"
ENTER = """root=$1; shift
mount -t proc proc "$root/proc" && mount --rbind /dev "$root/dev" && exec chroot "$root" "$@"
"""
SERVICES = """
from examples.services import Services
with Services(0) as services:
    services.gone.clear()
    print(services.clients().replace("\\n", " "), flush=True)
    services.serve_forever()
"""
TOTAL = """
@step_type("total", effect="read")
def total():
    import pandas
    return int(pandas.Series([1, 2, 3]).sum())
"""


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, stdin=subprocess.DEVNULL)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def build(folder: Path) -> Path:
    run(sys.executable, ROOT / "deploy" / "dist.py", "--only-file", "--to", folder)
    return folder / single_file.NAME


@pytest.fixture(scope="module")
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(tmp_path_factory.mktemp("dist"))


@pytest.fixture(scope="module")
def root(file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Create a root with the executable, the steps and installable packages in the home directory of user 1000."""
    made = os.environ.get("THAIYYAL_BARE_ROOT")
    if os.geteuid() != 0 or not (made or shutil.which("debootstrap")):
        pytest.skip("an empty root needs root, and debootstrap")
    root = tmp_path_factory.mktemp("bare") / "root"
    if made:
        run("cp", "-a", made, root)
    else:
        run("unshare", "--mount", "debootstrap", "--variant=minbase", "bookworm", root)
    assert not list(root.glob("usr/bin/python*"))
    home = root / "home" / "ann"
    home.mkdir()
    shutil.copy(file, home)
    (home / "own_steps.py").write_text(single_file.STEPS + TOTAL)
    for name in ("look", "total"):
        (home / f"{name}.json").write_text(json.dumps(one_step("it", name)))
    single_file.wheel(home)
    places = (f"THAIYYAL_CACHE={root.parent}/cache", f"THAIYYAL_PACKAGES={root.parent}/packages")
    run("env", *places, file, "self", "python", "-m", "pip", "download", "-d", home, "pandas", "openpyxl")
    os.chown(home, 1000, 1000)
    yield root
    shutil.rmtree(root.parent)


class User:
    """Runs programs in the chroot. Each program has its own mount namespace, so no mounts leak."""

    def __init__(self, root: Path, uid: int, *variables: str) -> None:
        self.root, self.variables = root, ["PATH=/usr/bin", *variables]
        self._enter = ["unshare", "--mount", "sh", "-c", ENTER, "sh", str(root)]
        self._enter += ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups"]

    def command(self, *words: str) -> list[str]:
        return [*self._enter, "env", "-i", "-C", "/home/ann", *self.variables, *words]

    def run(self, *words: str) -> str:
        return run(*self.command(*words))

    def result(self, program: str, *words: str) -> object:
        return json.loads(self.run(program, "run", "--json", *words))["final_output"]

    def start(self, program: str, data_dir: str, *options: str) -> NodeProcess:
        node = NodeProcess(self.root.parent / Path(data_dir).name, "--slots", "1", *options)
        node.program, node.data_dir = self.command(program), Path(data_dir)
        self.variables.append(f"THAIYYAL_NODE={node.start().address}")
        return node


def test_the_same_commit_gives_the_same_bytes(file: Path, tmp_path: Path) -> None:
    before = os.umask(0o077)
    try:
        again = build(tmp_path / "another place")
    finally:
        os.umask(before)
    assert run("sha256sum", again).split()[0] == run("sha256sum", file).split()[0]


def test_the_executable_runs_examples_and_steps_with_packages_and_can_be_updated(root: Path) -> None:
    ann, home = User(root, 1000, "HOME=/home/ann"), root / "home" / "ann"
    ann.run(FILE, "workflows", "examples", "write", "all")
    unpacked = set(home.glob(".cache/**/*.pyc"))
    wanted = ("pandas", "greeting", "thaiyyal-node[excel]")
    ann.run(FILE, "self", "python", "-m", "pip", "install", "--no-index", "--find-links", ".", *wanted)
    ann.run("env", "TERM=xterm", FILE, "self", "python", "-c", "import curses, openpyxl; curses.setupterm()")
    options = ["--load", "examples.thumbnails", "--load", "own_steps", "--allow-http", "--allow-localhost"]
    options += ["--load", "examples.digest", "--http-clients", "clients.json"]
    with subprocess.Popen(
        ann.command(FILE, "self", "python", "-c", SERVICES), stdout=subprocess.PIPE
    ) as services:
        node = None
        try:
            assert services.stdout is not None
            (home / "clients.json").write_bytes(services.stdout.readline())
            node = ann.start(FILE, "/home/ann/data", *options)
            findings = json.loads(ann.run(FILE, "doctor", "--json"))["findings"]
            assert [each["verdict"] for each in findings if each["check"] == "python"] == ["ok"]
            assert json.loads(ann.run(FILE, "status", "--json"))["python"]["single_file"]
            ann.run(FILE, "workflows", "register", "examples/etl.json")
            for name in NAMES:
                assert example(ann, name) == json.loads((EXAMPLES / "expected" / f"{name}.json").read_text())
            assert ann.result(FILE, "total.json") == 6
            before = ann.result(FILE, "look.json")
            assert isinstance(before, dict)
            assert before["has_roots"]
            assert set(home.glob(".cache/**/*.pyc")) == unpacked, "byte code was missing"

            ran = ann.run(FILE, "executions", "list", "--json")
            single_file.replace_by_newer(home / single_file.NAME)
            assert ann.result(FILE, "look.json") == before
            assert node.stop() == 0
            node = ann.start(FILE, "/home/ann/data", *options)
            assert set(re.findall(r'"id": "[^"]+"', ran)) < set(
                re.findall(r'"id": "[^"]+"', ann.run(FILE, "executions", "list", "--json"))
            )
            newer = ann.run(".local/share/thaiyyal-node/packages/bin/greet").strip()
            assert newer != before["tree"]
            assert ann.result(FILE, "look.json") == before | {"tree": newer}
            assert ann.result(FILE, "total.json") == 6
        finally:
            services.kill()
            if node is not None:
                node.kill()


def example(user: User, name: str) -> object:
    inputs = json.loads((EXAMPLES / "inputs" / f"{name}.json").read_text())
    if name != "incident":  # It would finish before its signal arrives.
        inputs |= SHORT.get(name, {})
    (user.root / "home/ann/inputs.json").write_text(json.dumps(inputs))
    words = (f"examples/{name}.json", "-i", "@inputs.json")
    if name not in SIGNALS:
        return user.result(FILE, *words)
    execution_id = user.run(FILE, "run", "--no-wait", *words).split()[0]
    user.run(
        FILE,
        "executions",
        "signal",
        execution_id,
        SIGNALS[name][0],
        "--payload",
        json.dumps(SIGNALS[name][1]),
    )
    user.run(FILE, "executions", "watch", execution_id)
    return json.loads(user.run(FILE, "executions", "show", execution_id, "--json"))["final_output"]


def test_root_runs_steps_as_another_user_without_extra_configuration(root: Path) -> None:
    admin = User(root, 0, "HOME=/root")
    admin.run(FILE, "self", "python", "-m", "pip", "install", "--no-index", "--find-links", ".", "greeting")
    node = admin.start(FILE, "/root/of-root", "--load", "own_steps", "--runner-user", "nobody")
    try:
        assert "'uid': 65534" in str(admin.result(FILE, "look.json"))
    finally:
        node.kill()
    closed = admin.command("THAIYYAL_PACKAGES=/root/packages", FILE, "start", "--runner-user", "nobody")
    refused = subprocess.run(closed, capture_output=True, text=True, timeout=60)
    assert refused.returncode == 2
    assert all(value in refused.stderr for value in ("nobody", "/root", "THAIYYAL_PACKAGES")), refused.stderr


def test_a_system_wide_installation_needs_no_cache_and_can_be_updated(root: Path) -> None:
    path = "PATH=/opt/thaiyyal/bin:/usr/bin"
    admin, service = User(root, 0, path), User(root, 10001, path)
    admin.run(FILE, "self", "install", "/opt/thaiyyal")
    shutil.rmtree(root / "var/cache/thaiyyal-node")
    admin.run("pip", "--python", "/opt/thaiyyal", "install", "--no-index", "--find-links", ".", "greeting")
    admin.run("pip", "install", "--no-index", "--find-links", ".", "pandas")
    subprocess.run(admin.command("pip", "uninstall", "--yes", "aiohttp"), capture_output=True)
    node = service.start("thaiyyal-node", "/tmp/of-service", "--load", "own_steps")
    try:
        before = service.result("thaiyyal-node", "look.json")
        single_file.replace_by_newer(root / "home/ann" / single_file.NAME)
        admin.run(FILE, "self", "install", "/opt/thaiyyal")
        assert service.result("thaiyyal-node", "look.json") == before
        assert node.stop() == 0
        node = service.start("thaiyyal-node", "/tmp/of-service", "--load", "own_steps")
        newer = service.run("greet").strip()
        assert newer.startswith("/opt/thaiyyal/versions/")
        assert service.result("thaiyyal-node", "look.json") == {**before, "tree": newer} != before
        assert service.result("thaiyyal-node", "total.json") == 6
    finally:
        node.kill()
