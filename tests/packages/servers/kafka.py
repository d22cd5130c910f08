"""Kafka from its own jars: one process that is broker and controller."""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from tests.packages.servers.broker import Broker
from tests.waiting import eventually

JARS = Path(__file__).resolve().parents[3] / "build/tools/kafka"
MISSING = "" if shutil.which("java") and JARS.is_dir() else "no Kafka: `make soak` fetches it with Maven"

_JAVA = "java -Xmx512m -Xmn128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Xverify:none"
_LOG = "-Dorg.slf4j.simpleLogger"


class KafkaServer(Broker):
    says_when_ready = "Kafka Server started"

    def __init__(self, joins: KafkaServer | None = None) -> None:
        """Configure a server. With `joins`, it is a second broker in that server's cluster, and not a controller."""
        self._joins = joins

    def settings(self, **more: Any) -> dict[str, Any]:
        """Return settings for the test's own Kafka clients."""
        named = {name.replace("_", "."): value for name, value in more.items()}
        return {"bootstrap.servers": f"127.0.0.1:{self.port}", "log_level": 0, **named}

    def create(self, topic: str, partitions: int = 1, replicas: int = 1, **config: str) -> None:
        admin = AdminClient(self.settings())
        named = {name.replace("_", "."): value for name, value in config.items()}
        new = NewTopic(topic, partitions, replicas, config=named)
        admin.create_topics([new], operation_timeout=60)[topic].result()
        self.wait_for(topic, partitions)

    def wait_for(self, topic: str, partitions: int) -> None:
        """Wait until the broker leads the partitions, which happens after the controller has responded."""
        admin = AdminClient(self.settings())
        wanted = {TopicPartition(topic, number): OffsetSpec.latest() for number in range(partitions)}
        eventually(lambda: len(admin.list_topics(topic, 60).topics[topic].partitions) >= partitions)
        eventually(lambda: not [each for each in admin.list_offsets(wanted).values() if each.exception()])

    def send(self, topic: str, values: Iterable[bytes | None], **more: Any) -> None:
        failed: list[Any] = []
        producer = Producer(self.settings(enable_idempotence=True, sticky_partitioning_linger_ms=0))
        for value in values:
            producer.produce(topic, value, on_delivery=lambda error, _: failed.append(error), **more)
        assert producer.flush(120) == 0
        assert not any(failed), failed[0]

    def _prepare(self) -> list[str]:
        controller, alias, self.named_port = self._other_ports
        self.alias_port = alias  # advertises `named_port`, where Kafka does not listen
        (self.folder / "both.pem").write_text(self.certificates.key + self.certificates.certificate)
        listeners = {"PLAIN": self.port, "SAFE": self.tls_port, "ALIAS": alias, "CONTROLLER": controller}
        if self._joins:
            del listeners["CONTROLLER"]
            controller = self._joins._other_ports[0]
        named = f"PLAIN://127.0.0.1:{self.port},SAFE://localhost:{self.tls_port},ALIAS://127.0.0.1:{self.named_port}"
        login = "org.apache.kafka.common.security.plain.PlainLoginModule required"
        (self.folder / "server.properties").write_text(f"""
            process.roles={"broker" if self._joins else "broker,controller"}
            node.id={2 if self._joins else 1}
            controller.quorum.voters=1@127.0.0.1:{controller}
            controller.listener.names=CONTROLLER
            listeners={",".join(f"{name}://127.0.0.1:{port}" for name, port in listeners.items())}
            advertised.listeners={named}
            listener.security.protocol.map=PLAIN:PLAINTEXT,SAFE:SASL_SSL,ALIAS:PLAINTEXT,CONTROLLER:PLAINTEXT
            inter.broker.listener.name=PLAIN
            ssl.keystore.type=PEM
            ssl.keystore.location=both.pem
            sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
            listener.name.safe.plain.sasl.jaas.config={login} user_{self.user}="{self.password}";
            listener.name.safe.scram-sha-512.sasl.jaas.config={login.replace("plain.Plain", "scram.Scram")};
            log.dirs=data
            auto.create.topics.enable=false
            log.cleaner.enable=false
            log.retention.ms=-1
            num.network.threads=1
            num.io.threads=2
            broker.heartbeat.interval.ms=500
            broker.session.timeout.ms=4000
            offsets.topic.num.partitions=1
            offsets.topic.replication.factor=1
            transaction.state.log.num.partitions=1
            transaction.state.log.replication.factor=1
            transaction.state.log.min.isr=1
        """)
        java = [*_JAVA.split(), f"{_LOG}.defaultLogLevel=warn", f"-Djava.io.tmpdir={self.folder}"]
        java += [f"{_LOG}.log.kafka.server.KafkaRaftServer=info", "-cp", f"{JARS}/*"]
        formats = [
            "kafka.tools.StorageTool",
            "format",
            "-t",
            "dGhhaXl5YWwtdGVzdHMtMQ",
            "-c",
            "server.properties",
        ]
        log = self.folder / "log"
        assert self._spawn([*java, *formats], log).wait() == 0, log.read_text()
        return [*java, "kafka.Kafka", "server.properties"]
