"""The nodes that one start leads to: in which order n8n runs them, and which of them are the body of a loop."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from node.features.importers.converters.n8n.exports import N8nConnection, N8nNode


class N8nGraph:
    """`into`, `out_of`: the links but those that lead back, which `back` has by their target. `order`: a branch to its
    end, then the one below it; a node comes behind all that lead to it. `before`: all that lead to a node."""

    def __init__(
        self, nodes: Mapping[str, N8nNode], links: Sequence[N8nConnection], starts: Sequence[str]
    ) -> None:
        self.nodes = nodes
        self.incoming: dict[str, list[N8nConnection]] = defaultdict(list)
        self.outgoing: dict[str, list[N8nConnection]] = defaultdict(list)
        self.back_edges: dict[str, list[N8nConnection]] = defaultdict(list)
        self.all_outgoing: dict[str, list[N8nConnection]] = defaultdict(
            list
        )  # Includes the links that lead back.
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
        """Their targets, and all that these lead to."""
        found = {link.target for link in links}
        pending = list(found)
        while pending:
            new = {link.target for link in self.outgoing[pending.pop()]} - found
            found |= new
            pending += new
        return found

    def body_of(self, loop: N8nNode) -> set[str] | None:
        """None unless only the loop leads into it, and it leads back."""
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
    """At which Loop Over Items gives each batch. The other one is `done`."""
    return 1 if loop.type_version >= 3 else 0
