"""A mock of the payment provider. It declines the method `expired`, and stores charges and emails in memory."""

from typing import Any

from aiohttp import web


class MockProvider:
    """Applies each idempotency key once, as real providers do."""

    def __init__(self) -> None:
        self.charges: dict[str, dict[str, Any]] = {}
        self.mails: dict[str, dict[str, Any]] = {}

    def routes(self) -> list[web.RouteDef]:
        return [
            web.post("/provider/charges", self.charge),
            web.post("/provider/mails", self.mail),
            web.get("/provider/mails", self.mailbox),
        ]

    async def charge(self, request: web.Request) -> web.Response:
        charge = await request.json()
        charge["paid"] = charge["method"] != "expired"
        return web.json_response(self.charges.setdefault(request.headers["Idempotency-Key"], charge))

    async def mail(self, request: web.Request) -> web.Response:
        return web.json_response(
            self.mails.setdefault(request.headers["Idempotency-Key"], await request.json())
        )

    async def mailbox(self, request: web.Request) -> web.Response:
        customer = request.query.get("customer")
        return web.json_response(
            [mail["text"] for mail in self.mails.values() if mail["customer"] == customer]
        )
