"""An SSH connection that steps share. It does not use the machine's ~/.ssh, SSH agent or Kerberos tickets."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Awaitable, Callable
from typing import Final

import asyncssh

from thaiyyal import Connection, ConnectionFailed, Secret
from thaiyyal_kit.effects import before_write, no_effect
from thaiyyal_kit.sockets import dial, excerpt, reason_of, unreached

commands_max: Final = (
    6  # Further commands wait. OpenSSH allows 10 sessions, including SFTP and sessions that are closing.
)
transfers_max: Final = 8  # Further transfers wait.


class Ssh(Connection):
    """An account on a server with SSH or SFTP.

    Attributes:
        host: The server's host name or IP address.
        port: The server's port.
        user: The user name.
        host_key: The server's public key, such as `ssh-ed25519 AAAA…`. Put each key on its own line. If you omit it,
            a connection test shows the server's key.
        password: The user's password.
        private_key: The content of a private key file, instead of or in addition to a password.
        passphrase: The passphrase of the private key.
        timeout_s: The timeout for logging in and for an unresponsive server, in seconds.
    """

    host: str
    port: int = 22
    user: str
    host_key: str | None = None
    password: Secret | None = None
    private_key: Secret | None = None
    passphrase: Secret | None = None
    timeout_s: float = 30

    async def open(self) -> None:
        os.environ.setdefault("LOGNAME", "thaiyyal")  # asyncssh fails under a uid without a name
        self.commands = asyncio.Semaphore(commands_max)
        self.transfers = asyncio.Semaphore(transfers_max)
        self._connecting, self._starting = asyncio.Lock(), asyncio.Lock()
        self._sftp: asyncssh.SFTPClient | None = None
        self._link = await self._connect()

    async def close(self) -> None:
        self._link.abort()
        await self._link.wait_closed()

    async def test(self) -> str:
        version = (await self.link()).get_extra_info("server_version")
        return f"{excerpt(version).removeprefix('SSH-2.0-')}, host key verified"

    async def link(self) -> asyncssh.SSHClientConnection:
        """Return the SSH connection, and reconnect first if it was closed. Raises ConnectionFailed."""
        async with self._connecting:
            if self._link.is_closed():
                with before_write():
                    self._link, self._sftp = await self._connect(), None
            return self._link

    async def sftp(self) -> asyncssh.SFTPClient:
        """Return the shared SFTP client, and start it if necessary. Raises ConnectionFailed."""
        async with self._starting:
            link = await self.link()
            if self._sftp is not None:
                return self._sftp
            try:
                sftp = await self.begin(lambda: link.start_sftp_client(path_errors="backslashreplace"))
            except (asyncssh.Error, OSError) as error:
                text = f"{self.host} does not allow SFTP for {self.user} ({reason_of(error)}): allow it there"
                raise no_effect(ConnectionFailed(text, field="user")) from error
            self._sftp = sftp
            return sftp

    async def begin[T](self, session: Callable[[], Awaitable[T]]) -> T:
        """Open a session, and retry while the server has no free slot.

        A server may allow fewer sessions than usual, and OpenSSH frees closed sessions after a short delay.
        """
        async with asyncio.timeout(self.timeout_s):
            while True:
                try:
                    return await session()
                except asyncssh.ChannelOpenError as error:
                    if error.reason != "open failed":
                        raise
                await asyncio.sleep(0.1)

    def drop(self, broken: asyncssh.SFTPClient) -> None:
        if self._sftp is broken:
            self._sftp = None
            broken.exit()

    async def _connect(self) -> asyncssh.SSHClientConnection:
        trusted, own, witness = self._host_keys(), await asyncio.to_thread(self._own_keys), _Witness()
        try:
            return await asyncssh.connect(
                self.host,
                self.port,
                sock=await dial(self, self.host, self.port, self.timeout_s),
                client_factory=lambda: witness,
                username=self.user,
                password=self.password or None,
                client_keys=own,
                known_hosts=(trusted, [], []),
                config=None,
                agent_path=None,
                gss_host=None,
                x509_trusted_certs=None,
                x509_trusted_cert_paths=[],
                connect_timeout=self.timeout_s,
                keepalive_interval=self.timeout_s / 3,
                keepalive_count_max=2,
            )
        except (asyncssh.HostKeyNotVerifiable, asyncssh.KeyExchangeFailed) as error:
            raise self._not_trusted(witness.key, error) from error
        except asyncssh.PermissionDenied as error:
            field = "private_key" if own else "password"
            text = f"{self.host} rejected the login of {self.user}: check user and {field}"
            raise ConnectionFailed(text, field=field, retryable=False) from error
        except (asyncssh.Error, OSError) as error:
            raise unreached(self.host, self.port, error, field="port") from error

    def _not_trusted(self, key: asyncssh.SSHKey | None, error: Exception) -> ConnectionFailed:
        if key is None:
            text = f"no key was agreed with {self.host} ({reason_of(error)}): test without host_key to see its key"
        else:
            why = (
                "is not host_key: it has changed, or the connection is being intercepted"
                if self.host_key
                else "is not known yet"
            )
            text = (
                f"the key of {self.host} {why}. If its admin confirms the fingerprint {key.get_fingerprint()}, "
                f"set host_key to: {key.export_public_key().decode().strip()}"
            )
        return ConnectionFailed(text, field="host_key", retryable=False)

    def _host_keys(self) -> list[asyncssh.SSHKey]:
        """Parse `host_key`, which holds lines from a .pub file or from ssh-keyscan."""
        try:
            return [
                asyncssh.import_public_key(re.sub(r"^[^@\s]\S*\s+(?=\S+\s+AAAA)", "", line))
                for line in _lines(self.host_key or "")
                if line and not line.startswith("#")
            ]
        except ValueError:
            text = "host_key is not a public key such as `ssh-ed25519 AAAA…`: test without it to see the server's"
            raise ConnectionFailed(text, field="host_key", retryable=False) from None

    def _own_keys(self) -> list[asyncssh.SSHKey] | None:
        if not self.private_key:
            return None
        text = "\n".join(_lines(self.private_key)).strip()
        if flat := re.fullmatch(r"(-----[A-Z ]+-----)([\w+/= ]+)(-----[A-Z ]+-----)", text):
            text = "\n".join([flat[1], *flat[2].split(), flat[3]])  # A password input removes line breaks.
        try:
            return [asyncssh.import_private_key(text, self.passphrase or None)]
        except ValueError as error:
            if re.search("passphrase|decrypt", str(error), re.IGNORECASE):
                raise ConnectionFailed(
                    "private_key is encrypted: check passphrase", field="passphrase", retryable=False
                ) from None
            why = "private_key is not a valid key: give the text of its file, starting with -----BEGIN"
            raise ConnectionFailed(why, field="private_key", retryable=False) from None


def _lines(text: str) -> list[str]:
    """Return the lines without a byte order mark or surrounding whitespace."""
    return [line.strip() for line in text.removeprefix("\ufeff").splitlines()]


class _Witness(asyncssh.SSHClient):
    """Rejects an untrusted host key, and records it for the error message."""

    key: asyncssh.SSHKey | None = None

    def validate_host_public_key(self, host: str, addr: str, port: int, key: asyncssh.SSHKey) -> bool:
        self.key = key
        return False
