"""The connection to a Kafka cluster, and its requests for topic metadata."""

from __future__ import annotations

import asyncio
import re
import time
import zlib
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from concurrent.futures import Future
from contextlib import asynccontextmanager, suppress
from typing import Any, Final, Literal, NamedTuple

from confluent_kafka import IsolationLevel, KafkaError, KafkaException, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient

from thaiyyal import ConnectionFailed, StepFailed
from thaiyyal_kafka.clients import Feed, Fetcher, Sender
from thaiyyal_kafka.greeting import NO_KAFKA, Greeting, NotLetIn
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.brokers import _Broker, wrong
from thaiyyal_kit.tls import SAID, authorities

# How long topic metadata is cached. A topic is not deleted, recreated and filled within this time.
topic_age_s_max: Final = 1.0

_FIRST_WAIT_S: Final = 2.0
_TOPIC: Final = re.compile(r"[\w.\-]{1,249}", re.ASCII)
_UNKNOWN: Final = (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._UNKNOWN_TOPIC, KafkaError._UNKNOWN_PARTITION)
_FORBIDDEN: Final = (KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.CLUSTER_AUTHORIZATION_FAILED)


class Topic(NamedTuple):
    """A topic's metadata. `id` changes when the topic is recreated, and is empty before Kafka 2.8."""

    id: str
    partitions: int


class Offset(NamedTuple):
    """An offset with its leader epoch, which is -1 if it is unknown."""

    offset: int
    epoch: int = -1


class _NoAnswer(ConnectionFailed):
    """A broker did not respond. The request may succeed with another broker."""


class Kafka(_Broker):
    """A Kafka cluster.

    Attributes:
        host: The host name of a bootstrap broker.
        port: The port of that broker.
        more_hosts: Fallback bootstrap brokers, each as `host` or `host:port`.
        mechanism: The SASL mechanism for the user name and password.
    """

    port: int = 9092
    more_hosts: list[str] | None = None
    mechanism: Literal["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] = "PLAIN"

    def addresses(self) -> Sequence[tuple[str, int]]:
        found = [(self.host, self.port)]
        if not re.fullmatch(r"[\w.\-]+|[\da-fA-F.]*(:[\da-fA-F.]*){2,}", self.host):
            raise wrong("host", "host must name one broker, without a port; put others in more_hosts")
        for text in self.more_hosts or ():
            if not (parts := re.fullmatch(r"([\w.\-]+|\[[\da-fA-F:.]+\])(?::(\d{1,5}))?", text)):
                raise wrong(
                    "more_hosts", f"{text!r} is not a broker address such as kafka-2.example.com:9092"
                )
            found.append((parts[1].strip("[]"), int(parts[2] or self.port)))
        return found

    async def open(self) -> None:
        self.prepare()
        if self.user and not self.password:
            raise wrong("password", "there is a user, but no password: give both")
        self._reached: set[tuple[str, int]] = set()
        await self._explore()
        self._topics: dict[str, tuple[float, asyncio.Task[Topic]]] = {}
        self._senders: dict[bool, Sender] = {}
        self._fetchers: list[Fetcher] = []
        self._errors: list[KafkaError] = []
        settings: dict[str, Any] = {**self._settings(), "error_cb": self._errors.append}
        self._admin = AdminClient(settings)
        try:
            self.cluster = _short((await self._cluster()).cluster_id)
        except BaseException:
            await self.close()
            raise

    async def close(self) -> None:
        for _, asking in self._topics.values():
            asking.cancel()
        await asyncio.gather(*(each.close() for each in self._senders.values()))
        last = [vars(self).pop("_admin")]
        await asyncio.to_thread(last.clear)  # The client's destructor blocks until its threads end.

    async def test(self) -> str:
        found = await self._cluster()
        brokers = "1 broker" if len(found.nodes) == 1 else f"{len(found.nodes)} brokers"
        return f"Kafka cluster {found.cluster_id}, {brokers}, {SAID[self.tls]}"

    async def topic(self, name: str) -> Topic:
        """Return a topic's metadata, after checking that its brokers' addresses are allowed. Raises StepFailed."""
        if not _TOPIC.fullmatch(name):
            raise invalid(
                f"{name[:300]!r} is not a valid topic name: use up to 249 letters, digits, `.`, `_` and `-`"
            )
        now = time.monotonic()
        self._topics = {
            each: (at, asking)
            for each, (at, asking) in self._topics.items()
            if now - at < topic_age_s_max or not asking.done()
        }
        if name not in self._topics:
            self._topics[name] = now, asyncio.create_task(self._describe(name), name=f"topic {name}")
        return await asyncio.shield(self._topics[name][1])

    async def offset(self, topic: str, partition: int, which: Any, *, committed: bool = False) -> Offset:
        """Return the offset that the OffsetSpec `which` selects. The latest offset has the current leader epoch.

        With `committed`, the latest offset is that of the oldest open transaction.
        """
        level = IsolationLevel.READ_COMMITTED if committed else IsolationLevel.READ_UNCOMMITTED
        place = TopicPartition(topic, partition)
        found = await self._ask(
            lambda **how: self._admin.list_offsets({place: which}, isolation_level=level, **how)[place], topic
        )
        return Offset(int(found.offset), -1 if found.leader_epoch is None else found.leader_epoch)

    def sender(self, *, batches: bool = True) -> Sender:
        """Return the shared producer. Without `batches`, return one that sends each message on its own."""
        if batches not in self._senders:
            settings = self._settings() | ({} if batches else {"batch.num.messages": 1})
            self._senders[batches] = Sender(settings, self.timeout_s)
        return self._senders[batches]

    @asynccontextmanager
    async def fetching(self, feed: Feed, topic_id: str, start: Offset) -> AsyncIterator[Fetcher]:
        fetcher = next((each for each in self._fetchers if each.takes(feed, topic_id)), None)
        if fetcher is None:
            self._fetchers.append(fetcher := Fetcher(self._settings()))
        fetcher.add(feed, topic_id, *start)
        try:
            yield fetcher
        finally:
            fetcher.remove(feed)
            if not fetcher.keys:
                self._fetchers.remove(fetcher)
                await fetcher.close()

    async def _explore(self) -> None:
        """Check that all advertised brokers are allowed and that one responds, before the library connects."""
        named = await self._greet_any(self.addresses())
        if not named:
            raise ConnectionFailed("Kafka lists no brokers: it may still be starting")
        await self._check(named)
        try:
            if not set(named) & set(self.addresses()):
                await self._greet_any(named)
        except ConnectionFailed as error:
            text = f"Kafka redirects clients to other addresses (advertised.listeners), and {error.message}"
            raise ConnectionFailed(text) from None

    async def _greet_any(self, brokers: Sequence[tuple[str, int]]) -> list[tuple[str, int]]:
        failures = []
        for host, port in brokers:
            try:
                return await self._greet(host, port)
            except ConnectionFailed as error:
                if not error.retryable:
                    raise
                failures.append(error)
        raise failures[0]

    async def _greet(self, host: str, port: int) -> list[tuple[str, int]]:
        reader, writer = await self.streams(host, port)
        login = {"user": self.user or "", "password": self.password or ""}
        try:
            async with asyncio.timeout(self.timeout_s):
                return await Greeting(reader, writer).brokers(self.mechanism, **login)
        except NotLetIn:
            raise self.not_let_in() from None
        except NO_KAFKA:
            raise self.hung_up() from None
        finally:
            writer.transport.abort()

    async def _cluster(self) -> Any:
        found = await self._ask(self._admin.describe_cluster)
        await self._check((each.host, each.port) for each in found.nodes)
        return found

    async def _describe(self, name: str) -> Topic:
        topics = TopicCollection([name])
        found = await self._ask(lambda **how: self._admin.describe_topics(topics, **how)[name], name)
        await self._check(
            (each.host, each.port) for part in found.partitions for each in part.replicas if each.host
        )
        has_id = str(found.topic_id or "").strip("A")
        return Topic(_short(found.topic_id) if has_id else "", len(found.partitions))

    async def _check(self, brokers: Iterable[tuple[str, int]]) -> None:
        refused = []
        for host, port in sorted(set(brokers) - self._reached):
            try:
                await self.reach(host, port)
                self._reached.add((host, port))
            except ConnectionFailed as error:
                # Other errors are ignored, because the name of a broker that is down may not resolve.
                if error.code == "address_refused":
                    refused.append((f"{host}:{port}", error))
        if refused:
            text = f"Kafka names brokers at {', '.join(name for name, _ in refused)}: {refused[0][1].message}"
            raise ConnectionFailed(text, code="address_refused", retryable=False)

    async def _ask(self, question: Callable[..., Future[Any]], topic: str = "") -> Any:
        """Send an admin request, and retry it until `timeout_s` has passed.

        The library keeps waiting for the broker that it chose, even a dead one. A metadata request, which any broker
        can serve, makes it choose again.
        """
        left_s, wait_s = self.timeout_s, _FIRST_WAIT_S
        while left_s > 2 * wait_s:
            with suppress(TimeoutError, _NoAnswer):
                async with asyncio.timeout(wait_s):
                    return await self._answer(question(request_timeout=left_s), topic)
            left_s, wait_s = left_s - wait_s, wait_s + 1.0
            with suppress(KafkaException):
                await asyncio.to_thread(self._admin.list_topics, topic or None, 1.0)
        return await self._answer(question(request_timeout=left_s), topic)

    async def _answer(self, asked: Future[Any], topic: str = "") -> Any:
        answer = asyncio.wrap_future(asked)
        self._admin.poll(0)
        del self._errors[:]
        try:
            while not (await asyncio.wait([answer], timeout=0.2))[0]:
                self._admin.poll(0)
                for each in self._errors:
                    # The library would retry the login until the timeout.
                    if each.code() == KafkaError._AUTHENTICATION:
                        raise ConnectionFailed(f"Kafka no longer accepts the login: {each.str()}")
            return answer.result()
        except KafkaException as error:
            reported = [each for each in self._errors if each.code() != KafkaError._ALL_BROKERS_DOWN]
            why = (reported or error.args)[-1].str()
            raise refusal(error.args[0], topic) or _NoAnswer(f"Kafka does not respond: {why}") from None
        finally:
            answer.cancel()

    def _settings(self) -> dict[str, Any]:
        brokers = (f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host, port in self.addresses())
        wire = "plaintext" if self.tls == "off" else "ssl"
        settings: dict[str, Any] = {
            "bootstrap.servers": ",".join(brokers),
            "security.protocol": f"sasl_{wire}" if self.user else wire,
            "client.id": "thaiyyal",
            "log_level": 0,
            "enable.metrics.push": False,
            "allow.auto.create.topics": False,
            "socket.keepalive.enable": True,
            "reconnect.backoff.max.ms": 2000,
        }
        if self.user:
            settings |= {"sasl.mechanism": self.mechanism, "sasl.username": self.user}
            settings["sasl.password"] = self.password
        if self.certificate:
            settings |= {"ssl.certificate.pem": self.certificate, "ssl.key.pem": self.private_key}
        if self.tls == "unverified":
            settings["enable.ssl.certificate.verification"] = False
        elif self.tls == "verify":
            settings |= {"ssl.ca.pem": authorities(self.ca)} if self.ca else {"ssl.ca.location": "probe"}
        return settings


def refusal(error: KafkaError, topic: str) -> StepFailed | None:
    """Return the step error for a missing or forbidden topic, or None for any other error."""
    if error.code() in _UNKNOWN:
        return StepFailed(f"Kafka has no topic {topic}: create it, or correct the name", code="not_found")
    if error.code() in _FORBIDDEN:
        text = f"Kafka denies this user access to the topic {topic}: grant Describe, and Read or Write"
        return StepFailed(text, code="permission_denied", retryable=False)
    return None


def _short(name: object) -> str:
    return f"{zlib.crc32(str(name).encode()):08x}"
