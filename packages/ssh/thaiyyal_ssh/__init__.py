"""Commands over SSH (`commands.py`) and files over SFTP (`sftp.py`)."""

from thaiyyal_ssh.commands import run
from thaiyyal_ssh.connection import Ssh
from thaiyyal_ssh.sftp import delete, list_folder, move, read, write

__all__ = ["Ssh", "delete", "list_folder", "move", "read", "run", "write"]
