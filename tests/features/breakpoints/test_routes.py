"""The routes of breakpoints in a cluster that has members of an earlier release."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.features.breakpoints import api
from tests.api_server import serve


async def test_below_their_feature_level_all_routes_say_to_upgrade(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serve(tmp_path) as served:
        monkeypatch.setattr(api, "BREAKPOINTS_LEVEL", served.api.node.level() + 1)
        for route in (api.add, api.list_all, api.get, api.extend, api.remove, api.go_on):
            body = {"workflow_id": "order", "step": "charge"} if route is api.add else None
            async with served.http.request(route.method, route.path.format(id="0" * 26), json=body) as answer:
                said = (await answer.json())["detail"]
                assert (answer.status, "upgrade all nodes first" in said) == (409, True), route.name
