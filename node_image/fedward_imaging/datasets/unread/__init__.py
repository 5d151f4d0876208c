"""Find files that declare exclusions or a description, but that Fedward does not read."""
