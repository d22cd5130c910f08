"""Authentication and authorization of API requests.

Start with `request_guard.py`, which combines `authentication.py`, `rate_limits.py` and `policy_checks.py`. SSO is in
`oidc_client.py`, `oidc_errors.py` and `jwt_tokens.py`. `local_access.py` writes the local credential, `origins.py`
rejects cross-origin requests, and `settings.py` has the options.
"""
