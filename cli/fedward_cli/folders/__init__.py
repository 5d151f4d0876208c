"""The folders that hold a model: that of a run, a bundle, and the copy of a site."""
