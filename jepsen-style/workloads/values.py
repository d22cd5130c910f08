"""Big values, which lie beside the log: what was acknowledged is there afterwards, byte for byte, in every region."""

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
BYTES: Final = (20_000, 150_000)  # twice as many characters: more than the 32 KiB that stay in the log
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
        """Uploads are also read while the faults are on, from any node."""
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
        """Each one is fetched once more; the nodes that are left take turns. It gives up WAIT_S after the last end."""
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
        """Its digest, or why there is none."""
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
        """Whatever was read is what was sent, and in the end everything is read."""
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
        """See Judge."""
        results = sum(event["type"] == "end" for event in events)
        return {
            "uploads": sum(event["type"] == "fetched" for event in events) - results,
            "big results": results,
        }


def digest(value: Any) -> str:
    """Of a text; anything else is shown as it is."""
    return sha256(value.encode()).hexdigest()[:16] if isinstance(value, str) else repr(value)[:200]
