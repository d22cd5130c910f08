"""Follows each guide in a terminal against a real node. `tests/support/guide_steps.py` describes the markup.

A page starts in a copy of `fixtures/PAGE/`, which holds the files that its reader already has. The node has default
settings until the page runs `thaiyyal-node start`, which restarts it with the given options.
"""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.guide_steps import PAGES, ROOT, RunCommand, SaveFile, own_test, read_steps
from tests.support.nodes.node_process import NodeProcess
from tests.support.system.terminal import Screen, find_output
from tests.waiting import eventually

FIXTURES = Path(__file__).parent / "fixtures"
COMMAND_TIMEOUT_S = 240
# Each command has its own shell, and passes on its variables and its working directory in a file.
PRELUDE = r"""
source "$SHELL_STATE"
trap '{ export -p; printf "cd %q\n" "$PWD"; } > "$SHELL_STATE"' EXIT
eventually() { until eval "$1"; do ((SECONDS < 120)) || return 1; sleep 0.5; done; }
set -ae
"""


class Reader:
    """Follows a page, with a home folder, a working folder and a node of its own."""

    def __init__(self, home: Path, cleanup: contextlib.ExitStack) -> None:
        self.folder = home / "work"
        self.folder.mkdir()
        (home / "shell-state").touch()
        (home / ".curlrc").write_text("fail-with-body\n")
        self.cleanup = cleanup
        self.node = NodeProcess(home / "data", env={"HOME": str(home)})
        self.node.cwd = self.folder
        self.environment = self.node.env | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "CHECKOUT": str(ROOT),
            "SHELL_STATE": str(home / "shell-state"),
            "TERM": "xterm-256color",
            "COLUMNS": "120",
        }

    def follow(self, step: SaveFile | RunCommand) -> None:
        if isinstance(step, SaveFile):
            (self.folder / step.path).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / step.path).write_text(step.content)
        elif step.script.startswith("thaiyyal-node start"):
            self.start_node(*shlex.split(step.script.replace("\\\n", ""), comments=True)[2:])
        else:
            if self.node.process is None:
                self.start_node()
            self.run(step)

    def start_node(self, *options: str) -> None:
        if self.node.process is None:
            self.cleanup.callback(self.node.kill)
        else:
            assert self.node.stop() == 0
        self.node.options = options
        self.node.start()

    def run(self, command: RunCommand) -> None:
        address = self.node.address.removeprefix("http://")
        script = re.sub(r"(?:localhost|127\.0\.0\.1):7410", address, command.script)
        screen = Screen(120)
        self.cleanup.callback(screen.close)
        shell = subprocess.Popen(
            ["bash", "-c", PRELUDE + script], cwd=self.folder, env=self.environment | self.node.environment,
            stdin=subprocess.DEVNULL, stdout=screen.theirs, stderr=screen.theirs, start_new_session=True,
        )  # fmt: skip
        self.cleanup.callback(kill_group, shell)  # A command may leave a server in the background.
        try:
            status = shell.wait(COMMAND_TIMEOUT_S)
            os.write(screen.theirs, b"[end of output]\n")
            eventually(lambda: "[end of output]" in screen.text())
        finally:
            print(f"$ {script.rstrip()}\n{screen.text()}")
        assert status == command.status, script
        assert find_output(command.output, screen.text()) >= 0, f"The page shows:\n{command.output}"


def kill_group(shell: subprocess.Popen) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(shell.pid, signal.SIGKILL)
    shell.wait()


def has_commands(page: Path) -> bool:
    text = page.read_text()
    return not own_test(text) and re.search(r"```(bash|console)\n", text) is not None


@pytest.mark.timeout(500)
@pytest.mark.parametrize("page", [page for page in PAGES if has_commands(page)], ids=lambda page: page.stem)
def test_the_commands_work_as_shown(page: Path, tmp_path: Path) -> None:
    with contextlib.ExitStack() as cleanup:
        reader = Reader(tmp_path, cleanup)
        if (FIXTURES / page.stem).is_dir():
            shutil.copytree(FIXTURES / page.stem, reader.folder, dirs_exist_ok=True)
        for step in read_steps(page.read_text()):
            reader.follow(step)
