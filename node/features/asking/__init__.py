"""What an approval asks people: read it, hand it on, ask back, reply."""
