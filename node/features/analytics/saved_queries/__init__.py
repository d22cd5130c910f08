"""Queries and dashboards that a tenant keeps."""
