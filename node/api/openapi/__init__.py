"""The OpenAPI 3.1 document at /v1/openapi.json.

Start with `document.py`, which builds it from the routes. `schema.py` has the helpers with which routes describe their
parameters and responses.

Request schemas are generated from the structs that decode the bodies, so they always match what is accepted. Response
schemas are written separately, and tests/unit/api/test_openapi.py validates real responses against them.
"""
