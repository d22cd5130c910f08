"""Records events as JSON lines, in the order that the harness saw them. ../README.md describes the fields."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any


class Failed(Exception):
    """An operation that certainly had no effect."""


class Unknown(Exception):
    """An operation that may or may not have taken effect, because the response was missing or inconclusive."""


class Recorder:
    """Writes `history.jsonl`. Times are seconds since the run began, on the clock of the test's own host."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("w", encoding="utf-8")
        self.began_monotonic = time.monotonic()
        self._processes: dict[tuple[str, int], int] = {}
        self._order = 0

    def now(self) -> float:
        """Seconds since the run began."""
        return time.monotonic() - self.began_monotonic

    def write(self, workload: str, type: str, **fields: Any) -> None:
        """Append one event."""
        event = {
            "order": self._order,
            "at": round(self.now(), 4),
            "workload": workload,
            "type": type,
            **fields,
        }
        self._order += 1
        self._file.write(json.dumps(event, ensure_ascii=False) + "\n")

    @contextlib.contextmanager
    def operation(
        self, workload: str, client: int, f: str, key: Any = None, value: Any = None, **more: Any
    ) -> Iterator[dict[str, Any]]:
        """Record `invoke`, then `ok`, `fail`, or `info`, depending on how the block exits.

        Fields that the block adds to the yielded dict go into the `ok` event. After an unknown outcome, the client
        continues under a new process id, as in Jepsen.
        """
        number = self._processes.setdefault((workload, client), 0)
        process = f"{client}.{number}"
        common = {"process": process, "f": f, "key": key}
        self.write(workload, "invoke", **common, value=value, **more)
        answer: dict[str, Any] = {"value": value}
        try:
            yield answer
        except Failed as error:
            self.write(workload, "fail", **common, value=value, error=str(error)[:300])
            raise
        except BaseException as error:
            self._processes[workload, client] = number + 1
            self.write(
                workload, "info", **common, value=value, error=f"{type(error).__name__}: {error}"[:300]
            )
            raise
        self.write(workload, "ok", **common, **answer)

    def close(self) -> None:
        """Flush and close the file."""
        self._file.close()


def read_history(path: Path) -> list[dict[str, Any]]:
    """The lines of a history."""
    with path.open(encoding="utf-8") as lines:
        return [json.loads(line) for line in lines]
