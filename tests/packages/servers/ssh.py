"""Runs an unprivileged OpenSSH server. nss_wrapper supplies its single account from a private file."""

from __future__ import annotations

import secrets
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import asyncssh
import bcrypt

from tests.packages.servers.daemons import ACCOUNT, DEBIAN, chown_to_account, daemon, free_ports

SSHD = DEBIAN / "usr/sbin/sshd"


class OpenSsh(NamedTuple):
    fields: dict[str, Any]  # connection fields with the password
    key: asyncssh.SSHKey  # an authorized client key
    home: Path


@contextmanager
def openssh(sftp_options: str = "") -> Iterator[OpenSsh]:
    (port,) = free_ports(1)
    host_key, key = (asyncssh.generate_private_key("ssh-ed25519") for _ in range(2))
    password = secrets.token_hex()
    with tempfile.TemporaryDirectory(prefix="sshd-") as name:
        folder = Path(name)
        (folder / "home").mkdir()
        for path in (
            SSHD,
            *DEBIAN.glob("usr/lib/*/libnss_wrapper.so"),
            *DEBIAN.glob("usr/lib/*/libwrap.so.0"),
        ):
            shutil.copy(path, folder)  # the account may be unable to enter the checkout
        hashed = bcrypt.hashpw(password.encode(), bcrypt.gensalt(4)).decode()
        (folder / "passwd").write_text(
            f"ada:{hashed}:{ACCOUNT.pw_uid}:{ACCOUNT.pw_gid}::{folder}/home:/bin/sh\n"
        )
        (folder / "group").write_text(f"ada:x:{ACCOUNT.pw_gid}:\n")
        host_key.write_private_key(folder / "host_key")
        (folder / "host_key").chmod(0o600)
        key.write_public_key(folder / "authorized")
        (folder / "config").write_text(f"""
            ListenAddress 127.0.0.1:{port}
            HostKey {folder}/host_key
            AuthorizedKeysFile {folder}/authorized
            PidFile none
            StrictModes no
            DisableForwarding yes
            Subsystem sftp internal-sftp {sftp_options}
        """)
        env = {
            "LD_LIBRARY_PATH": name,
            "LD_PRELOAD": "libnss_wrapper.so",
            "NSS_WRAPPER_PASSWD": f"{folder}/passwd",
            "NSS_WRAPPER_GROUP": f"{folder}/group",
        }
        with daemon(
            [folder / "sshd", "-Def", folder / "config"],
            [port],
            env=env,
            cwd=folder,
            **chown_to_account(folder),
        ):
            fields = {"host": "127.0.0.1", "port": port, "user": "ada", "password": password}
            yield OpenSsh(
                fields | {"host_key": host_key.export_public_key().decode().strip()}, key, folder / "home"
            )
