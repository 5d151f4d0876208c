"""What sites and the hub agree on about data sets: spellings, the split, statistics and warnings."""
