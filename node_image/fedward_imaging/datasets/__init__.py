"""From a folder to checked cases in splits. `opening.open_dataset` is the one entry point."""
