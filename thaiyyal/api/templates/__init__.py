"""Client calls for templates. Start with `calls.py`. `catalogues.py` is `client.catalogues`."""
