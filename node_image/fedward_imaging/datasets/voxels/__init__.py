"""Read the scans and labels of a case into memory, and check them."""
