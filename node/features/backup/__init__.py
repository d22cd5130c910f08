"""Online backups of a cluster, restores, and recovery after the loss of a majority of voters.

- `format.py`: the file format, with its header, checksummed blocks and final digest. Read this first.
- `writer.py`: `write_backup` streams a consistent copy at one applied index. `payloads.py` adds large values.
- `keys.py`: the separate key file for classified data, and how a restore merges it with the backup.
- `restore.py`: `restore_backup` creates the data directory of a new cluster from a backup.
- `recovery.py`: `recover_single` creates a single-node cluster from the directory of one surviving voter.
- `cluster_stream.py` joins the backups of several partitions, and `partition_recovery.py` recovers them.
- `inventory.py`: the list that `restore` prints. `in_doubt.py`: the attempts whose outcome is unknown afterwards.
- `suspension.py` and `state.py`: the pause of the new cluster, and the suspension of its tokens and grants.
- `queries.py` and `next_writes.py`: the writes that a paused cluster would send, and its resumption.

For the guarantees and their limits, see docs/internals/adr/0010-backup-and-recovery.md.
"""
