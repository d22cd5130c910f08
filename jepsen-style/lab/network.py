"""The hosts of one run: network namespaces on one switch, with no route to the outside.

    with network(5, seed=7) as net:  # hosts 1 to 5, plus a client host for this process
        net.isolate({1, 2})          # from 3, 4, and 5; clients still reach all hosts
        net.heal()
        net.spread({1: "a", 2: "a", 3: "b"}, {("a", "b"): 80})  # 80 ms round trip; survives `heal`

This needs root and /dev/net/tun. All names include this process's pid, and everything is removed when the block ends.
The next run cleans up after one that was killed.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from lab.switch import enter

PREFIX: Final = "thaiyyal-lab-"
NAMESPACES: Final = Path("/run/netns")


class LabRefused(Exception):
    """This machine lacks a capability that the lab needs. The message says which."""


class Network:
    """The network between hosts 1 to `count` and the client host, which comes last. Rules apply until `heal`."""

    def __init__(self, names: list[str], switch: subprocess.Popen[str]) -> None:
        self._names = names
        self._switch = switch
        self.hosts = list(range(1, len(names)))
        self.client = len(names)
        self.stats: dict[str, int] = {}
        self.regions: dict[int, str] = {}  # by host; a host without a region has no added delay
        self._round_trips_ms: dict[frozenset[str], float] = {}
        self._dark: set[int] = set()

    def address(self, host: int) -> str:
        """Return the host's IP address."""
        return f"10.77.0.{host}"

    def entering(self, host: int) -> list[str]:
        """Return the prefix that runs a command on the host. It uses exec, so the pid is the command's."""
        return ["nsenter", f"--net={self.namespace(host)}"]

    def namespace(self, host: int) -> Path:
        """Return the path of the host's namespace, for a process that enters it directly."""
        return NAMESPACES / self._names[host - 1]

    def set_rules(self, rules: Iterable[tuple[int, int, dict[str, float] | None]]) -> None:
        """Apply rules (see `switch.Rule`). They are in effect when this returns."""
        self._order(rules=list(rules))

    def _order(self, **order: Any) -> None:
        assert self._switch.stdin is not None
        assert self._switch.stdout is not None
        self._switch.stdin.write(json.dumps(order) + "\n")
        self._switch.stdin.flush()
        self.stats = _answer(self._switch)["stats"]

    def treat(self, pairs: Iterable[tuple[int, int]], **rule: float) -> None:
        """Apply one rule to all the given (source, target) pairs."""
        self.set_rules((source, target, rule) for source, target in pairs)

    def cut(self, pairs: Iterable[tuple[int, int]]) -> None:
        """Drop all traffic for the given (source, target) pairs."""
        self.treat(pairs, loss=1.0)

    def isolate(self, group: Collection[int], others: Collection[int] | None = None) -> None:
        """Partition `group` from `others`, which defaults to all other hosts except the client host."""
        rest = [host for host in (self.hosts if others is None else others) if host not in group]
        self.cut([pair for a in group for b in rest for pair in ((a, b), (b, a))])

    def heal(self) -> None:
        """Remove all rules. Delays between regions remain, and powered-off hosts stay off."""
        everybody = [*self.hosts, self.client]
        self.set_rules((a, b, None) for a in everybody for b in everybody if a != b)

    def spread(self, regions: Mapping[int, str], round_trips_ms: Mapping[tuple[str, str], float]) -> None:
        """Assign hosts to regions and set the round trips between regions. Each direction gets half the delay."""
        self.regions = dict(regions)
        self._round_trips_ms = {frozenset(pair): trip for pair, trip in round_trips_ms.items()}
        self._set_distances()

    def place(self, host: int, region: str | None) -> None:
        """Move one host, such as `client`, to a region. With None, it has no added delay to any region."""
        if region is None:
            self.regions.pop(host, None)
        else:
            self.regions[host] = region
        self._set_distances()

    def _set_distances(self) -> None:
        self._order(
            distances=[
                (source, target, self._round_trips_ms.get(frozenset((here, there)), 0.0) / 2000)
                for source, here in self.regions.items()
                for target, there in self.regions.items()
                if here != there
            ]
        )

    def hosts_in(self, region: str) -> list[int]:
        """Return the region's hosts, excluding the client host. Raises `ValueError` if there are none."""
        found = [host for host in self.hosts if self.regions.get(host) == region]
        if not found:
            raise ValueError(f"no host is in {region!r}; there are {sorted(set(self.regions.values()))}")
        return found

    def cut_region(self, region: str, *, only_from: str | None = None, clients_too: bool = False) -> None:
        """Partition a region from all others, or from `only_from`. With `clients_too`, clients reach only their own
        side.
        """
        inside = self.hosts_in(region)
        outside = (
            self.hosts_in(only_from) if only_from else [host for host in self.hosts if host not in inside]
        )
        if clients_too and self.regions.get(self.client) == region:
            inside.append(self.client)
        elif clients_too and only_from in (None, self.regions.get(self.client)):
            outside.append(self.client)
        self.isolate(inside, outside)

    def power(self, hosts: Iterable[int], *, on: bool) -> None:
        """Power hosts on or off. A host that is off is silent, even to clients: connections are not closed
        or refused.
        """
        self._dark = self._dark - set(hosts) if on else self._dark | set(hosts)
        self._order(dark=sorted(self._dark))

    def forget_connections(self, hosts: Iterable[int]) -> None:
        """Discard unsent data in the sockets of killed processes, as a reboot would, if the kernel supports it."""
        for host in hosts:
            subprocess.run([*self.entering(host), "ss", "--kill", "--tcp"], capture_output=True, check=False)


@contextlib.contextmanager
def network(count: int, *, seed: int) -> Iterator[Network]:
    """Create hosts 1 to `count`. This thread and its children run on the client host until the block ends.

    Raises `LabRefused`.
    """
    if os.geteuid() != 0:
        raise LabRefused("network namespaces need root")
    _sweep()
    names = [f"{PREFIX}{os.getpid()}-{number}" for number in range(1, count + 2)]
    outside = os.open("/proc/self/ns/net", os.O_RDONLY)
    switch: subprocess.Popen[str] | None = None
    try:
        for name in names:
            _ip("netns", "add", name)
        switch = subprocess.Popen(
            [sys.executable, str(Path(__file__).with_name("switch.py")), "--seed", str(seed), *names],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,  # Ctrl-C goes to the harness, which stops the switch last
        )
        _answer(switch)
        for number, name in enumerate(names, start=1):
            _configure(name, number, len(names))
        enter(os.open(NAMESPACES / names[-1], os.O_RDONLY))
        yield Network(names, switch)
    finally:
        enter(outside)
        if switch is not None:
            assert switch.stdin is not None
            assert switch.stdout is not None
            switch.stdin.close()
            switch.wait(10)
            switch.stdout.close()
        for name in names:
            _remove(name)


def _configure(name: str, number: int, count: int) -> None:
    """Set addresses and static neighbour entries. Without ARP, healing takes effect immediately."""
    lines = [
        "link set lo up",
        f"link set eth0 address 02:00:00:00:00:{number:02x}",
        f"addr add 10.77.0.{number}/24 dev eth0",
        "link set eth0 up",
    ]
    lines += [
        f"neigh replace 10.77.0.{other} lladdr 02:00:00:00:00:{other:02x} dev eth0 nud permanent"
        for other in range(1, count + 1)
        if other != number
    ]
    _ip("-n", name, "-batch", "-", text="\n".join(lines) + "\n")


def _ip(*arguments: str, text: str = "") -> None:
    try:
        done = subprocess.run(["ip", *arguments], input=text, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise LabRefused("the command `ip` is missing: install iproute2") from None
    if done.returncode != 0:
        raise LabRefused(f"ip {' '.join(arguments)}: {done.stderr.strip()}")


def _remove(name: str) -> None:
    if (NAMESPACES / name).exists():
        subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)


def _sweep() -> None:
    """Remove namespaces left by runs whose process no longer exists."""
    for left in NAMESPACES.glob(f"{PREFIX}*"):
        pid = left.name.removeprefix(PREFIX).partition("-")[0]
        if pid.isdigit() and not Path("/proc", pid).exists():
            _remove(left.name)


def _answer(switch: subprocess.Popen[str]) -> dict[str, Any]:
    assert switch.stdout is not None
    line = switch.stdout.readline()
    if not line:
        raise LabRefused("the switch has ended: /dev/net/tun may not be allowed here; its error is above")
    answer: dict[str, Any] = json.loads(line)
    return answer
