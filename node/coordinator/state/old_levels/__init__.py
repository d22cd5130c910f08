"""The rules of `apply` that only the logs and recordings of earlier releases need, in one module for each level."""
