"""Describes a lab cluster's regions, their voters, and the round trips between them. Does no I/O."""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from typing import Final

NAMES: Final = ("eu-west", "us-east", "ap-south", "sa-east", "af-south", "us-west", "ap-east")
SIZES: Final = (1, 3, 5, 7)
round_trip_ms_max: Final = 1000.0


@dataclass(frozen=True, slots=True)
class Layout:
    """The voters per region and the delays between regions. Raises `ValueError` if they are invalid.

    `round_trips_ms` lists the pairs in the order 1-2, 1-3, …, 2-3, …. If it is empty, there is no delay.
    """

    voters: tuple[int, ...] = (2, 2, 1)
    round_trips_ms: tuple[float, ...] = ()
    has_witness: bool = True  # applies to a sole voter in the last of three or more regions

    def __post_init__(self) -> None:
        count = len(self.voters)
        if not 1 <= count <= len(NAMES) or min(self.voters) < 1:
            raise ValueError(
                f"there are 1 to {len(NAMES)} regions, each with one voter or more, such as 2,2,1"
            )
        if sum(self.voters) not in SIZES:
            raise ValueError(f"{self} are {sum(self.voters)} voters; 1, 3, 5 or 7 may vote, such as 2,2,1")
        pairs = [f"{a}-{b}" for a, b in itertools.combinations(range(1, count + 1), 2)]
        if len(self.round_trips_ms) not in (0, len(pairs)):
            raise ValueError(
                f"the regions {self} need a round trip for each pair ({', '.join(pairs) or 'there is none'}): "
                f"{len(pairs)}, not {len(self.round_trips_ms)}"
            )
        if not all(0 <= trip <= round_trip_ms_max for trip in self.round_trips_ms):
            raise ValueError(f"a round trip takes 0 to {round_trip_ms_max:g} ms")

    def __str__(self) -> str:
        return "-".join(map(str, self.voters))

    def words(self) -> str:
        """Describe the layout for a report."""
        regions = ", ".join(
            f"{name} {'a witness' if name == self.witness else count}"
            for name, count in zip(self.names, self.voters, strict=True)
        )
        trips = ", ".join(f"{a} to {b} {trip:g} ms" for (a, b), trip in self.round_trips().items())
        return f"voters in {regions}; round trips: {trips or 'no delay'}"

    @property
    def names(self) -> tuple[str, ...]:
        """The region names, in order."""
        return NAMES[: len(self.voters)]

    @property
    def witness(self) -> str:
        """The region of the witness, or an empty string if there is none."""
        return self.names[-1] if self.has_witness and len(self.voters) >= 3 and self.voters[-1] == 1 else ""

    @property
    def working(self) -> tuple[str, ...]:
        """The regions whose nodes run steps."""
        return tuple(name for name in self.names if name != self.witness)

    def round_trips(self) -> dict[tuple[str, str], float]:
        """Return the round trip in milliseconds for each unordered pair of regions."""
        return dict(zip(itertools.combinations(self.names, 2), self.round_trips_ms, strict=False))

    def places(self, others: int) -> list[str]:
        """Return each host's region: the voters first, then `others` hosts spread round robin over the
        working regions.
        """
        voters = [name for name, count in zip(self.names, self.voters, strict=True) for _ in range(count)]
        return [*voters, *itertools.islice(itertools.cycle(self.working), others)]
