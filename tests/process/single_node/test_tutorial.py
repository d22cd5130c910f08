"""Follows docs/get-started/tutorial.md: saves its files, types each command, and compares the output.

The terminals are 80 columns wide, and suggested commands are copied from the screen. Only the installation is skipped,
because it needs the network and the test environment was installed in the same way.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final
from urllib.request import Request, urlopen

import pytest

from tests.support.system.terminal import Screen, find_output
from tests.waiting import wait_for_process

PAGE: Final = Path(__file__).parents[3] / "docs/get-started/tutorial.md"
BLOCKS: Final = re.findall(r'^```(\w+)(?: title="([^"]+)")?\n(.*?)^```', PAGE.read_text(), re.M | re.S)
BASE: Final = 23000 + os.getpid() % 8000  # A different range from that of test_dev.py.
WAIT_S: Final = 90.0
FIRST: Final = "first terminal"


class Terminal:
    """A shell on an 80-column terminal."""

    def __init__(self, folder: Path) -> None:
        self.screen = Screen(80)
        environment = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES")}
        environment |= {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "TERM": "xterm-256color",
        }
        self.shell = subprocess.Popen(
            ["bash"], cwd=folder, stdin=subprocess.PIPE, stdout=self.screen.theirs, stderr=self.screen.theirs,
            text=True, env=environment, start_new_session=True,
        )  # fmt: skip
        self.seen = self.typed = 0
        self.type("trap 'echo a command failed' ERR\n")

    def type(self, commands: str) -> None:
        assert self.shell.stdin is not None
        self.shell.stdin.write(f"{commands}echo typed and done\n")
        self.shell.stdin.flush()
        self.typed += 1

    def wait_done(self) -> None:
        """Wait until all typed commands have finished."""
        while self.typed:
            self.wait_for("typed and done")
            self.typed -= 1

    def wait_for(self, shown: str) -> None:
        """Wait until `shown` appears after the output that was already matched."""

        def place() -> int:
            return find_output(shown, self.screen.text()[self.seen :])

        wait_for_process(
            self.shell,
            lambda: place() >= 0 or "a command failed" in self.screen.text(),
            log=self.screen.text,
            what=shown,
            timeout_s=WAIT_S,
        )
        assert place() >= 0, self.screen.text()
        self.seen += place()

    def end(self) -> None:
        """Send Ctrl-C and close the shell."""
        os.killpg(self.shell.pid, signal.SIGINT)
        assert self.shell.stdin is not None
        self.shell.stdin.close()
        self.shell.wait(60)
        self.screen.close()

    def copy(self, beginning: str) -> str:
        """Return the latest line with this prefix, including any part that the terminal wrapped."""
        return next(
            line for line in reversed(self.screen.text().splitlines()) if line.lstrip().startswith(beginning)
        )


@pytest.mark.timeout(240)
def test_the_tutorial_commands_print_the_documented_output(tmp_path: Path) -> None:
    folder = tmp_path / "shop"
    first, second, third = Terminal(tmp_path), Terminal(tmp_path), Terminal(tmp_path)
    try:
        for language, title, text in BLOCKS:
            if language == "text":
                shows = first if title == FIRST else second
                shows.wait_for(text)
                for line in text.splitlines():
                    if line.startswith("thaiyyal-node "):
                        third.type(f"cd shop\n{shows.copy(line)}\n")
                    elif line.startswith("http://"):
                        assert has_valid_token(shows.copy("http://"))
                continue
            second.wait_done()
            if title == FIRST:
                first.type(f"cd shop\n{text.rstrip()} --api-port {BASE}\n")
            elif language != "bash":
                (folder / title).write_text(text)
            elif title != "once":
                second.type(with_actual_ports(text, folder))
        second.wait_done()
        assert third.typed, "what the first terminal shows was pasted into the third"
    finally:
        for terminal in (third, first, second):
            terminal.end()


def has_valid_token(link: str) -> bool:
    """Return whether the token in a console link is valid."""
    node, _, token = link.partition("/#/login?token=")
    with urlopen(Request(f"{node}/v1/whoami", headers={"Authorization": f"Bearer {token}"})) as answer:
        return bool(json.load(answer)["permissions"])


def with_actual_ports(commands: str, folder: Path) -> str:
    """Replace the default ports in the tutorial's commands with those of the test cluster."""
    written = folder / "cluster" / "dev.json"
    if "127.0.0.1:74" not in commands:
        return commands
    ports = json.loads(written.read_text())
    for number, pair in enumerate(ports.values()):
        commands = commands.replace(f"127.0.0.1:{7410 + 10 * number}", f"127.0.0.1:{pair['api']}")
    return commands


def test_output_is_compared_word_by_word_and_numbers_may_differ() -> None:
    text = "12:00:01  step_completed  parcel[3]\nresult   7 parcels\n"
    assert find_output("step_completed parcel[0]\nresult 12 parcels", text) > 0
    assert find_output("result 12 parcels\nstep_completed parcel[0]", text) == -1
    assert find_output("step_failed parcel[0]", text) == -1
