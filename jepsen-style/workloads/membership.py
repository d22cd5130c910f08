"""Checks that each term has at most one leader, and that all nodes agree on the membership after the faults."""

from __future__ import annotations

import asyncio
from collections import defaultdict

from lab.api import ApiFailed
from lab.record import Unknown

from workloads.base import Event, Run

AGREE_S = 30.0


class Membership:
    """Polls all nodes from one client."""

    name = "membership"
    clients = 1

    async def client(self, run: Run, number: int) -> None:
        """Poll each node for its own view until the run stops."""
        while not run.stopping.is_set():
            await asyncio.gather(*(self._ask(run, node) for node in run.nodes))
            await run.pause(0.25)

    async def _ask(self, run: Run, node: int) -> tuple[object, ...] | None:
        """Record whether the node is the leader, and return its member list in a comparable form."""
        try:
            status = await run.api.call(node, "GET", "/v1/status", timeout_s=1.0)
            raft = status.get("raft") or {}
            if raft.get("role") == "leader":
                run.record.write(self.name, "leads", node=node, term=raft["term"])
            view = await run.api.call(node, "GET", "/v1/cluster/members", timeout_s=2.0)
        except ApiFailed, Unknown:
            return None
        return tuple(sorted((member["id"], member["vote"], member["status"]) for member in view["members"]))

    async def finish(self, run: Run) -> None:
        """Wait until all nodes agree or `AGREE_S` has passed, and record their views."""
        deadline = asyncio.get_running_loop().time() + AGREE_S
        gone = {node.id for node in run.gone}
        while True:
            views = await asyncio.gather(*(self._ask(run, node) for node in run.nodes))
            agree = (
                None not in views
                and len(set(views)) == 1
                and all((row[2] == "up") != (row[0] in gone) for row in views[0] or ())
            )
            if agree or asyncio.get_running_loop().time() > deadline:
                run.record.write(self.name, "views", value=agree, views=views)
                return
            await asyncio.sleep(0.3)

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Return the violations over the whole run, including restarts."""
        leaders: dict[int, set[int]] = defaultdict(set)
        wrong = []
        for event in events:
            if event["type"] == "leads":
                leaders[event["term"]].add(event["node"])
            if event["type"] == "views" and not event["value"]:
                wrong.append(
                    f"after {AGREE_S:g} s of quiet the nodes do not agree who is there: {event['views']}"
                )
        wrong += [
            f"term {term} had {len(nodes)} leaders: nodes {sorted(nodes)}"
            for term, nodes in leaders.items()
            if len(nodes) > 1
        ]
        return wrong

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        terms = {event["term"] for event in events if event["type"] == "leads"}
        return {
            "terms with a leader": len(terms),
            "last views": sum(event["type"] == "views" for event in events),
        }
