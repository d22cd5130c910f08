"""The source shows whether any code can await a task."""

import ast

import pytest

from thaiyyal.workflows.tasks.handles import TaskHandles


def may_be_awaited(body, outside=""):
    lines = "".join(f"    {line}\n" for line in body.split("\n"))
    module = ast.parse(f"{outside}\nasync def main(self, given):\n{lines}")
    (start,) = [each for each in ast.walk(module) if getattr(each, "id", "") == "START"]
    return TaskHandles([module]).may_be_awaited(start)


SPAWN = "def spawn():\n    task = START\n    running.add(task)\n    return task\nrunning = set()"


@pytest.mark.parametrize(
    ("body", "outside"),
    [
        ("START", ""),
        ("task = START", "async def other(task):\n    await task"),
        ("task: Task = START\nif task and not task.done():\n    task.cancel()", ""),
        ("self.task = START", "def stop(self):\n    if self.task is not None:\n        self.task.cancel()"),
        ("tasks = set()\nt = START\ntasks.add(t)\nt.add_done_callback(tasks.discard)\nlen(tasks)", ""),
        ("tasks = {}\nt = tasks[1] = START\nt.add_done_callback(lambda t: tasks.pop(1))", ""),
        ("tasks = [START for _ in given]\nfor each in list(tasks):\n    each.cancel()", ""),
        ("both = asyncio.gather(START, given)\nboth.cancel()", ""),
        ("spawn()", SPAWN),
    ],
)
def test_a_task_that_is_only_stored_or_cancelled_is_never_awaited(body, outside):
    assert not may_be_awaited(body, outside)


@pytest.mark.parametrize(
    ("body", "outside"),
    [
        ("task = START\nother = task\nawait other", ""),
        ("task = START\nasync def inner():\n    await task", ""),
        ("task = START\ntask.cancel()\nawait task", ""),
        ("global task\ntask = START", "async def other():\n    await task"),
        (
            "self.task = START",
            "class A:\n    @property\n    def value(self):\n        return self.task.result()",
        ),
        ("tasks = []\ntasks.append(START)\nawait asyncio.gather(*tasks)", ""),
        ("tasks = []\ntasks += [START]\nawait tasks[0]", ""),
        ("tasks = {}\ntasks[1] = START\nfor key, task in tasks.items():\n    await task", ""),
        ("tasks = {START: 1}\n[await each for each in tasks]", ""),
        ("tasks = []\nalias = tasks\nalias.append(START)\nawait tasks[0]", ""),
        ("given.append(START)", ""),
        ("given(START)", ""),
        ("given.set(START)", ""),
        ("START.add_done_callback(given.put_nowait)", ""),
        ("START.add_done_callback(lambda task: given.put_nowait(task))", ""),
        ("start = lambda: START\nawait start()", ""),
        ("return START", ""),
        ("await spawn()", SPAWN),
        ("given(spawn)", SPAWN),
        ("spawn()\nawait asyncio.wait(running)", SPAWN),
    ],
)
def test_any_other_use_may_await_the_task(body, outside):
    assert may_be_awaited(body, outside)
