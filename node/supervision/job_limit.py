"""Limits the running and queued jobs of a feature's helper processes, for each caller and in total."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field

from node.errors import Overloaded


@dataclass(slots=True)
class JobLimit:
    """Counts jobs. A rejection says "N `noun` `state`", and names the limit `name_max` or `name_of_caller_max`."""

    total_max: int
    of_caller_max: int
    noun: str
    state: str
    name: str = "jobs"
    _callers: list[str] = field(default_factory=list, init=False)

    @contextlib.contextmanager
    def admit(self, caller: str) -> Iterator[None]:
        """Count one job for the duration of the block. Raises `Overloaded`."""
        wait = f"{self.state} on this node; try again in a moment"
        if self._callers.count(caller) >= self.of_caller_max:
            raise Overloaded(
                f"{self.of_caller_max} of your {self.noun} {wait}", limit=f"{self.name}_of_caller_max"
            )
        if len(self._callers) >= self.total_max:
            raise Overloaded(f"{self.total_max} {self.noun} {wait}", limit=f"{self.name}_max")
        self._callers.append(caller)
        try:
            yield
        finally:
            self._callers.remove(caller)
