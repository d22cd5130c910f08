from __future__ import annotations

import pytest

from node.identity.chain_signatures import signer_of
from node.identity.identity import bootstrap_cluster
from tests.features.privacy.erasure.rig import erasure_rig


@pytest.fixture(scope="session")
def founder(tmp_path_factory):
    return bootstrap_cluster(tmp_path_factory.mktemp("founder"), node_id="n1")


@pytest.fixture
async def office(tmp_path, founder):
    async with erasure_rig(tmp_path, signer_of(founder)) as found:
        yield found
