"""Applies recorded logs with the code of two checkouts, and reports the first batch and fields that differ."""

from __future__ import annotations

import argparse
import hashlib
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from msgspec import msgpack

REPLAY: Final = Path(__file__).resolve().with_name("replay.py")
REPORTS_MAX: Final = 3


def replay(checkout: Path, requests: list[tuple[str, int | None]], restart_every: int) -> Any:
    """Run replay.py with the code of a checkout, and return one response for each request."""
    done = subprocess.run(
        [sys.executable, str(REPLAY)],
        input=msgpack.encode((restart_every, requests)),
        stdout=subprocess.PIPE,
        env=os.environ | {"PYTHONPATH": str(checkout), "PYTHONHASHSEED": "0"},
        check=False,
    )
    if done.returncode:
        sys.exit(f"cannot apply the logs with the code in {checkout}")
    return msgpack.decode(done.stdout)


def summaries(checkout: Path, logs: list[str], restart_every: int, cache: Path | None = None) -> Any:
    """Return the summary of each log. A cached result is used until the logs or the code change."""
    requests: list[tuple[str, int | None]] = [(log, None) for log in logs]
    if cache is None:
        return replay(checkout, requests, restart_every)
    sources = [path for package in ("node", "thaiyyal") for path in (checkout / package).rglob("*.py")]
    inputs = [(str(path), path.stat().st_mtime_ns) for path in (*sorted(sources), *map(Path, logs))]
    file = cache / hashlib.sha256(msgpack.encode((REPLAY.read_bytes(), inputs, restart_every))).hexdigest()
    if not file.exists():
        cache.mkdir(parents=True, exist_ok=True)
        partial = file.with_suffix(f".{os.getpid()}")
        partial.write_bytes(msgpack.encode(replay(checkout, requests, restart_every)))
        partial.replace(file)
    return msgpack.decode(file.read_bytes())


def first_difference(path: str, old: Any, new: Any) -> str:
    """Describe the first field in which two values differ. Bytes are searched too if they are msgpack."""
    if isinstance(old, bytes) and isinstance(new, bytes):
        with suppress(Exception):
            old, new = msgpack.decode(old), msgpack.decode(new)
    fields = []
    if isinstance(old, dict) and isinstance(new, dict) and list(old) == list(new):
        fields = [(f"{path}.{key}", old[key], new[key]) for key in old]
    elif isinstance(old, list) and isinstance(new, list):
        if len(old) != len(new):
            return f"{path}: {len(old)} items {old!r:.200} -> {len(new)} items {new!r:.200}"
        fields = [(f"{path}[{at}]", each, new[at]) for at, each in enumerate(old)]
    for field, before, after in fields:
        if msgpack.encode(before) != msgpack.encode(after):
            return first_difference(field, before, after)
    return f"{path}: {old!r:.300} -> {new!r:.300}"


def differences(old: dict[str, Any], new: dict[str, Any]) -> list[str]:
    """Describe each result of one batch that differs. The arguments come from `replay.describe`."""
    names, absent = old | new, (b"", None)
    pairs = [(name, old.get(name, absent), new.get(name, absent)) for name in names]
    return [
        first_difference(name, before, after)
        for name, (old_bytes, before), (new_bytes, after) in pairs
        if old_bytes != new_bytes and (name == "exception" or "exception" not in names)
    ]


def _checkout(text: str) -> Path:
    if not Path(text, "node", "__init__.py").exists():  # Python would silently use the installed package
        raise argparse.ArgumentTypeError(f"{text} is not the root of a checkout")
    return Path(text).resolve()


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.equivalence", description=__doc__)
    parser.add_argument("before", type=_checkout)
    parser.add_argument("after", type=_checkout)
    parser.add_argument("logs", type=Path, nargs="+", help="log files, or folders of them")
    parser.add_argument("--cache", type=Path, metavar="FOLDER", help="cache the results of `before` here")
    parser.add_argument(
        "--restart-every", type=int, default=0, metavar="N", help="reload the state every N batches"
    )
    args = parser.parse_args(arguments)
    logs = [
        str(log) for path in args.logs for log in ([path] if path.is_file() else sorted(path.glob("*.log")))
    ]
    if not logs:
        parser.error("no logs found")

    before = summaries(args.before, logs, args.restart_every, args.cache)
    after = summaries(args.after, logs, args.restart_every)
    different = []
    for log, old, new in zip(logs, before, after, strict=True):
        if old["digests"] != new["digests"]:
            index = next(at for at, digest in enumerate(old["digests"]) if digest != new["digests"][at])
            different.append((index, log, old))
    if shown := sorted(different, key=lambda each: each[0])[:REPORTS_MAX]:
        requests: list[tuple[str, int | None]] = [(log, index) for index, log, _ in shown]
        details = [replay(each, requests, args.restart_every) for each in (args.before, args.after)]
        for (index, log, summary), old, new in zip(shown, *details, strict=True):
            print(f"{log} ({summary['test']})\n  batch {index}, command tags {summary['tags'][index]}")
            print(*[f"  {line}" for line in differences(old, new)], sep="\n")

    batches = sum(len(each["digests"]) for each in before)
    tags = {tag for each in before for batch in each["tags"] for tag in batch}
    print(
        f"With the earlier code, {sum(each['as_recorded'] for each in before)} batches ran as in their test, "
        f"and {sum(bool(each['exception']) for each in before)} logs ended with an exception."
    )
    print(f"{len(different)} of {len(logs)} logs differ ({batches} batches, {len(tags)} command tags).")
    return 1 if different else 0


if __name__ == "__main__":
    sys.exit(main())
