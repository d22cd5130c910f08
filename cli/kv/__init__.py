"""The `kv` command, which reads and writes the key-value store. See commands/kv.py."""
