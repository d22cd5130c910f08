"""Pure functions that compute the configuration after a single-member change. `Raft` proposes the result."""

from __future__ import annotations

from collections.abc import Mapping

from raft.storage_api import Config


def with_learner(config: Config, node_id: str, address: str) -> Config:
    """Return `config` with a new learner, or with a new address for an existing member."""
    if node_id in config.voters:
        return Config({**config.voters, node_id: address}, config.learners)
    return Config(config.voters, {**config.learners, node_id: address})


def with_voter(config: Config, node_id: str) -> Config:
    """Return `config` with the learner promoted to voter, at the same address."""
    address = config.learners.get(node_id, config.voters.get(node_id, ""))
    return Config({**config.voters, node_id: address}, _without(config.learners, node_id))


def without_member(config: Config, node_id: str) -> Config:
    """Return `config` without the given voter or learner."""
    return Config(_without(config.voters, node_id), _without(config.learners, node_id))


def _without(members: Mapping[str, str], node_id: str) -> dict[str, str]:
    return {name: address for name, address in members.items() if name != node_id}
