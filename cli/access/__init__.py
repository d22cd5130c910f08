"""The `access` commands. Start with commands/access.py, which manages API tokens.

policies.py            `access rules`, `why`, `request` and `grants`
egress_log.py          `access egress-log`
quotas.py              `access quotas`
reviews.py             `access review`
signing_keys.py        `access keys`
trusted_documents.py   `access documents`
workload_identity.py   `access identity`
"""
