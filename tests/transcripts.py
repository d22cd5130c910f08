"""Transcripts store the wording of messages, so that tests do not have to quote it.

Assert exit statuses, error codes, exception types and JSON fields in the test. If only the message tells two
outcomes apart, compare the message with `transcribed()`:

    assert (status, err) == (2, transcribed())
    assert problem["detail"] == transcribed("orders", "10 MB")  # These values must occur in any wording.
    with pytest.raises(ValueError, check=transcribed()):
        ...

When the test ends, its messages must equal its section of a file in `tests/data/transcripts`. After you
reword a message, or add, rename or delete such a test, regenerate the files and read the diff:

    pytest --update-transcripts tests/unit/cli
    git diff tests/data/transcripts

An update rewrites the sections of the tests that pass, and removes those of tests that no longer exist. It is
safe with `-n`, `-k` and single tests.

The output of a CLI command goes to `commands/COMMAND.txt` if the code that ran it calls `note_command`. Every
other message goes to a file that is named after the test module.

`normalize` replaces ids, times, durations, ports, temporary paths and the version by placeholders. If such a
value matters, pass it to `transcribed`, which looks at the original text. Replace any other volatile value
before you compare, such as a host name, a user name or an error text of Python itself. If the
text depends on timing or chance, such as the name of an elected leader, assert a stable part of it instead.

The comparison is true for any non-empty message that contains the values, because the wording is checked only
at the end. Therefore, do not use it to search a list or to wait for a condition. Sections are stored by test
id, so do not use it in a test whose cases depend on a seed or on `THAIYYAL_SOAK` either.

Messages that must equal those of the original engine stay quoted in the tests, so that an update cannot change
them.
"""

from __future__ import annotations

import difflib
import fcntl
import functools
import os
import re
import sys
import tempfile
import tomllib
import zlib
from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

FOLDER = "tests/data/transcripts"
_REPOSITORY = Path(__file__).parents[1]
_VERSION = tomllib.loads((_REPOSITORY / "pyproject.toml").read_text("utf-8"))["project"]["version"]
_VOLATILE = [
    (r"\b[0-9a-f]{8}(-[0-9a-f]+)+\b|\b(0x)?[0-9a-f]{12,}\b", "<id>"),
    (r"\b(?=[a-zA-Z]*\d)([0-9a-z]{20,}|[0-9A-Z]{20,})\b", "<id>"),
    (r"\b((Mon|Tue|Wed|Thu|Fri|Sat|Sun) )?\d{4}-\d\d-\d\d", "<date>"),
    (r"(\b127\.\d+\.\d+\.\d+:|\blocalhost:|\[::1\]:|\bport )\d{4,5}\b", r"\1<port>"),
    (r"(?<![\d.:])\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)?(?!\d)", "<time>"),
    (r"(?<![\w.])(\d+ ?(d|h|min|m) ?)*\d+(\.\d+)? ?(ns|µs|ms|s|min|h)\b", "<duration>"),
    (r"\b\d+ d ago\b", "<duration> ago"),
    (r"\buntil (tomorrow|<date>) <time>", "until <time>"),  # The CLI names the day only if it is not today.
    (r"(?<=\S) {3,}", "  "),  # The width of a column depends on the values in it.
]


@dataclass
class _Recording:
    """The messages of the running test, and the commands that it has run."""

    module: str
    sections: dict[str, str] = field(default_factory=dict)
    outputs: list[tuple[str, str]] = field(default_factory=list)

    def add(self, message: str) -> None:
        file = next((file for file, output in reversed(self.outputs) if message in output), self.module)
        lines = [_printable(line) for line in normalize(message).split("\n")]
        entry = "".join(f"{'|' if n else '>'} {line}".rstrip() + "\n" for n, line in enumerate(lines))
        self.sections[file] = self.sections.get(file, "") + entry


_recording: _Recording | None = None
_folders = {sys.executable: "<python>", sys.prefix: "<venv>", str(_REPOSITORY): "<repo>"}


def _contains(message: str, value: str) -> bool:
    """Return whether the value occurs in the message, and not just as a part of a longer number."""
    before = r"(?<!\d)(?<!\d\.)" if value[:1].isdigit() else ""
    after = r"(?!\d)" if value[-1:].isdigit() else ""
    return re.search(before + re.escape(value) + after, message) is not None


class Transcribed:
    """A matcher that records the message that it is compared with. Create one with `transcribed`."""

    __name__ = "message"  # pytest uses this name in the id of a parametrized test.

    def __init__(self, values: Sequence[object]) -> None:
        self._values = [str(value) for value in values]

    def __eq__(self, message: object) -> bool:
        assert _recording is not None, "transcribed() works only in the body of a test, not in a fixture."
        if not isinstance(message, str) or not message.strip():
            return False
        _recording.add(message)
        return all(_contains(message, value) for value in self._values)

    def __call__(self, error: BaseException) -> bool:
        return self == str(error)

    def __repr__(self) -> str:
        return f"transcribed({', '.join(map(repr, self._values))})"


def transcribed(*values: object) -> Transcribed:
    """Return a matcher for a message that contains the values and is worded as in the transcript."""
    return Transcribed(values)


def note_command(arguments: Sequence[object], *outputs: str) -> None:
    """Send the messages that are taken from these outputs to the transcript of the command `arguments[0]`."""
    if _recording is not None and arguments and re.fullmatch(r"[a-z][a-z-]*", str(arguments[0])):
        _recording.outputs += [(f"commands/{arguments[0]}.txt", output) for output in outputs]


def normalize(text: str) -> str:
    """Replace the values that differ between runs or machines by placeholders."""
    for folder in sorted(_folders, key=len, reverse=True):
        text = re.sub(rf"(?<![\w.>]){re.escape(folder)}(?![\w-])", _folders[folder], text)
    text = re.sub(rf"<basetemp>/[\w-]+|{re.escape(tempfile.gettempdir())}/[\w-]{{8,}}", "<tmp>", text)
    text = re.sub(rf"(?<![\d.]){re.escape(_VERSION)}(?!\.?\d)", "<version>", text)
    for pattern, placeholder in _VOLATILE:
        text = re.sub(pattern, placeholder, text)
    return text


def _printable(line: str) -> str:
    invisible = "[\x00-\x08\x0a-\x1f\x7f-\xa0\u200b-\u200f\u2028-\u202e\ud800-\udfff\ufeff]"
    return re.sub(invisible, lambda found: ascii(found[0])[1:-1], line)


def _title(item: pytest.Item) -> str:
    """Return the test's id without its xdist group, and with long parameters shortened."""
    name, bracket, case = item.name.partition("[")
    if len(case) > 100:
        case = f"{case[:90]}…{zlib.crc32(case.encode()):08x}]"
    return f"{item.parent.nodeid}::{name}{bracket}{case}"


@contextmanager
def _locked(root: Path) -> Iterator[None]:
    descriptor = os.open(root / "tests", os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _read(path: Path) -> dict[str, str]:
    text = path.read_text("utf-8") if path.exists() else ""
    return dict(re.findall(r"^## (.*)\n((?:[>|].*\n)*)", text, re.MULTILINE))


@functools.cache
def _stored(root: Path) -> dict[str, dict[str, str]]:
    """Return all sections, by test and then by file."""
    stored: dict[str, dict[str, str]] = {}
    with _locked(root):
        for path in (root / FOLDER).rglob("*.txt"):
            for title, section in _read(path).items():
                stored.setdefault(title, {})[str(path.relative_to(root / FOLDER))] = section
    return stored


def _store(root: Path, title: str, sections: dict[str, str]) -> None:
    """Replace the sections of one test. Other processes may be writing to the same files."""
    for file in _stored(root).get(title, {}) | sections:
        path = root / FOLDER / file
        with _locked(root):
            merged = _read(path) | {title: sections.get(file, "")}
            if text := "\n".join(f"## {name}\n{body}" for name, body in sorted(merged.items()) if body):
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text, "utf-8")
            else:
                path.unlink(missing_ok=True)


def _lines(sections: dict[str, str]) -> list[str]:
    return "".join(f"{FOLDER}/{file}\n{body}" for file, body in sorted(sections.items())).splitlines()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--update-transcripts", action="store_true", help=f"Regenerate the files in {FOLDER}.")


def pytest_configure() -> None:
    """Make the output of commands independent of the terminal that runs the tests."""
    for name in ("COLUMNS", "LINES", "FORCE_COLOR", "TTY_COMPATIBLE"):
        os.environ.pop(name, None)


@pytest.fixture(scope="session", autouse=True)
def _normalize_temporary_paths(tmp_path_factory: pytest.TempPathFactory) -> None:
    _folders[str(tmp_path_factory.getbasetemp())] = "<basetemp>"


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """Remove the sections of deleted tests. This hook runs before any test is deselected."""
    partial = config.getoption("lf", False) or any("::" in argument for argument in config.args)
    if config.getoption("update_transcripts") and not partial:
        collected = {item.path for item in items}
        for title in _stored(config.rootpath).keys() - map(_title, items):
            path = config.rootpath / title.partition("::")[0]
            if path in collected or not path.exists():
                _store(config.rootpath, title, {})
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    global _recording
    root, title = item.config.rootpath, _title(item)
    _recording = recording = _Recording(title.partition(".py::")[0].removeprefix("tests/") + ".txt")
    try:
        yield
    finally:
        _recording = None
    expected = _stored(root).get(title, {})
    if recording.sections == expected:
        return
    if item.config.getoption("update_transcripts"):
        _store(root, title, recording.sections)
        return
    diff = difflib.unified_diff(_lines(expected), _lines(recording.sections), "stored", "actual", lineterm="")
    advice = "The messages differ from the transcript. If that is intended, run pytest --update-transcripts."
    pytest.fail("\n".join([advice, *diff]), pytrace=False)
