"""The folders that hold a model: a run's folder, a bundle, and a site's copy."""
