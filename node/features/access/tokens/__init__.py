"""API tokens, logins and quotas."""

STABLE_ID = "access"
