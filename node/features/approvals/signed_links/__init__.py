"""Addresses by which others send a signal without a login."""

STABLE_ID = "links"
