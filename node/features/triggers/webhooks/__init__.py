"""Webhooks as an API resource: their settings and their recent deliveries.

A webhook is stored as a schedule with `"hook": true`. The package `deliveries` receives its requests.
"""
