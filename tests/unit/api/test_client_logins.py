"""Tests the file in which the client saves logins."""

import stat

from thaiyyal.kept_logins import Login, keep_login, login_for


def test_only_the_owner_can_read_a_saved_login(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    login = Login(("https://node.example",), "token", 2e9, "refresh token", "ada")
    keep_login(login)
    assert login_for("https://node.example") == login
    file = tmp_path / "thaiyyal-node/logins.json"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert stat.S_IMODE(file.parent.stat().st_mode) == 0o700
