"""Runs RabbitMQ 4 from conda-forge, with its own Erlang port mapper."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aio_pika
from aio_pika.abc import AbstractChannel

from tests.packages.servers.broker import Broker

PREFIX = Path(__file__).parents[3] / "build/tools/rabbitmq"
PROGRAM = PREFIX / "lib/rabbitmq/sbin/rabbitmq-server"
MISSING = "" if PROGRAM.exists() else "RabbitMQ is not installed: run tests/runner/install.sh rabbitmq"


class RabbitServer(Broker):
    """The server checks consumer timeouts five times a second, and speaks MQTT on `mqtt_port`."""

    says_when_ready = "Server startup complete"

    def plain(self) -> dict[str, Any]:
        return {**super().plain(), "user": self.user, "password": self.password}

    @asynccontextmanager
    async def channel(self, **how: Any) -> AsyncIterator[AbstractChannel]:
        login = {"login": self.user, "password": self.password}
        async with await aio_pika.connect(host="127.0.0.1", port=self.port, **login) as connection:
            yield await connection.channel(**how)

    async def create(self, queue: str, kind: str = "classic", **arguments: Any) -> None:
        async with self.channel() as channel:
            await channel.declare_queue(queue, durable=True, arguments={"x-queue-type": kind, **arguments})

    async def send(self, queue: str, bodies: Sequence[bytes], **properties: Any) -> None:
        async with self.channel() as channel:
            for at in range(0, len(bodies), 500):
                some = (
                    aio_pika.Message(body, delivery_mode=2, **properties) for body in bodies[at : at + 500]
                )
                await asyncio.gather(*(channel.default_exchange.publish(each, queue) for each in some))

    def _prepare(self) -> list[str]:
        mapper, distribution = map(str, self._other_ports[:2])
        self.mqtt_port = self._other_ports[2]
        (self.folder / "rabbitmq.config").write_text(f"""[{{rabbit, [
            {{tcp_listeners, [{{"127.0.0.1", {self.port}}}]}},
            {{ssl_listeners, [{{"127.0.0.1", {self.tls_port}}}]}},
            {{ssl_options, [{{certfile, "certificate.pem"}}, {{keyfile, "key.pem"}}]}},
            {{channel_tick_interval, 200}},
            {{default_user, <<"{self.user}">>}},
            {{default_pass, <<"{self.password}">>}}
        ]}}, {{rabbitmq_mqtt, [{{tcp_listeners, [{{"127.0.0.1", {self.mqtt_port}}}]}}]}}].""")
        (self.folder / "plugins").write_text("[rabbitmq_mqtt].")
        files = {"CONFIG_FILE": "rabbitmq.config", "ENABLED_PLUGINS_FILE": "plugins", "CONF_ENV_FILE": "none"}
        files |= {"MNESIA_BASE": "data", "LOG_BASE": "logs"}
        self._environment |= {f"RABBITMQ_{name}": str(self.folder / file) for name, file in files.items()} | {
            "PATH": f"{PREFIX / 'bin'}:{self._environment['PATH']}",
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_DIST_PORT": distribution,
            "RUNNING_UNDER_SYSTEMD": "true",  # the script execs the server, leaving one process to kill
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": mapper,
            "ERL_AFLAGS": "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -start_epmd false "
            "-kernel inet_dist_use_interface {127,0,0,1}",
        }
        self._spawn(["epmd"], self.folder / "epmd.log")
        return [str(PROGRAM)]
