"""What `templates publish` and `templates check` ask a node: a sample of an execution, and what its vault knows."""
