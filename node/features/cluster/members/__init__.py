"""Who belongs to the cluster, and who may join it."""
