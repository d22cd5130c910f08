"""Debian's Mosquitto. Its user may not write below `closed/`."""

from __future__ import annotations

import os
import pwd
import shutil
import subprocess
from collections.abc import Iterable

from paho.mqtt import publish

from tests.packages.servers.broker import Broker

PROGRAM = shutil.which("mosquitto") or shutil.which("mosquitto", path="/usr/sbin")
MISSING = "" if PROGRAM else "no Mosquitto: apt-get install mosquitto"


class Mosquitto(Broker):
    says_when_ready = " running"

    def __init__(self, *settings: str) -> None:
        self._settings = settings

    def send(self, topic: str, payloads: Iterable[bytes], *, qos: int = 1, retain: bool = False) -> None:
        publish.multiple([(topic, each, qos, retain) for each in payloads], "127.0.0.1", self.port)

    def _prepare(self) -> list[str]:
        self.mutual_port = self._other_ports[0]  # requires a client certificate
        command = ["mosquitto_passwd", "-c", "-b", "users", self.user, self.password]
        subprocess.run(command, cwd=self.folder, check=True)
        (self.folder / "rights").write_text(f"topic #\nuser {self.user}\ntopic deny closed/#\ntopic #\n")
        tls = ["certfile certificate.pem", "keyfile key.pem", "cafile ca.pem"]
        lines = [
            *(f"user {pwd.getpwuid(os.getuid()).pw_name}", "persistence true", "set_tcp_nodelay true"),
            *("allow_anonymous true", "password_file users", "acl_file rights", "max_packet_size 1000000"),
            *(f"listener {self.port} 127.0.0.1", *self._settings),
            *(f"listener {self.tls_port} 127.0.0.1", *tls),
            *(f"listener {self.mutual_port} 127.0.0.1", *tls, "require_certificate true"),
        ]
        (self.folder / "mosquitto.conf").write_text("\n".join(lines) + "\n")
        return [str(PROGRAM), "-c", "mosquitto.conf"]
