"""Which fields may leave the hospital, how often, and how fast."""
