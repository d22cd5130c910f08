"""What `optimize` does and prints."""
