"""Regions: where the nodes stand, whether the loss of one is survived, drains and drills."""
