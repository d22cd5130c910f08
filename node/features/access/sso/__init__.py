"""Logins of people by their company's OpenID Connect issuer, in commands and in the console."""

STABLE_ID = "login"
