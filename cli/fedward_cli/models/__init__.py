"""The models that a hospital has received: `fedward models`.

Only that command belongs here. `folders` reads and writes the files of a model.
"""
