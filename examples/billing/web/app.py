"""A customer portal, which forwards queries, updates and the stream. Usage: `python -m web.app [NODE…]`.

It has no login, so it listens only on this machine. A real portal takes the customer from the user's session.
"""

import asyncio
import contextlib
import json
import sys
from pathlib import Path
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler
from web.mock_provider import MockProvider

from thaiyyal.client import ApiError, Client, ClientError

WORKFLOW = "billing-subscription"
PORT = 8400
STATIC = Path(__file__).with_name("static")
CLIENT = web.AppKey("client", Client)
routes = web.RouteTableDef()


def address_of(request: web.Request) -> str:
    return f"{WORKFLOW}/{request.match_info['customer']}"


async def body_of(request: web.Request) -> dict[str, Any]:
    # A page of another site cannot send this content type without our permission.
    if request.content_type == "application/json":
        with contextlib.suppress(ValueError):
            if isinstance(body := await request.json(), dict):
                return body
    raise web.HTTPBadRequest(text="Send a JSON object.")


async def update(request: web.Request, name: str, payload: Any = None, **options: Any) -> web.Response:
    # With the browser's idempotency key, a request that the browser repeats takes effect once.
    key = request.headers.get("Idempotency-Key")
    client = request.app[CLIENT]
    result = await client.update(address_of(request), name, payload, key=key, timeout_s=60, **options)
    return web.json_response({"result": result})


@routes.get("/")
async def page(_: web.Request) -> web.FileResponse:
    return web.FileResponse(STATIC / "index.html", headers={"Content-Security-Policy": "default-src 'self'"})


@routes.get("/customers/{customer}")
async def status(request: web.Request) -> web.Response:
    return web.json_response({"result": await request.app[CLIENT].query(address_of(request), "status")})


@routes.post("/customers/{customer}/subscribe")
async def subscribe(request: web.Request) -> web.Response:
    body = await body_of(request)
    # Only these inputs come from the browser. A customer must not choose `credit`.
    inputs = {name: body[name] for name in ("plan", "method", "referrer") if name in body}
    start = {"inputs": inputs | {"customer": request.match_info["customer"]}}
    return await update(request, "await_payment", start=start)


@routes.post("/customers/{customer}/change_plan")
async def change_plan(request: web.Request) -> web.Response:
    return await update(request, "change_plan", (await body_of(request)).get("plan"))


@routes.post("/customers/{customer}/renew")
async def renew(request: web.Request) -> web.Response:
    await body_of(request)
    return await update(request, "renew")


@routes.post("/customers/{customer}/cancel")
async def cancel(request: web.Request) -> web.Response:
    await body_of(request)
    await request.app[CLIENT].signal(address_of(request), "cancel")
    return web.json_response({"result": None})


@routes.get("/customers/{customer}/stream")
async def stream(request: web.Request) -> web.StreamResponse:
    """Forward the values of `ctx.emit` as server-sent events. The browser resumes with `Last-Event-ID`."""
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream", "Cache-Control": "no-store"})
    events = request.app[CLIENT].stream(address_of(request), offset=request.headers.get("Last-Event-ID"))
    await response.prepare(request)
    with contextlib.suppress(ClientError, ConnectionError):  # The browser reconnects.
        async for event in events:
            if event.kind == "value":
                await response.write(f"id: {event.offset}\ndata: {json.dumps(event.value)}\n\n".encode())
        await response.write(b"event: end\ndata: null\n\n")
    return response


@web.middleware
async def errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except ApiError as error:
        return web.json_response({"error": error.detail, "code": error.code}, status=error.status)
    except ClientError:
        return web.json_response({"error": "There is no reply yet. Check the status later."}, status=503)


def portal(client: Client, provider: MockProvider) -> web.Application:
    app = web.Application(middlewares=[errors])
    app[CLIENT] = client
    app.add_routes([*routes, *provider.routes(), web.static("/static", STATIC)])
    return app


async def main(nodes: list[str]) -> None:
    async with Client(nodes) as client:
        runner = web.AppRunner(portal(client, MockProvider()), handler_cancellation=True, shutdown_timeout=1)
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", PORT).start()
            print(f"Open http://127.0.0.1:{PORT}", flush=True)
            await asyncio.Event().wait()
        finally:
            await runner.cleanup()


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        asyncio.run(main(sys.argv[1:] or ["127.0.0.1:7410"]))
