"""Parse names, paths, tables and the fields of dataset.json. Nothing here knows what a dataset's cases are."""
