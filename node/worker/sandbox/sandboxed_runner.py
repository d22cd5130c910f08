"""The node's handle on one sandboxed runner.

    started ──► loaded: its modules are imported ──► ready: its sockets are served ──► ended

A runner can get its profile at any time before it is ready, and never gets another one.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.authorization.evaluator import AuthorizationDecision
from node.supervision.framing import encode_frame
from node.system import clocks
from node.worker.broker.access_broker import NODE_REFUSAL_PREFIX, AccessBroker, AccessEvent, AccessSession
from node.worker.http_steps.proxies import NO_PROXIES
from node.worker.messages import (
    FromBrokerRequest,
    FromChunk,
    FromFailed,
    FromRead,
    FromResults,
    FromRunner,
    FromStuck,
)
from node.worker.sandbox.builder import FIRST_PROCESS, PACKAGE, SandboxBuilder
from node.worker.sandbox.folders import FolderRefused, folders_max
from node.worker.sandbox.payload_server import SandboxPayloadServer
from node.worker.sandbox.profiles import SandboxProfile
from node.worker.sandbox.socket_handoff import SocketsInvalid, receive_sockets
from node.worker.sandbox.view import is_within
from node.worker.settings import MIB, WorkerSettings
from node.worker.shared_page import LAST_STARTED
from node.worker.supervision.child_process import LaunchSpec
from node.worker.supervision.dedicated_runner import DedicatedRunner
from node.worker.supervision.runner_process import RunnerProcess
from node.worker.supervision.runner_slot import KillReason, LostRunner
from node.worker.supervision.supervisor import RunnerOwner, runner_settings

if TYPE_CHECKING:
    from node.worker.connections.egress_proxy import EgressProxy

# Beyond this, the runner is sending requests without reading the responses.
_UNREAD_BYTES_MAX: Final = 256 * MIB
_LOAD_FAILURE_HINT: Final = (
    "while a module loads in the sandbox, it has no network access, and can read only the "
    "files allowed by --sandbox-read"
)


class SandboxedRunner(DedicatedRunner):
    """A runner in a sandbox, with its egress proxy and its access to large values."""

    def __init__(
        self,
        builder: SandboxBuilder,
        profile: SandboxProfile | None,
        *,
        settings: WorkerSettings,
        access_broker: AccessBroker,
        events: RunnerOwner,
        on_gone: Callable[[SandboxedRunner, LostRunner, str], None],
        on_change: Callable[[], None] = lambda: None,
        keep: Callable[[LaunchSpec], LaunchSpec] | None = None,
    ) -> None:
        """Start the runner. Raises `OSError`.

        `on_change` is called when it is loaded and when it is ready. If it never becomes ready, `on_gone` receives the
        reason. `keep` puts it under a limit supervisor.
        """
        self.profile = profile
        self.more_sessions: Callable[[], list[AccessSession]] = list  # the running operations of a host
        self.is_loaded = False
        self.ready_at = self.used_at = self.draining_since = clocks.awake()
        self.is_outdated = False  # It will get no more tasks, for example because the policies changed.
        self._access_broker = access_broker
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        self._egress_proxy: EgressProxy | None = None
        self._refused: dict[str, str] = {}  # folder -> reason
        self._first_cpu_task = (0, 0.0)  # (ticket, time at which it became the first)
        package = None if profile is None else profile.package
        with contextlib.ExitStack() as stack:
            launch = stack.enter_context(
                builder.launch(
                    self._open_folders(builder, stack),
                    "" if package is None else package.folder,
                    has_limit_supervisor=keep is not None,
                )
            )
            launch = launch if keep is None else keep(launch)
            self._handoff, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            stack.enter_context(theirs)
            initial_settings = replace(
                runner_settings(settings, builder.import_path, package and replace(package, folder=PACKAGE)),
                parent_pid=FIRST_PROCESS,
                http_clients={},
                proxies=NO_PROXIES,
                user=None,
                payload_dir="",
                handoff_fd=theirs.fileno(),
            )
            launch = launch._replace(descriptors=(*launch.descriptors, theirs.fileno()))
            try:
                sandboxed = initial_settings, builder.environment
                super().__init__(
                    launch, package, settings=settings, events=events, on_gone=on_gone, sandboxed=sandboxed
                )
            except OSError:
                self._handoff.close()
                raise
        self._handoff.setblocking(False)
        self._payload_server = SandboxPayloadServer(Path(settings.payload_dir), self._process)
        self.runner.is_io = profile is not None and profile.is_io

    @property
    def is_ending(self) -> bool:
        """Whether the runner has been killed."""
        return self.runner.is_retired or self.runner.kill_reason is not None

    def assign_profile(self, profile: SandboxProfile) -> None:
        """Assign a profile to a spare runner. A spare has no writable directories."""
        self.profile, self.runner.is_io = profile, profile.is_io
        if self.is_loaded:
            self._limit_start()
            self._send_setup(profile)

    def report_folder_access(self, session: AccessSession) -> None:
        """Report the attempt's writable directories, which are mounted at startup and never requested."""
        assert self.profile is not None
        for folder in self.profile.rights.folders:
            for step in session.kind.python_steps:
                verdict = self._access_broker.verdict(session, step, "write", folder)
                if verdict.answer == "yes":
                    if folder in self._refused:
                        verdict = AuthorizationDecision(
                            "no", problem=NODE_REFUSAL_PREFIX + self._refused[folder]
                        )
                    self._access_broker.report_access(AccessEvent(session, step, "write", folder, verdict))

    def end_if_overdue(self, now: float) -> None:
        """Enforce time limits by the node's own clock, because steps can write to the watchdog's shared page."""
        tasks, slack_s = self.runner.tasks, self._settings.loop_stall_s_max + 1.0
        first = next((ticket for ticket, dispatch in tasks.items() if not dispatch.is_io), 0)
        if first != self._first_cpu_task[0]:
            self._first_cpu_task = (first, now)
        for ticket, dispatch in list(tasks.items()):
            since = dispatch.assigned_at if dispatch.is_io else self._first_cpu_task[1]
            if now - since <= dispatch.allowed_s + slack_s:
                continue
            if dispatch.is_io:  # The runner is killed when its other writes have ended.
                dispatch.gently = False
                self._events.on_message(self.runner, FromStuck(ticket))
            elif ticket == first:
                error = dispatch.error("timeout", dispatch.overrun_message())
                self.runner.kill(
                    KillReason("runner_hung", "a task in it took longer than its limit", ticket, error)
                )

    # ---- RunnerEvents

    def on_message(self, process: RunnerProcess, message: FromRunner) -> None:
        if not self.runner.is_ready:
            super().on_message(
                process,
                FromFailed(f"{message.message[:1800]}; {_LOAD_FAILURE_HINT}")
                if isinstance(message, FromFailed)
                else message,
            )
        elif (
            isinstance(message, FromBrokerRequest | FromRead | FromChunk)
            and process.unsent_bytes > _UNREAD_BYTES_MAX
        ):
            self.on_garbage(process, "it keeps sending requests without reading the responses")
        elif isinstance(message, FromRead | FromChunk):
            if not self._payload_server.handle_request(self.runner.tasks.get(message.ticket), message):
                self.on_garbage(process, "a request for a large value that none of its tasks is waiting for")
        else:
            if isinstance(message, FromResults) and self._egress_proxy is not None:
                self.used_at = clocks.awake()
                self._egress_proxy.accept_pending()  # A step may have connected just before it ended.
            super().on_message(process, message)

    def on_death(self, process: RunnerProcess, status: int) -> None:
        self._close_handoff()
        self._payload_server.close()
        if self._egress_proxy is not None:
            self._egress_proxy.close()
        super().on_death(process, status)

    # ---- startup

    def _open_folders(self, builder: SandboxBuilder, stack: contextlib.ExitStack) -> dict[str, int]:
        opened: dict[str, int] = {}
        if self.profile is None:
            return opened
        for folder in sorted(self.profile.rights.folders):
            if any(is_within(folder, above) for above in opened):
                continue
            try:
                if len(opened) >= folders_max:
                    raise FolderRefused(f"the step has too many folders (limit: folders_max={folders_max})")
                opened[folder] = builder.folders.open(folder, self.profile.rights.tenant)
                stack.callback(os.close, opened[folder])
            except FolderRefused as error:
                self._refused[folder] = str(error)
        return opened

    def _on_loaded(self) -> None:
        if not self.is_loaded:
            self.is_loaded = True
            if self.profile is None:
                self._start_timer.cancel()
            else:
                self._send_setup(self.profile)
            self._on_change()

    def _send_setup(self, profile: SandboxProfile) -> None:
        setup = profile.setup_message(self._settings)
        self._process.has_secrets = bool(setup.http_clients)
        self._process.send(encode_frame(setup))
        self._loop.add_reader(self._handoff.fileno(), self._take_sockets, profile)

    def _take_sockets(self, profile: SandboxProfile) -> None:
        from node.worker.connections.egress_proxy import EgressProxy

        try:
            resolver, *listeners = receive_sockets(self._handoff, profile.rights.ports)
        except SocketsInvalid as error:
            self._fail_start(f"its sockets are unusable: {error}")
            return
        finally:
            self._close_handoff()
        self._egress_proxy = EgressProxy(
            access_broker=self._access_broker,
            settings=self._settings,
            rights=profile.rights,
            resolver=resolver,
            listeners=listeners,
            sessions=self._access_sessions,
            checked_addresses=None if profile.package is None else self._addresses_of,
        )
        self.ready_at = self.used_at = clocks.awake()
        super()._on_loaded()
        self._on_change()

    def _access_sessions(self) -> list[AccessSession]:
        last_started = self._process.page.words[LAST_STARTED] if self.runner.tasks else 0
        tasks = self.runner.tasks.values()
        running = [
            each.access_session
            for each in tasks
            if each.access_session is not None and each.has_started(last_started)
        ]
        return (
            running
            or self.more_sessions()
            or ([] if self._process.connections is None else self._process.connections.last_users())
        )

    def _addresses_of(self, host: str, port: int) -> list[str] | None:
        connections = self._process.connections
        return None if connections is None else connections.addresses_of(host, port)

    def _close_handoff(self) -> None:
        if self._handoff.fileno() >= 0:
            self._loop.remove_reader(self._handoff.fileno())
            self._handoff.close()
