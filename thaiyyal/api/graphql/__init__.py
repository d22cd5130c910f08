"""The GraphQL client. Start with `calls.py`. `documents.py` inspects a document before it is sent."""
