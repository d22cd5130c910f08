"""Checks that acknowledged large values, which are stored outside the log, stay intact in every region."""

from __future__ import annotations

import asyncio
import contextlib
import random
from hashlib import sha256
from typing import Any, Final

from lab.api import ApiFailed
from lab.record import Unknown

from workloads.base import Event, Run, ended_once

WAIT_S: Final = 90.0
UPLOAD_S: Final = 15.0
# doubled by hex encoding, which exceeds the 32 KiB limit for values in the log
BYTES: Final = (20_000, 150_000)
MIRROR: Final = {
    "language": 2,
    "nodes": [
        {
            "id": "mirror",
            "type": "lab_mirror",
            "data": {"text": "{{ inputs.text }}"},
            "policy": {"retry": {"max_attempts": 20, "initial_interval_s": 0.1, "max_interval_s": 1}},
        }
    ],
    "edges": [],
}


class Values:
    """One client uploads; the other starts executions with a big input, whose step gives a big result."""

    name = "values"
    clients = 2

    def __init__(self) -> None:
        self._uploaded: dict[str, str] = {}
        self._accepted: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """Upload values or start executions. Uploads are also read back from a random node during the faults."""
        rng = run.rng(self.name, number)
        count = 0
        while not run.stopping.is_set():
            count += 1
            key, text = f"v{number}.{count}", rng.randbytes(rng.randrange(*BYTES)).hex()
            if number == 0:
                with contextlib.suppress(ApiFailed, Unknown):
                    await self._upload(run, key, text, rng)
            elif accepted := await run.start(
                self.name, number, key, {"workflow": MIRROR, "inputs": {"text": text}}, rng
            ):
                self._accepted[key] = accepted
                run.record.write(self.name, "expected", key=key, value=digest(text[::-1]))
            await run.pause(rng.uniform(0.2, 1.0))

    async def _upload(self, run: Run, key: str, text: str, rng: random.Random) -> None:
        node = rng.choice(run.nodes)
        with run.record.operation(self.name, 0, "upload", key, node=node):
            self._uploaded[key] = (await run.api.call(node, "PUT", "/v1/payloads", text, timeout_s=UPLOAD_S))[
                "payload"
            ]
        run.record.write(self.name, "expected", key=key, value=digest(text))
        node = rng.choice(run.nodes)
        found = await run.api.call(node, "GET", f"/v1/payloads/{self._uploaded[key]}")
        run.record.write(self.name, "early", key=key, node=node, value=digest(found))

    async def finish(self, run: Run) -> None:
        """Fetch every value again, round robin over the remaining nodes. Give up `WAIT_S` after the last
        completion.
        """
        semaphore = asyncio.Semaphore(8)
        until = run.record.now() + WAIT_S

        async def fetch(place: int, key: str) -> None:
            nonlocal until
            node = run.nodes[place % len(run.nodes)]
            async with semaphore:
                if key in self._accepted:
                    end = await run.end_of(self._accepted[key], max(until - run.record.now(), 0.0))
                    if end["status"] == "completed":
                        until = run.record.now() + WAIT_S
                    error = (end.get("error") or {}).get("code")
                    id, value = self._accepted[key], digest(end.get("final_output"))
                    run.record.write(self.name, "end", key=key, id=id, status=end["status"], error=error)
                else:
                    value = await self._fetched(run, node, key, until)
            run.record.write(self.name, "fetched", key=key, node=node, value=value)

        await asyncio.gather(*(fetch(*each) for each in enumerate([*self._uploaded, *self._accepted])))

    async def _fetched(self, run: Run, node: int, key: str, until: float) -> str:
        """Return the uploaded value's digest, or the error that prevented reading it."""
        while True:
            try:
                return digest(
                    await run.api.call(node, "GET", f"/v1/payloads/{self._uploaded[key]}", timeout_s=30)
                )
            except (ApiFailed, Unknown) as error:
                if run.record.now() > until or (isinstance(error, ApiFailed) and error.status == 404):
                    return str(error)[:200]
            await asyncio.sleep(0.5)

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Check that every read returned the value that was sent, and that every value was read at the end."""
        wrong = ended_once(events)
        expected = {event["key"]: event["value"] for event in events if event["type"] == "expected"}
        wrong += [
            f"{event['key']}: acknowledged as {expected[event['key']]}, and read as {event['value']}"
            for event in events
            if event["type"] in ("early", "fetched") and event["value"] != expected[event["key"]]
        ]
        missing = expected.keys() - {event["key"] for event in events if event["type"] == "fetched"}
        return wrong + [f"{key}: acknowledged, and nobody fetched it" for key in sorted(missing)]

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        results = sum(event["type"] == "end" for event in events)
        return {
            "uploads": sum(event["type"] == "fetched" for event in events) - results,
            "big results": results,
        }


def digest(value: Any) -> str:
    """Return a short hash of a string, or the truncated `repr` of any other value."""
    return sha256(value.encode()).hexdigest()[:16] if isinstance(value, str) else repr(value)[:200]
