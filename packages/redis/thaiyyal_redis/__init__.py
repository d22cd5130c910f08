"""Keys, commands and streams of Redis and Valkey."""

from thaiyyal_redis.connection import Redis
from thaiyyal_redis.steps import add, delete, execute, get, increment, keys, publish, put, query
from thaiyyal_redis.streams import stream

__all__ = [
    "Redis",
    "add",
    "delete",
    "execute",
    "get",
    "increment",
    "keys",
    "publish",
    "put",
    "query",
    "stream",
]
