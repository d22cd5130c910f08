"""The stacks and local variables that a replay of a workflow function reports."""

from thaiyyal.workflows import inspection, registered


def replayed(events=(), calls=(), **inputs):
    request = {"execution_id": "x", "seed": "x", "started_at": 0, "inputs": inputs, "has_ended": False}
    request |= {"calls": list(calls), "events": list(events), "received": len(events) if calls else -1}
    return inspection.replay(registered()["main"], request, shows_tasks=True)


def test_each_task_has_its_own_stack(load):
    load("""
        async def fetch(ctx, name):
            found = await ctx.call(read, name)
            await ctx.call(write, found)
        @workflow
        async def main(ctx, names):
            await asyncio.gather(*(fetch(ctx, name) for name in names), ctx.call(read, "c"))
    """)
    tasks = replayed([[0, 1, 0, "B"]], names=["a", "b"])["tasks"]
    assert [[(line, function, values) for _, line, function, _, values in frames] for frames in tasks] == [
        [(12, "main", {"names": ["a", "b"]})],
        [(8, "fetch", {"name": "a"})],
        [(9, "fetch", {"name": "b", "found": "B"})],
    ]


def test_a_failed_function_retains_its_last_line_and_its_variables(load):
    load("""
        @workflow
        async def main(ctx):
            count = 0
            return 1 / count
    """)
    found = replayed()
    assert found["outcome"] == "failed"
    assert found["tasks"] == [[["shop.py", 10, "main", "return 1 / count", {"count": 0}]]]


def test_a_different_call_is_an_error_without_stacks(load):
    load("""
        @workflow
        async def main(ctx):
            await ctx.call(read, "new")
    """)
    found = replayed(calls=[["read", {"what": "old"}, "shop.py:9", False]])
    assert (found["error"][0], found["tasks"]) == ("nondeterministic", [])


def test_values_are_plain_and_bounded(load):
    load("""
        import dataclasses, decimal, enum, threading
        Color = enum.Enum("Color", "RED")
        @dataclasses.dataclass
        class Line:
            price: decimal.Decimal
            def __repr__(self): raise SystemExit
        @workflow
        async def main(ctx):
            line, color, lock, odd = Line(decimal.Decimal("1.5")), Color.RED, threading.Lock(), "\\ud800"
            numbers = [float("nan"), 2**60, 10**9000, b"x", {(1, 2): {3}}]
            text, many, cycle = "x" * 5000, list(range(1000)), []
            cycle += [cycle] * 100
            await ctx.sleep(1)
    """)
    [[[*_, values]]] = replayed()["tasks"]
    assert [values[name] for name in ("line", "color", "lock", "odd")] == [
        {"price": "1.5"},
        "Color.RED",
        "<lock>",
        "?",
    ]
    assert values["numbers"] == ["nan", str(2**60), "<int>", "b'x'", {"[1, 2]": [3]}]
    assert (len(values["text"]), values["many"][-2:]) == (1001, [99, "… 900 more"])
    assert len(str(values["cycle"])) < 20 * inspection.parts_max
