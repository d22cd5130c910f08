"""Large values, stored beside the log."""
