"""Pure functions for quorum calculations."""

from __future__ import annotations

from collections.abc import Collection, Iterable


def majority(voters: int) -> int:
    """Return the size of a majority of `voters`. Raises `ValueError` for an empty group."""
    if voters < 1:
        raise ValueError("a group without voters has no majority")
    return voters // 2 + 1


def quorum_index(matched: Collection[int]) -> int:
    """Return the highest log index that a majority of voters has on disk.

    `matched` has one index per voter in any order, including the leader if it is a voter. 0 means no entries. The
    caller must also check that the entry is from its own term (paper, section 5.4.2). Raises `ValueError` for an empty
    group.
    """
    count = len(matched)
    return sorted(matched)[count - majority(count)]


def has_quorum(agreeing: Iterable[str], voters: Collection[str]) -> bool:
    """Return whether `agreeing` includes a majority of `voters`. Non-voters and duplicates are ignored."""
    return len(set(agreeing).intersection(voters)) >= majority(len(voters))
