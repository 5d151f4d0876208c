"""Find files that declare a split, exclusions or a description, but that Fedward does not read."""
