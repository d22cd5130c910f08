"""Runs commands exactly once. One script checks the idempotency key, runs them, and stores their responses in it."""

from __future__ import annotations

from typing import Any, Final

from thaiyyal import StepContext, StepFailed
from thaiyyal_kit.bounds import invalid, rows_max, too_large
from thaiyyal_kit.effects import no_effect
from thaiyyal_kit.keys import key_of, not_begun, unanswered
from thaiyyal_kit.sockets import Unanswered
from thaiyyal_redis.connection import Redis
from thaiyyal_redis.session import Refused
from thaiyyal_redis.values import answer_to

# ARGV holds the key's lifetime in seconds, followed by the word count and the words of each command. The key is written
# first, so that no command runs if it cannot be stored. Counters are read back as strings, because Lua's numbers are
# float64.
_ONCE: Final = """
local first = redis.call('GET', KEYS[1])
if first then return cmsgpack.unpack(first) end
redis.call('SET', KEYS[1], cmsgpack.pack({{}, 'ERR an earlier attempt has ended half way'}), 'EX', ARGV[1])
local counters = {INCR = true, INCRBY = true, DECR = true, DECRBY = true}
local answers, failure, at = {}, false, 2
while at <= #ARGV do
    local last, name = at + ARGV[at], ARGV[at + 1]
    local answer = redis.pcall(unpack(ARGV, at + 1, last))
    if type(answer) == 'table' and answer.err then failure = answer.err break end
    if counters[name] then answer = redis.call('GET', ARGV[at + 2]) end
    if name == 'HINCRBY' then answer = redis.call('HGET', ARGV[at + 2], ARGV[at + 3]) end
    answers[#answers + 1], at = answer, last + 1
end
if #answers == 0 then
    redis.call('DEL', KEYS[1])
else
    redis.call('SET', KEYS[1], cmsgpack.pack({answers, failure}), 'EX', ARGV[1])
end
return {answers, failure}
"""
_COUNTERS: Final = (b"INCR", b"INCRBY", b"DECR", b"DECRBY", b"HINCRBY")


async def once(connection: Redis, commands: list[list[bytes]], ctx: StepContext) -> list[Any]:
    """Run the commands unless an earlier attempt has run them, and return the response to each."""
    if len(commands) > rows_max:
        raise invalid(f"there are {len(commands):,} commands: give one step at most {rows_max:,}")
    if any(words[0] == b"SELECT" for words in commands):
        raise invalid("SELECT is not allowed: the connection selects the database")
    key = connection.keys_prefix + key_of(ctx)
    script: list[Any] = ["EVAL", _ONCE, 1, key, connection.kept_s]
    for words in commands:
        script += [len(words), *words]
    try:
        answers, failure = await _ask(connection, script)
    except StepFailed as error:
        if error.code == "result_too_large":
            text = too_large(
                "the answer", f"the commands have taken effect, and it is stored in {key}"
            ).message
            raise StepFailed(
                text, code="outcome_unknown", retryable=False
            ) from error  # With this code, a redrive reuses the idempotency key.
        raise
    if failure:
        refused = Refused(failure.decode(errors="replace"))
        if not answers:
            raise refused if refused.code == "command_failed" else no_effect(refused)
        text = (
            f"commands[{len(answers)}]: {refused.message}; those before it have taken effect, none after it"
        )
        raise StepFailed(text, code="partly_written", retryable=False)
    named = zip((words[0] for words in commands), answers, strict=False)
    return [int(answer) if name in _COUNTERS else answer_to(name, answer) for name, answer in named]


async def _ask(connection: Redis, script: list[Any]) -> Any:
    try:
        return await connection.ask(*script)
    except Refused as error:  # The script itself was rejected, not one of its commands.
        if error.code == "permission_denied":
            error.message += f"; writes need EVAL, and GET, SET and DEL of {connection.keys_prefix}*"
        raise not_begun(error) from error
    except Unanswered:
        try:
            return await connection.ask(*script)
        except StepFailed as error:
            raise unanswered(error.message) from error
