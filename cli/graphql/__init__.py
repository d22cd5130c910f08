"""The `graphql` command.

Start with commands/graphql.py. document_files.py reads and normalizes GraphQL documents.
"""
