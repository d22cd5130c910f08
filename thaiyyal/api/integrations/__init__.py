"""Client calls for integrations. Start with `packages.py`. `connections.py` is `client.connections`."""
