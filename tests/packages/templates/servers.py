"""The servers that all template runs share. Each type is started once, on first use."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from examples.services import Services
from tests.packages.servers import kafka, mail, mqtt, rabbitmq
from tests.packages.servers.graphql import POSTGRAPHILE, postgraphile
from tests.packages.servers.llm import LLAMA, llama
from tests.packages.servers.redis import VALKEY, Valkey
from tests.packages.servers.ssh import SSHD, openssh
from tests.support.servers.postgres import POSTGRES, postgres
from tests.support.servers.s3_store import WEED, s3_store

_CRM = """
create table contacts (
  email text primary key, name text not null check (length(name) > 1), phone text, updated_at timestamptz not null
);
create function contacts_changed(since timestamptz) returns setof contacts stable language sql as $$
  select * from contacts where updated_at >= since order by updated_at, email $$;
create function save_contact(email text, name text, phone text, updated_at timestamptz) returns contacts
language sql as $$
  insert into contacts values ($1, $2, $3, $4)
  on conflict (email) do update set name = $2, phone = $3, updated_at = $4 returning * $$;
"""


class MoreServices(Services):
    """The example services, plus `routes`: a map from (method, path) to a function from body to (status, response)."""

    def __init__(self) -> None:
        super().__init__(0)
        self.routes: dict[tuple[str, str], Callable[[Any], tuple[int, Any]]] = {}

    def bodies(self, path: str, word: str = "") -> list[Any]:
        """Return the bodies of the requests to this path whose idempotency key or body contains `word`."""
        return [call.body for call in self.calls if call.path == path and word in f"{call.key} {call.body}"]

    def _act(self, method: str, path: str, query: Any, key: str, body: Any) -> tuple[int, Any]:
        route = self.routes.get((method, path))
        return route(body) if route else super()._act(method, path, query, key, body)


@contextmanager
def _services() -> Iterator[MoreServices]:
    with MoreServices() as running:
        thread = threading.Thread(target=running.serve_forever, args=(0.05,))
        thread.start()
        yield running
        running.shutdown()
        thread.join()


class Kind(NamedTuple):
    is_installed: object
    start: Callable[[Path], AbstractContextManager[Any]]


KINDS = {  # by the type of the connection
    "http": Kind(True, lambda _: _services()),
    "postgres": Kind(POSTGRES, lambda _: postgres(max_connections=300)),
    "smtp": Kind(mail.MAILPIT, lambda _: mail.mailpit(recipients=r"@example\.com$")),
    "imap": Kind(mail.DOVECOT.exists(), lambda _: mail.dovecot()),
    "ssh": Kind(SSHD.exists(), lambda _: openssh()),
    "graphql": Kind(
        POSTGRES and POSTGRAPHILE.exists() and shutil.which("node"), lambda _: postgraphile(_CRM)
    ),
    "kafka": Kind(not kafka.MISSING, lambda _: kafka.KafkaServer()),
    "rabbitmq": Kind(not rabbitmq.MISSING, lambda _: rabbitmq.RabbitServer()),
    "mqtt": Kind(not mqtt.MISSING, lambda _: mqtt.Mosquitto()),
    "redis": Kind(VALKEY, lambda _: Valkey()),
    "s3": Kind(WEED, lambda folder: s3_store(folder / "s3", volumes_max=100)),
    "llm": Kind(LLAMA, lambda _: llama()),
}


class Servers:
    """Provides a server from tests/packages/servers by type, as in `servers["kafka"]`.

    The test is skipped if that server is not installed.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._started: dict[str, Future[Any]] = {}
        self._stack = ExitStack()
        self._threads = ThreadPoolExecutor(2)

    def start(self, kinds: Iterable[str]) -> None:
        """Start the servers in the background."""
        for kind in kinds:
            if kind in KINDS and KINDS[kind].is_installed and kind not in self._started:
                server = KINDS[kind].start(self._folder)
                self._started[kind] = self._threads.submit(self._stack.enter_context, server)

    def __getitem__(self, kind: str) -> Any:
        if not KINDS[kind].is_installed:
            pytest.skip(f"no server for connections of the type {kind}: `make soak` installs it")
        self.start([kind])
        return self._started[kind].result()

    def close(self) -> None:
        self._threads.shutdown(cancel_futures=True)
        self._stack.close()
