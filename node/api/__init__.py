"""The HTTP framework for the routes of all features. It defines no routes of its own.

Start with `server.py`.

    server.py          request handling
    call.py            the `Call` that handlers get
    settings.py        the address, and the time and size limits
    route_spec.py      `RouteSpec`: how a route is documented, authorized and audited
    router.py          `Route`, path matching, and the 404 and 405 errors
    signatures.py      the body, query parameters and response type that a handler declares
    annotations.py     reading of the type annotations in node/schema/json_fields.py
    dependencies.py    the node's services, which handlers access as `call.node`
    connections.py     connection limits and malformed HTTP
    tls.py             server and client certificates
    consistency.py     read consistency and failover hints
    counters.py        request metrics
    ids.py             new execution and workflow ids
    auth/              authentication, authorization and rate limits
    requests/          parsing of bodies, headers and path parameters
    responses/         replies, event streams, JSON rendering and problem+json errors
    audit/             audit records for calls that produce no command
    change_requests/   capture and replay of calls that need approval
    shared/            queries and helpers that several features use
    senders/           incoming webhooks and CloudEvents
    openapi/           the OpenAPI 3.1 document

The permissions of each role are in `node/authorization/permissions.py`.
"""
