"""Tests the file in which the client saves logins."""

import stat

from thaiyyal._transport.login_store import StoredLogin, find_login, save_login


def test_only_the_owner_can_read_a_saved_login(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    login = StoredLogin(("https://node.example",), "token", 2e9, "refresh token", "ada")
    save_login(login)
    assert find_login("https://node.example") == login
    file = tmp_path / "thaiyyal-node/logins.json"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert stat.S_IMODE(file.parent.stat().st_mode) == 0o700
