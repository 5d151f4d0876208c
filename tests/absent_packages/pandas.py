"""Hides an optional package from earlier releases, whose `import monai` would take a second longer to load it."""

raise ModuleNotFoundError("No module named 'pandas'", name="pandas")
