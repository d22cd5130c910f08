"""Steps that request secrets from the access broker of their node."""

import asyncio
import time

from thaiyyal import StepFailed, step_type


@step_type("tell_secret", effect="read")
def tell_secret(name, *, ctx):
    secret = ctx.secret(name)
    print("it is", secret)
    return {"length": len(secret), "text": f"<{secret}>"}


@step_type("await_secret", effect="read")
async def await_secret(name, *, ctx):
    return len(await asyncio.to_thread(ctx.secret, name))


@step_type("measure", effect="read")
def measure(text):
    return len(text)


@step_type("watch_secret", effect="read")
def watch_secret(name, *, ctx):
    """Until the door says something else than that there is none."""
    while True:
        try:
            ctx.secret(name)
        except StepFailed as error:
            if error.code != "not_found":
                raise
        ctx.log("there is none")
        time.sleep(0.05)
