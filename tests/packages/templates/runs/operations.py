"""Scenarios for the operations templates. Slack, the website and the deployed service are mocks."""

from __future__ import annotations

import json
from hashlib import sha256

from tests.packages.templates.runs import for_template


def folder_in(parent, name):
    """Create a folder that the SSH server's account can write to."""
    (folder := parent / name).mkdir()
    folder.chmod(0o777)
    return folder


@for_template("certificate-expiry")
def an_expiring_certificate_and_a_port_without_tls_alert_once(used):
    dovecot = used.servers["imap"]
    tls, plain = (f"127.0.0.1:{port}" for port in (dovecot.fields["port"], dovecot.plain_port))
    used.use(hosts=[tls, plain])
    assert used.run(hosts=[tls], days=0) == {"checked": 1, "due": [], "told": False}
    assert used.run() == {"checked": 2, "due": [tls, plain], "told": True}
    assert used.run()["told"] is False
    (post,) = used.posts("Certificates")
    assert f"{tls} runs out on 20" in post
    assert f"{plain} shows no certificate" in post


@for_template("website-watch")
def only_a_second_failure_counts_and_each_change_alerts_once(used):
    url = f"{used.services.address}/site"
    used.use(url=url, words="Our shop", second_look="10ms")
    sound, away, wrong = (200, "<h1>Our shop</h1>"), (503, "away"), (200, "No database")
    for pages, state, alerted in [
        ([sound], "up", False),
        ([away, sound], "up", False),
        ([wrong, away], "down", True),
        ([away, wrong], "down", False),
        ([sound], "up", True),
    ]:
        used.services.routes["GET", "site"] = lambda _, pages=pages: pages.pop(0)
        assert (used.run(), pages) == ({"state": state, "told": alerted}, [])
    down, up = used.posts(url)
    assert down.startswith(f"{url} is down\n")
    assert "503" in down
    assert up == f"{url} is up\nIt answers again."


@for_template("disk-alarm")
def an_alarm_its_end_and_a_missing_path_each_alert_once(used):
    home = used.servers["ssh"].home
    folder = folder_in(home, "-data; $(touch hit)")
    used.use(name="db-7", paths=[folder.name])
    assert used.run(percent=105) == {"alarms": [], "told": False}
    assert used.run(percent=0) == {"alarms": [folder.name], "told": True}
    assert used.run(percent=0)["told"] is False
    assert used.run(percent=105) == {"alarms": [], "told": True}
    folder.rmdir()
    assert used.run() == {"alarms": ["unknown"], "told": True}
    assert [post.split("\n")[0] for post in used.posts("db-7")] == [
        "db-7: a disk is filling up",
        "db-7: the disks have room",
        "db-7: the disks cannot be measured",
    ]
    assert not (home / "hit").exists()


@for_template("backup-to-s3")
def the_dump_is_restored_and_an_empty_one_alerts(used):
    used.use(table="Sales; of 2027")
    server = used.servers["postgres"]
    used.sql_at("postgres", "create database backed_up")
    used.sql_at(
        "backed_up", 'create table "Sales; of 2027" as select generate_series(1, 42); create table empty ()'
    )
    login = f"host=127.0.0.1\nport={server.port}\nuser={server.user}\npassword={server.password}\n"
    services = f"[shop]\n{login}dbname=backed_up\n[restore-test]\n{login}"
    (used.servers["ssh"].home / ".pg_service.conf").write_text(services)
    tested = used.run()
    stored = used.objects()
    assert (tested["rows"], tested["sha256"]) == (42, sha256(stored[tested["key"]]).hexdigest())
    assert stored[tested["key"]].startswith(b"PGDMP")
    assert json.loads(stored[tested["key"] + ".tested.json"]) == tested
    assert used.posts("backup") == []
    assert used.end(used.start(table="empty")).error.code == "backup_failed"
    (post,) = used.posts("backup")
    assert "the table empty is empty" in post
    assert sorted(key.rpartition(".")[2] for key in used.objects()) == ["dump", "dump", "json"]
    assert used.sql_at("postgres", "select from pg_database where starts_with(datname, 'restore_test')") == []


@for_template("log-errors")
def each_line_counts_once_also_when_it_is_half_written_or_rotated(used):
    log = folder_in(used.servers["ssh"].home, "logs") / "shop's.log"
    used.use(name="web-9", file=f"logs/{log.name}")

    def kinds_after(text):
        with log.open("a", encoding="utf-8") as file:
            file.write(text)
        return [(each["count"], each["text"]) for each in used.run()["top"]]

    orders = "".join(f"08:00:{n} ERROR order {n} of 4be0643f-1d98-573b is late\n" for n in range(12))
    assert kinds_after(f"08:00 INFO ครับ\n08:00 ERROR <!channel> $(id)\n{orders}08:01 ERROR ครึ่") == [
        (12, "ERROR order # of # is late"),
        (1, "ERROR <!channel> $(id)"),
    ]
    assert kinds_after("ง\n") == [(1, "ERROR ครึ่ง")]
    assert kinds_after("08:02 INFO well\n") == []
    log.write_bytes(log.read_bytes() + b"ERROR old\n")
    log.rename(f"{log}.1")
    assert kinds_after("ERROR new\n") == [(1, "ERROR new"), (1, "ERROR old")]
    posts = used.posts("web-9")
    assert len(posts) == 3
    assert posts[0].endswith("\nErrors: 13\nKinds: 2")


@for_template("deploy")
def a_healthy_release_stays_and_an_unhealthy_one_is_rolled_back(used):
    app = folder_in(used.servers["ssh"].home, "the app")
    for version in ("1", "2", "broken", "silent"):
        (app / "releases" / version).mkdir(parents=True)
        if version != "broken":
            (app / "releases" / version / "version").write_text(version)
    (app / "current").symlink_to("releases/1")
    restart = "cd 'the app' && cat current/version > running"
    used.use(folder=app.name, restart=restart, approvers=[used.login], second_person=False, settle="10ms")

    def health(_):
        running = (app / "running").read_text()
        return 200, "welcome" if running == "silent" else {"version": running}

    used.services.routes["GET", "app/health"] = health

    def deployed(version, approved=None):
        execution_id = used.start(version=version)
        if approved is not None:
            used.client.signal(execution_id, "approval:approve", {"approved": approved})
        ended = used.end(execution_id)
        return ended.error.code if ended.error else ended.final_output["status"], (
            app / "current"
        ).readlink().name

    assert deployed("3") == ("release_missing", "1")
    assert deployed("../releases") == ("release_missing", "1")
    assert deployed("2", False) == ("not approved", "1")
    assert deployed("2", True) == ("deployed", "2")
    assert deployed("2") == ("live already", "2")
    assert deployed("broken", True) == ("turned_back", "2")
    assert deployed("silent", True) == ("turned_back", "2")
    assert (app / "running").read_text() == "2"
    assert len(used.posts("Deployment to the app")) == 3


@for_template("sensor-limits")
def a_value_that_hovers_at_the_limit_alerts_once(used):
    used.use()
    broker = used.servers["mqtt"]
    broker.send("sensors/a/temperature", [b"5"], retain=True)  # its run shows that the trigger has subscribed
    messages = {"connection": f"{used.name}-broker", "topic": "sensors/+/temperature", "retained": True}
    used.follow(when={"mqtt.messages": messages, "equal_messages": True})
    used.outputs(1)
    broker.send("sensors/a/temperature", [b'{"value": 9}', b"7.9", b"9", b"9", b"7.5", b"offline"])
    broker.send("sensors/b/temperature", [b"-1"])
    assert sum(output["told"] for output in used.outputs(8)) == 4
    assert [post.split("\n")[0].partition(" is ")[2] for post in used.posts("sensors/a/")] == [
        "too high",
        "normal",
        "unreadable",
    ]
    assert used.posts("sensors/b/") == ["sensors/b/temperature is too low\nIt reads -1.\nLimits: 2 to 8"]
