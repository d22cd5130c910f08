"""An execution is taken out of the cluster as one file, with stand-ins for the values that are not named."""
