"""The second version of the patched programs in `on_thaiyyal.py`."""

from thaiyyal import WorkflowContext, workflow


async def _post(ctx: WorkflowContext, url: str, what: str) -> None:
    await ctx.call("http", method="POST", url=f"{url}?what={what}")


@workflow("patched")
async def patched(ctx: WorkflowContext, url: str) -> None:
    if ctx.patched("fraud-check"):
        await _post(ctx, url, "check")
    await _post(ctx, url, "charge")
    await ctx.signal("paid")
    await _post(ctx, url, "ship")
    if ctx.patched("receipt"):
        await _post(ctx, url, "mail+receipt")


@workflow("patched_loop")
async def patched_loop(ctx: WorkflowContext, url: str) -> None:
    for month in (1, 2):
        if ctx.patched("fraud-check"):
            await _post(ctx, url, f"check+{month}")
        await _post(ctx, url, f"charge+{month}")
        await ctx.signal("paid")
