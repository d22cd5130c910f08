"""Runs the async work of a runner that has one task at a time, on an event loop in a separate thread.

The loop starts when it is first needed, and keeps running between tasks, because connections live on it.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextvars import Context
from typing import Any

from node.worker.python_steps.user_steps import current_attempt
from node.worker.runtime.attempts import RunningAttempt
from node.worker.runtime.zombie_reaper import exit_if_forked

_starting = threading.Lock()


def run_loop(loop: asyncio.AbstractEventLoop) -> None:
    """Run the loop until it is stopped. `sys.exit` in a task that a step has created fails only that task."""
    pid = os.getpid()
    while True:
        try:
            return loop.run_forever()
        except (SystemExit, KeyboardInterrupt) as error:
            exit_if_forked(pid, error)


class StepThreads(ThreadPoolExecutor):
    """The threads of `asyncio.to_thread`. An attempt gets only a share of them, in case its calls hang."""

    def submit[T](self, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        attempt, submit = current_attempt.get(None), super().submit
        if not isinstance(attempt, RunningAttempt) or not attempt.kind.python_steps or attempt.is_over:
            return submit(function, *args, **kwargs)

        async def run() -> T:
            async with attempt.free_threads:
                attempt.threads.add(call := submit(function, *args, **kwargs))
                call.add_done_callback(attempt.threads.discard)
                return await asyncio.wrap_future(call)

        return asyncio.run_coroutine_threadsafe(run(), asyncio.get_running_loop())


class BackgroundLoop:
    """Lets the main thread wait for coroutines. `loop` is None until one has run."""

    def __init__(self, new_event_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        self._new_event_loop = new_event_loop

    def wait[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine of the current attempt, and block until it has ended, even if it is cancelled."""
        attempt, done = current_attempt.get(), Future[T]()
        assert isinstance(attempt, RunningAttempt)

        async def run() -> None:
            attempt.background = asyncio.current_task()
            try:
                if attempt.stop is not None:
                    coroutine.close()
                    raise asyncio.CancelledError
                done.set_result(await coroutine)
            except BaseException as error:  # The main thread raises it.
                done.set_exception(error)
            attempt.background = None

        loop = self.running_loop()
        loop.call_soon_threadsafe(loop.create_task, run())
        if done.exception() and attempt.stop and attempt.threads:
            wait(attempt.threads.copy())  # If they hang, the node kills this process.
        return done.result()

    def running_loop(self) -> asyncio.AbstractEventLoop:
        """Return the loop, and start it if needed. May be called from any thread."""
        with _starting:
            if self.loop is None:
                self.loop = self._new_event_loop()
                Context().run(
                    threading.Thread(target=run_loop, args=[self.loop], name="loop", daemon=True).start
                )
            return self.loop

    def cancel(self, attempt: RunningAttempt) -> None:
        """Cancel the coroutine of an attempt, if it has one. May be called from any thread."""
        if self.loop is not None:
            self.loop.call_soon_threadsafe(lambda: attempt.background and attempt.background.cancel())
