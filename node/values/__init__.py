"""Large and encrypted values: their encoding inside other values, and how runners handle them.

Read `references.py` first: it defines the reference that replaces a value offloaded to the payload store.
`encrypted_format.py` defines the format of encrypted values, and `encryption.py` encrypts and decrypts them.
`classified_format.py` and `class_keys.py` do the same for classified (personal) data.

The payload store itself is in node/cluster/payloads. For the design, see `docs/internals/adr/0012-payload-store.md` and
`docs/internals/adr/0016-envelope-encryption.md`.
"""
