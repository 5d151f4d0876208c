"""Read and write the folders that hold a model: a run's folder, a bundle, and a delivered model stored at a site."""
