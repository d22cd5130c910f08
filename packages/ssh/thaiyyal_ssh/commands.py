"""The step `ssh.run`. Values are passed as arguments, and are never interpolated into the command."""

from __future__ import annotations

import contextlib
import re
import shlex
from typing import Any, Final, TypedDict

import asyncssh

from thaiyyal import Code, ConnectionFailed, StepFailed, step_type
from thaiyyal_kit.bounds import invalid, result_bytes_max
from thaiyyal_kit.effects import no_effect
from thaiyyal_kit.files import content_of
from thaiyyal_kit.sockets import Unanswered, reason_of, writing
from thaiyyal_ssh.connection import Ssh

line_bytes_max: Final = 120_000  # Linux limits one argument of the shell to 128 KiB.
error_chars_max: Final = 1000  # The amount of output to include in an error message.


class Ran(TypedDict):
    status: int
    stdout: str
    stderr: str


@step_type("ssh.run")
async def run(
    *,
    command: Code,
    arguments: list[str | float] | None = None,
    stdin: Any = None,
    check: bool = True,
    connection: Ssh,
) -> Ran:
    """Runs a command in the user's shell on the server.

    Args:
        command: The command, such as `gzip -- "$1"`. Pass values in `arguments`.
        arguments: The values that the command reads as "$1", "$2" and so on, or as "$@".
        stdin: The standard input: a file, a string, or a value to send as JSON.
        check: Fail unless the command exits with status 0.
    """
    line, given = _line(command, arguments or []), b"" if stdin is None else content_of(stdin)
    async with connection.commands:
        with writing("the command"):
            status, output = await _run(connection, line, given)
    stdout, stderr = (each.decode(errors="backslashreplace") for each in (output.stdout, output.stderr))
    if check and status:
        said = (stderr or stdout).strip()
        if len(said) > error_chars_max:
            said = re.sub(r"^\S*", "…", said[-error_chars_max:])
        how = f"with status {status}" if status > 0 else f"by signal {-status}"
        raise StepFailed(
            f"the command has ended {how}: {said or 'it has printed nothing'}", code="command_failed"
        )
    return {"status": status, "stdout": stdout, "stderr": stderr}


async def _run(connection: Ssh, line: str, stdin: bytes) -> tuple[int, _Output]:
    link, output = await connection.link(), _Output()
    try:
        await connection.begin(lambda: link.create_session(lambda: output, line, encoding=None))
        assert output.channel is not None
        with contextlib.suppress(BrokenPipeError):  # The command has already exited.
            output.channel.write(stdin)
            output.channel.write_eof()
        await output.channel.wait_closed()
    except (asyncssh.Error, OSError) as error:
        text = f"{connection.host} has not taken the command ({reason_of(error)})"
        raise (Unanswered(text) if output.channel else no_effect(ConnectionFailed(text))) from error
    finally:
        output.stop()
    if output.is_too_large:
        text = f"the command has printed more than {result_bytes_max >> 20} MiB and was stopped: let it write a file"
        raise StepFailed(text, code="result_too_large", retryable=False)
    if (status := output.channel.get_returncode()) is None:
        raise Unanswered(f"the connection to {connection.host} has ended before the command")
    return status, output


def _line(command: str, arguments: list[str | float]) -> str:
    """Return the command line that sets the arguments and runs the command.

    POSIX quoting is unsafe in cmd.exe, and partly unsafe in fish and csh. The quoted arguments are therefore sent as
    octal escapes, which are decoded only by a shell that also handles the quotes correctly.
    """
    if not command.strip() or "\0" in command or any("\0" in str(each) for each in arguments):
        raise invalid("command is empty, or it or an argument has a NUL character: such data goes into stdin")
    if arguments:
        if not re.search(r"\$\{?[1-9@*]", command):
            raise invalid('command does not use its arguments: write "$1", "$2" … or "$@" where they belong')
        quoted = shlex.join(map(str, arguments)).encode()
        escaped = re.sub(rb"[^\w./-]", lambda found: b"\\%03o" % found[0][0], quoted).decode()
        command = f"eval \"$(printf 'set -- {escaped}')\" || exit; {command}"
    if len(command.encode()) > line_bytes_max:
        raise invalid(f"command and its quoted arguments have more than {line_bytes_max:,} bytes: use stdin")
    return command


class _Output(asyncssh.SSHClientSession[bytes]):
    """Collects a command's output, up to the size limit of a result."""

    def __init__(self) -> None:
        self.channel: asyncssh.SSHClientChannel[bytes] | None = None
        self.stdout, self.stderr = bytearray(), bytearray()
        self.is_too_large = False

    def connection_made(self, chan: asyncssh.SSHClientChannel[bytes]) -> None:
        self.channel = chan

    def data_received(self, data: bytes, datatype: int | None) -> None:
        if len(self.stdout) + len(self.stderr) + len(data) > result_bytes_max:
            self.is_too_large = True
            self.stop()
        else:
            (self.stdout if datatype is None else self.stderr).extend(data)

    def eof_received(self) -> bool:
        return True  # Leave the channel open, because the command may still read its input.

    def stop(self) -> None:
        if self.channel is not None:
            with contextlib.suppress(OSError):
                self.channel.terminate()
            self.channel.abort()
