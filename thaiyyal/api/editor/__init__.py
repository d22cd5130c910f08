"""Client calls for the editor. Start with `step_tests.py` (`client.trials`). `drafts.py` is `client.drafts`."""
