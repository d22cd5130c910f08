"""Client calls for the editor. Start with `test_runs.py` (`client.test_runs`). `drafts.py` is `client.drafts`."""
