"""From a folder to checked and divided cases. `dataset` and `examples` are the entry points."""
