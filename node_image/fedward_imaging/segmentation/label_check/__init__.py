"""Compare the drawn masks of a site with the predictions of the federated model."""
