"""Layouts of data sets, their checks and their split."""
