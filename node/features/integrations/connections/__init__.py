"""Connections of tenants: how steps and triggers reach a database, a queue or a service, with its secrets."""
