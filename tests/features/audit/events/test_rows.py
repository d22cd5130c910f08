"""Tests that each event is recorded once, and that the deduplication state does not grow."""

from __future__ import annotations

from node.authorization.caller import Caller
from node.coordinator.run import commands as c
from node.coordinator.state.auth.api_tokens import ApiToken
from node.features.access.tokens.state import CreateApiToken, RevokeApiToken
from node.features.audit.events.state import EXPIRED_TOKENS, NODE_SETTINGS, ExpireApiToken, RecordNodeSettings
from tests.unit.coordinator.plans import Machine

NODE = Caller("node:a", "", "", "node")


def test_settings_are_recorded_once_and_stored_only_for_members():
    machine = Machine()
    machine.do(c.MemberUp("a", "a:1", "a:2", "voter", "1", 1, None, {}))
    for id, records in ("a", 1), ("a", 0), ("stranger", 0):
        assert len(machine.do(RecordNodeSettings(id, {"slots": "=4"}), by=NODE).audited) == records
    machine.do(c.RemoveMember("a"))
    machine.do(c.MemberUp("b", "b:1", "b:2", "voter", "1", 1, None, {}))
    machine.do(RecordNodeSettings("b", {"slots": "=4"}), by=NODE)
    assert list(NODE_SETTINGS.of(machine.state)) == ["b"]


def test_a_token_expiry_is_recorded_once_and_forgotten_with_the_token():
    machine = Machine()
    for id in "xyz":
        machine.do(CreateApiToken(ApiToken(id, b"h", id, "shop", "viewer", 0.0, 1.0)))
        assert [len(machine.do(ExpireApiToken(id, ""), by=NODE).audited) for _ in range(2)] == [1, 0]
        machine.do(RevokeApiToken(id))
    assert list(EXPIRED_TOKENS.of(machine.state)) == ["z"]
