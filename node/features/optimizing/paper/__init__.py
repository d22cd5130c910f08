"""What if: recorded arrivals, times and failures go through the real scheduler, in virtual time."""
