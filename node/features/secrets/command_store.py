"""`command:` secret stores: a program that the operator chose prints the secret. No shell is involved."""

from __future__ import annotations

import contextlib
import os
import selectors
import signal
import subprocess
from typing import Final

from node.authorization.step_evaluator import StepPrincipal
from node.cluster.vault_manager import SECRET_BYTES_MAX
from node.features.secrets.store import (
    FetchedSecret,
    SecretDenied,
    StoreOutage,
    decode_secret,
    sanitize_message,
    too_large,
)
from node.system import clocks
from node.system.daemon_threads import run_in_daemon_thread
from node.values.secret_forms import PART_CHARS_MIN
from node.worker.broker.secret_stores import CommandStore, fill_placeholders

_POLL_S: Final = 0.05


class CommandStoreReader:
    """A `SecretStoreReader` that runs a program."""

    decides_by_step = True

    def __init__(self, config: CommandStore) -> None:
        self._config = config
        self.wants_token = config.token

    async def read(self, who: StepPrincipal, path: str, token: str) -> FetchedSecret:
        status, stdout, stderr = await run_in_daemon_thread(lambda: self._run(who, path, token))
        if status == 0:
            return FetchedSecret(decode_secret(stdout, "the program's output"))
        lines = [line.strip() for line in stdout.decode(errors="replace").splitlines()]
        hidden = [text for text in (token, *lines, *self._config.env_values) if len(text) >= PART_CHARS_MIN]
        text = (
            sanitize_message(stderr.decode(errors="replace"), *hidden)
            or "the program printed no error message"
        )
        if status < 0:
            raise StoreOutage(f"was ended by signal {-status}", is_whole=False)
        if status in self._config.away_on:
            raise StoreOutage(f"is not ready: {text}", is_whole=False)
        raise SecretDenied(f"{text} (exit status {status})")

    def _run(self, who: StepPrincipal, path: str, token: str) -> tuple[int, bytes, bytes]:
        """Run the program, and return its exit status, standard output and standard error."""
        program, *arguments = self._config.run
        if not any("{path}" in argument for argument in arguments):
            arguments.append("{path}")
        names = {
            "THAIYYAL_SECRET_TENANT": who.tenant,
            "THAIYYAL_SECRET_STEP": str(who).encode("utf-8", "replace").decode().replace("\0", "%00"),
        }
        try:
            process = subprocess.Popen(  # noqa: S603 - the operator configured this program
                [
                    program,
                    *(fill_placeholders(argument, tenant=who.tenant, path=path) for argument in arguments),
                ],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                bufsize=0,
                cwd=self._config.folder,
                env=self._config.environment() | names,
                start_new_session=True,
            )
        except OSError as error:
            raise StoreOutage(f"cannot be started: {error.strerror}", is_whole=True) from None
        with process:
            try:
                assert process.stdin is not None
                with contextlib.suppress(BrokenPipeError), process.stdin as stdin:
                    stdin.write(token.encode())  # not in the environment, which other processes may read
                return self._wait_for_output(process)
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)

    def _wait_for_output(self, process: subprocess.Popen[bytes]) -> tuple[int, bytes, bytes]:
        """Collect output until the program exits. An agent that it started may hold the pipes open for longer."""
        assert process.stdout is not None
        assert process.stderr is not None
        until = clocks.awake() + self._config.timeout_s
        stdout, stderr = bytearray(), bytearray()
        with selectors.DefaultSelector() as pipes:
            pipes.register(process.stdout, selectors.EVENT_READ, stdout)
            pipes.register(process.stderr, selectors.EVENT_READ, stderr)
            while clocks.awake() < until:
                if not pipes.get_map():
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        process.wait(_POLL_S)
                status = process.poll()
                ready = pipes.select(_POLL_S if status is None and pipes.get_map() else 0)
                for key, _ in ready:
                    if data := os.read(key.fd, SECRET_BYTES_MAX):
                        key.data.extend(data)
                    else:
                        pipes.unregister(key.fd)
                del stderr[SECRET_BYTES_MAX:]
                if len(stdout) > SECRET_BYTES_MAX:
                    raise too_large("the program's output")
                if status is not None and not ready:
                    return status, bytes(stdout), bytes(stderr)
        raise StoreOutage(f"has not answered within {self._config.timeout_s:g} s", is_whole=False)
