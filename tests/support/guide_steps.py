"""Reads the files and commands from a page of the manual, so that a test can follow the page.

Code blocks:

    ```json title="order.json"    A file to save. Any language works.
    ```bash                       Commands that must succeed.
    ```console                    Commands after `$ `. The other lines must appear in their output, in order.

Comments, which readers do not see:

    <!-- test: COMMAND -->        A command that prepares, waits for or checks something.
    <!-- exit status: 1 -->       The last command of the next block exits with this status.
    <!-- not run: REASON -->      The next block cannot run in a test.
    <!-- tested in: PATH -->      The test file at PATH runs this page instead.
"""

import re
import textwrap
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGES = [ROOT / "README.md", *sorted(ROOT.glob("docs/guides/*.md"))]
"""The pages in which every block of commands must run, or state why it cannot."""

_ELEMENT = re.compile(
    r"^ *<!-- (?P<directive>test|exit status|not run): (?P<argument>[^\n]+) -->$"
    r'|^ *```(?P<language>\w*)(?: title="(?P<title>[^"]+)")?\n(?P<body>.*?)^ *```',
    re.MULTILINE | re.DOTALL,
)
_PROMPT = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
_START = re.compile(r"^(thaiyyal-node start\b(?:.*\\\n)*.*)\n", re.MULTILINE)
_MENTIONS_COMMAND = re.compile(r"^(?:\w*\$ )?(?:thaiyyal-node|curl) ", re.MULTILINE)


@dataclass
class SaveFile:
    path: str
    content: str


@dataclass
class RunCommand:
    script: str
    output: str = ""
    status: int = 0


def own_test(markdown: str) -> str | None:
    """Return the path of the test file that runs the page, if the page names one."""
    found = re.search(r"<!-- tested in: (\S+) -->", markdown)
    return found and found[1]


def read_steps(markdown: str) -> list[SaveFile | RunCommand]:
    """Return the steps of a page in order. Raises ValueError for a block of commands that would not run."""
    steps = []
    directives = {}
    for found in _ELEMENT.finditer(markdown):
        if found["directive"] == "test":
            steps.append(RunCommand(found["argument"]))
        elif found["directive"]:
            directives[found["directive"]] = found["argument"]
        else:
            if "not run" not in directives:
                steps += _block_steps(found["language"], found["title"], textwrap.dedent(found["body"]))
            if "exit status" in directives:
                steps[-1].status = int(directives["exit status"])
            directives = {}
    return steps


def _block_steps(language: str, title: str | None, body: str) -> list[SaveFile | RunCommand]:
    if title:
        return [SaveFile(title, body)]
    if language == "bash":
        # `start` does not return, so it becomes a step of its own.
        return [RunCommand(script) for script in _START.split(body) if script.strip()]
    if language == "console" and body.startswith("$ "):
        return [RunCommand(script, output) for script, output in _PROMPT.findall(body)]
    if _MENTIONS_COMMAND.search(body):
        raise ValueError(f"No test runs these commands. Use a `bash` or `console` block:\n{body}")
    return []
