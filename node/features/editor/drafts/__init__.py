"""Drawings that are not saved yet, kept for whoever draws them."""
