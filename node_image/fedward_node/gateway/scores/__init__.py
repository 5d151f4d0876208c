"""Which scores may leave the hospital, exactly or with noise."""
