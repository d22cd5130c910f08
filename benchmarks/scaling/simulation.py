"""A discrete-event simulation of executions on many hosts with many Raft groups.

Time is virtual, and each execution is a generator that yields the resource it needs next. The resources are the `cores`
of each host and the event loop of each group's leader, which does one thing at a time. Everything else is a fixed
delay.

    API on a host → leader: start → commit → worker: task → leader: outcome → commit → response

docs/concepts/scaling.md lists what the model omits.
"""

from __future__ import annotations

import heapq
import itertools
import random
from collections import deque
from collections.abc import Generator
from typing import Final, NamedTuple

REPLICAS: Final = 3


class Costs(NamedTuple):
    """Processor time in seconds, as measured."""

    api: float  # a request and its response, on the receiving node
    start: float  # on the leader: accepting an execution, dispatching its first task, and ending it
    task: float  # on the leader: applying an outcome and dispatching the next task
    follower_start: float
    follower_task: float
    runner: float  # a task that does nothing
    heartbeat: float  # on the leader, per worker and second


class World(NamedTuple):
    """The parameters of the simulated cluster and workload."""

    hosts: int
    groups: int
    cores: int = 8
    workers_max: int = 100  # workers that send heartbeats to each leader
    tasks: int = 1  # sequential tasks per execution
    work_s: float = 0.0  # processor time of a task beyond that of an empty one
    network_s: float = 0.000_25  # one way
    sync_s: float = 0.000_5  # fdatasync


class Outcome(NamedTuple):
    """Simulation results. `loops` is the busiest leader loop's utilization, and `processors` the mean CPU
    utilization.
    """

    per_second: float
    loops: float
    processors: float
    p50_s: float


class Server:
    """A resource with limited concurrency and a FIFO queue."""

    def __init__(self, places: int) -> None:
        self.free = places
        self.line: deque[Process] = deque()
        self.busy_s = 0.0


Need = tuple[tuple[Server, ...], float]
"""A resource request: (servers to hold together, acquired in this order; duration)."""
Process = Generator[Need, None, None]


class Clock:
    """Runs processes in virtual time."""

    def __init__(self) -> None:
        self.now = 0.0
        self._events: list[tuple[float, int, Process, tuple[Server, ...]]] = []
        self._numbers = itertools.count()
        # waiting process -> (its need, servers acquired so far)
        self._wanted: dict[Process, tuple[Need, int]] = {}

    def start(self, process: Process) -> None:
        """Advance the process to its next need, unless it has finished."""
        need = next(process, None)
        if need is not None:
            self._take(process, need, 0)

    def _take(self, process: Process, need: Need, have: int) -> None:
        servers, seconds = need
        for place in range(have, len(servers)):
            if not servers[place].free:
                self._wanted[process] = (need, place)
                servers[place].line.append(process)
                return
            servers[place].free -= 1
        for server in servers:
            server.busy_s += seconds
        heapq.heappush(self._events, (self.now + seconds, next(self._numbers), process, servers))

    def run(self, until: float) -> None:
        """Process all events up to the time `until`."""
        while self._events and self._events[0][0] <= until:
            self.now, _, process, servers = heapq.heappop(self._events)
            for server in servers:
                if server.line:  # hand the slot to the longest waiter
                    following = server.line.popleft()
                    need, place = self._wanted.pop(following)
                    self._take(following, need, place + 1)
                else:
                    server.free += 1
            self.start(process)


def simulate(world: World, costs: Costs, *, clients: int, seconds: float, seed: int = 1) -> Outcome:
    """Simulate closed-loop clients for `seconds` of virtual time, after an equally long warm-up."""
    rng, clock = random.Random(seed), Clock()
    hosts = [Server(world.cores) for _ in range(world.hosts)]
    loops = [Server(1) for _ in range(world.groups)]
    places = [[hosts[(group + n) % world.hosts] for n in range(REPLICAS)] for group in range(world.groups)]
    took: list[float] = []

    def commit(group: int, cost: float) -> Process:
        """Load both followers, but wait only for the faster one and the leader's own disk."""
        first, second = places[group][1:]
        clock.start(_once((second,), cost))
        yield (), world.network_s
        yield (first,), cost
        yield (), world.network_s + world.sync_s

    def client() -> Process:
        while True:
            began = clock.now
            group = rng.randrange(world.groups)
            leader = (loops[group], places[group][0])
            yield (rng.choice(hosts),), costs.api
            yield (), world.network_s
            yield leader, costs.start
            yield from commit(group, costs.follower_start)
            for _ in range(world.tasks):
                yield (), world.network_s
                yield (rng.choice(hosts),), costs.runner + world.work_s
                yield (), world.network_s
                yield leader, costs.task
                yield from commit(group, costs.follower_task)
            yield (), world.network_s
            took.append(clock.now - began)

    def heartbeats(group: int) -> Process:
        """Charge the group's leader for its workers' heartbeats, 100 times per second."""
        cost = costs.heartbeat * min(world.hosts, world.workers_max) / 100
        while True:
            clock.start(_once((loops[group], places[group][0]), cost))
            yield (), 0.01

    for group in range(world.groups):
        clock.start(heartbeats(group))
    for _ in range(clients):
        clock.start(client())
    clock.run(seconds)
    took.clear()
    for server in (*hosts, *loops):
        server.busy_s = 0.0
    clock.run(2 * seconds)
    return Outcome(
        per_second=len(took) / seconds,
        loops=max(loop.busy_s for loop in loops) / seconds,
        processors=sum(host.busy_s for host in hosts) / seconds / world.cores / world.hosts,
        p50_s=sorted(took)[len(took) // 2] if took else float("nan"),
    )


def _once(servers: tuple[Server, ...], seconds: float) -> Process:
    """A process with one need."""
    yield servers, seconds
