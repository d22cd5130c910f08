"""Simulates a tenant that moves among three partitions under load, while leaders fail and the network misbehaves.

Real code: the state machine (`apply`, with starts, idempotency keys, timers and the tenant fence), all commands of a
move in the three logs, the driver (`MoveDriver`), the part that copies and purges rows (`RowsPart`), the relay of
outcomes (`OutcomeRelay`), the check of a request's epoch, and the choice of the attempts that a leader may dispatch
(`outstanding`).

Modelled: Raft (each partition has one committed state, and a proposal of a failed leader may or may not commit), the
leader's dispatcher and timers, one worker for each partition, the copies of the directory, and request routing.
History, payloads, sleeping executions, and crashes of workers are not simulated.
"""

from __future__ import annotations

import contextlib
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from node.authorization.caller import Caller
from node.cluster.partitions.directory import DEFAULT_PARTITION, Directory
from node.cluster.partitions.directory import Partition as PartitionRow
from node.coordinator.state.commands import Command
from node.errors import OutcomeUnknown, ThaiyyalError, Unavailable
from node.features.partitions.directory.state import PARTITIONS, directory_of
from node.features.partitions.moves.state import DEPARTURES, AbandonMove, RequestMove, ResumeTenant
from tests.sim.partitions.checks import Checks
from tests.sim.partitions.partition import PLAN, TENANT, Leader, Partition
from tests.sim.partitions.scheduler import Future, Scheduler
from tests.unit.coordinator.plans import start

NAMES = (DEFAULT_PARTITION, "eu", "us")
FAULTS_S = 8.0
"""Moves and faults start during this time. Afterwards, everything must reach its final state within `SETTLE_S`."""
SETTLE_S = 200.0
CALL_S = 0.6

Handler = Callable[[Leader], Awaitable[Any]]


class World:
    """The partitions, the network between them, the clients and the operator. The seed determines the whole run."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.clock = Scheduler()
        self.checks = Checks(self)
        self.partitions = {name: Partition(self, name) for name in NAMES}
        for number, name in enumerate(NAMES[1:], 1):
            PARTITIONS.of(self.partitions[DEFAULT_PARTITION].state)[number] = PartitionRow(number, name)
        self.directories = [Directory()]  # every version so far
        self.clients = 0
        self._cut_until = dict.fromkeys(NAMES, 0.0)
        self._delivered: dict[str, list[Handler]] = {name: [] for name in NAMES}
        self._loss, self._slowness = rng.choice([0.0, 0.01, 0.05]), rng.choice([0.0, 0.02, 0.06])
        self._replays, self._ambush = rng.choice([0.0, 0.1, 0.4]), rng.choice([0.0, 0.05, 0.2])

    def run(self) -> Counter[str]:
        """Run the simulation, and count what it has exercised. Raises `AssertionError`."""
        clock, rng = self.clock, self.rng
        for partition in self.partitions.values():
            partition.elect()
        for number in range(rng.randint(3, 7)):
            clock.spawn(self._client(f"k{number}"))
        clock.spawn(self._operator())
        for _ in range(rng.choice([0, 2, 5])):
            clock.later(rng.random() * FAULTS_S, self._fault, rng.choice(NAMES))
        clock.run(FAULTS_S + 1)
        while problem := self.checks.unfinished():
            assert clock.now < FAULTS_S + SETTLE_S, problem
            clock.run(clock.now + 2)
        return self.checks.totals + Counter(executions=len(self.checks.finished))

    # ---- Faults

    @property
    def _is_hostile(self) -> bool:
        return self.clock.now < FAULTS_S

    def _fault(self, name: str) -> None:
        duration_s = self.rng.choice([0.2, 1.0, 3.0, 3.0, 50.0]) * self.rng.random()
        if self.rng.random() < 0.6:
            self.checks.totals["leader_changes"] += 1
            self.partitions[name].lose_leader(duration_s)
        else:
            self.checks.totals["network_partitions"] += 1
            self._cut_until[name] = self.clock.now + duration_s

    def on_announced(self, partition: Partition) -> None:
        """Wake the driver, spread the directory, and sometimes strike at this step of a move."""
        if partition.leader is not None:
            self.clock.later(0.0, partition.leader.wake)
        home = partition.state.tenant_homes.get(TENANT)
        is_closed = home is not None and home.phase == "closed"
        if self._is_hostile and self.rng.random() < self._ambush * (4 if is_closed else 0.5):
            victim = self.rng.choice((partition.name, home.other) if is_closed else NAMES)
            self.clock.later(self.rng.random() * 0.15, self._fault, victim)
        if (
            partition.name == DEFAULT_PARTITION
            and (now := directory_of(partition.state)) != self.directories[-1]
        ):
            self.directories.append(now)
            for each in self.partitions.values():
                self.clock.later(self.delay(), self._update_directory, each)

    def _update_directory(self, partition: Partition) -> None:
        if self._is_cut(DEFAULT_PARTITION, partition.name):
            self.clock.later(1.0, self._update_directory, partition)
            return
        partition.directory = self.directories[-1]
        if partition.leader is not None:
            partition.leader.wake()

    # ---- The network

    def delay(self) -> float:
        is_slow = self._is_hostile and self.rng.random() < self._slowness
        return self.rng.random() * (4.0 if is_slow else 0.03)

    def _is_cut(self, one: str, other: str) -> bool:
        return (
            one != other
            and max(self._cut_until.get(one, 0.0), self._cut_until.get(other, 0.0)) > self.clock.now
        )

    def _send(self, sender: str, receiver: str, *call: Any) -> None:
        if not self._is_cut(sender, receiver) and not (self._is_hostile and self.rng.random() < self._loss):
            self.clock.later(self.delay(), *call)

    def call(self, sender: str, receiver: str, handler: Handler, *, is_replayed: bool = True) -> Future:
        """Run a handler on a partition's leader. An earlier request may arrive again just before it."""
        response, delivered = Future(), self._delivered[receiver]

        def deliver() -> None:
            if delivered and self.rng.random() < self._replays:
                self.checks.totals["duplicates"] += 1
                self._serve(receiver, self.rng.choice(delivered), lambda result: None)
            if is_replayed:
                delivered.append(handler)
            self._serve(receiver, handler, partial(self._send, receiver, sender, response.settle))

        self._send(sender, receiver, deliver)
        self.clock.later(CALL_S, response.settle, OutcomeUnknown("no response"))
        return response

    def _serve(self, name: str, handler: Handler, respond: Callable[[Any], None]) -> None:
        async def serve(leader: Leader) -> None:
            try:
                respond(await handler(leader))
            except ThaiyyalError as error:
                respond(error)

        if (leader := self.partitions[name].leader) is not None:
            self.clock.spawn(serve(leader))
        elif self.rng.random() < 0.3:
            respond(Unavailable("there is no leader"))

    # ---- Clients and the operator

    async def _client(self, key: str) -> None:
        """Start an execution, and repeat the request later. The first try may use an outdated directory."""
        self.clients += 1
        tries = 0
        for _ in range(2):
            await self.clock.sleep(self.rng.random() * FAULTS_S * 0.75)
            directory = self.rng.choice(self.directories[-6:])
            while True:
                tries += 1
                placement = directory.placement_of(TENANT)
                request = partial(
                    self._start, start(PLAN, f"{key}-{tries}", tenant=TENANT, key=key), placement.epoch
                )
                with contextlib.suppress(ThaiyyalError):
                    await self.call("client", placement.partition, request)
                    break
                await self.clock.sleep(min(0.05 * tries, 2.0))
                directory = self.directories[-1]
        self.clients -= 1

    async def _start(self, command: Command, epoch: int, leader: Leader) -> None:
        caller = Caller("client", TENANT, "operator", "token", epoch=epoch)
        leader.state.tenant_homes.check_caller(caller)
        self.checks.request_admitted(self.partitions[leader.partition], epoch)
        await leader.propose(command, caller=caller)

    async def _operator(self) -> None:
        """Request one move after another, abandon some, and recover some tenants whose target does not respond."""
        rng = self.rng
        while True:
            await self.clock.sleep(rng.random() * 0.8)
            if not self._is_hostile:
                return
            placement = self.directories[-1].placement_of(TENANT)
            if not placement.target:
                others = [name for name in NAMES if name != placement.partition]
                self._commit(DEFAULT_PARTITION, RequestMove(TENANT, rng.choice(others)))
            elif rng.random() < 0.05:
                self._commit(DEFAULT_PARTITION, AbandonMove(TENANT))
            elif self._is_cut("client", placement.target) or self.partitions[placement.target].leader is None:
                departure = DEPARTURES.of(self.partitions[placement.source].state).get(TENANT)
                if departure is not None and rng.random() < 0.3:
                    self._commit(placement.source, ResumeTenant(TENANT, departure.epoch, "recovered", ""))

    def _commit(self, name: str, command: Command) -> None:
        if (leader := self.partitions[name].leader) is not None:
            leader.submit(command)


def simulate(seed: int) -> Counter[str]:
    """Run one seed, and count what it has exercised. Raises `AssertionError` if a guarantee is broken."""
    return World(seed).run()
