"""Read the files that put cases or patients under train, val or test, whatever their names and formats."""
