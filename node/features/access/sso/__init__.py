"""Single sign-on with OpenID Connect for the CLI and the console.

The routes are in `api.py`.
"""

STABLE_ID = "login"
