"""What sites and the hub agree on about datasets: spellings, the split, statistics and warnings."""
