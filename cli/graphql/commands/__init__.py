"""The `thaiyyal-node graphql` command, in graphql.py."""
