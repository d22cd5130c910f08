"""A bundle: one execution and its children, as they are taken out of a cluster (docs/bundles.md)."""
