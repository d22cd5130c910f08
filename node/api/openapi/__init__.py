"""The OpenAPI 3.1 document at /v1/openapi.json.

Start with `document.py`, which builds it from the routes. `type_schemas.py` derives schemas from the types that parse
query parameters and render responses. Request schemas come from the structs that decode the bodies.

`schema.py` has helpers to write a schema by hand, for JSON that is not rendered from a type.
"""
