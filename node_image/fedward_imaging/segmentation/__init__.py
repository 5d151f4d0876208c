"""The built-in segmentation task."""
