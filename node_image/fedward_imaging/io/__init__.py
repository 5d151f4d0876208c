"""Image files to arrays with geometry, and back."""
