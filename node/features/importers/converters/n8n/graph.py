"""Finds the execution order and the loop bodies of the nodes that are reachable from a start node."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from node.features.importers.converters.n8n.exports import N8nConnection, N8nNode


class N8nGraph:
    """The reachable part of an n8n workflow.

    `incoming` and `outgoing` exclude backward connections, which `back_edges` holds by target. `order` is topological,
    and follows one branch to its end before the branch below it. `ancestors` maps each node to all nodes upstream of
    it.
    """

    def __init__(
        self, nodes: Mapping[str, N8nNode], links: Sequence[N8nConnection], starts: Sequence[str]
    ) -> None:
        self.nodes = nodes
        self.incoming: dict[str, list[N8nConnection]] = defaultdict(list)
        self.outgoing: dict[str, list[N8nConnection]] = defaultdict(list)
        self.back_edges: dict[str, list[N8nConnection]] = defaultdict(list)
        # Includes backward connections.
        self.all_outgoing: dict[str, list[N8nConnection]] = defaultdict(list)
        self._follow(links, starts)
        self.order = self._ordered(starts)
        self.order_index = {name: index for index, name in enumerate(self.order)}
        self.ancestors: dict[str, set[str]] = {}
        for name in self.order:
            self.incoming[name].sort(key=lambda link: (self.order_index[link.source], link.output))
            sources = {link.source for link in self.incoming[name]}
            self.ancestors[name] = sources.union(*[self.ancestors[source] for source in sources])

    def _follow(self, links: Sequence[N8nConnection], starts: Sequence[str]) -> None:
        leaving = self.all_outgoing
        for link in sorted(links, key=lambda link: self.nodes[link.target].position[::-1]):
            leaving[link.source].append(link)
        seen = set(starts)
        for start in starts:
            path = {start: iter(leaving[start])}
            while path:
                name = next(reversed(path))
                if (found := next(path[name], None)) is None:
                    del path[name]
                elif found.target in path:
                    self.back_edges[found.target].append(found)
                else:
                    self.outgoing[name].append(found)
                    self.incoming[found.target].append(found)
                    if found.target not in seen:
                        seen.add(found.target)
                        path[found.target] = iter(leaving[found.target])

    def _ordered(self, starts: Sequence[str]) -> list[str]:
        waiting = {name: len(links) for name, links in self.incoming.items()}
        order, ready = [], [start for start in reversed(starts) if not waiting.get(start)]
        while ready:
            order.append(name := ready.pop())
            links = self.outgoing[name]
            if self.nodes[name].kind == "splitInBatches":
                links = sorted(links, key=lambda link: link.output != batch_output(self.nodes[name]))
            for link in reversed(links):
                waiting[link.target] -= 1
                if not waiting[link.target]:
                    ready.append(link.target)
        return order

    def downstream_of(self, links: Iterable[N8nConnection]) -> set[str]:
        """Return the targets of the connections, and all nodes downstream of them."""
        found = {link.target for link in links}
        pending = list(found)
        while pending:
            new = {link.target for link in self.outgoing[pending.pop()]} - found
            found |= new
            pending += new
        return found

    def body_of(self, loop: N8nNode) -> set[str] | None:
        """Return the nodes of the loop's body, or None if the body has another entry or does not lead back."""
        output = batch_output(loop)
        body = self.downstream_of(link for link in self.outgoing[loop.name] if link.output == output)
        is_closed = all(
            link.source in body or (link.source, link.output) == (loop.name, output)
            for name in body
            for link in self.incoming[name]
        )
        returns = {link.source for link in self.back_edges[loop.name]}
        return body if is_closed and returns and returns <= body else None


def batch_output(loop: N8nNode) -> int:
    """Return the index of the output on which Loop Over Items emits each batch. The other output is `done`."""
    return 1 if loop.type_version >= 3 else 0
