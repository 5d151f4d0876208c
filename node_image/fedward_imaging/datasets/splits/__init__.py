"""Group cases into patients, and divide these into training, validation and test."""
