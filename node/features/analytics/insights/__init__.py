"""What the tables tell of a workflow: where time goes, which paths are taken, what differs, what is unusual."""
