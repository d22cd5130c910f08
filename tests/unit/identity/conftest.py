from __future__ import annotations

from pathlib import Path

import pytest

from node.identity.identity import NodeIdentity, bootstrap_cluster


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, NodeIdentity]:
    """A founded cluster; its directory is only read."""
    directory = tmp_path_factory.mktemp("founder")
    return directory, bootstrap_cluster(directory, node_id="n1")
