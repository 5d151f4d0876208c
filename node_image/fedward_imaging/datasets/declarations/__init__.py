"""Refuse a declaration that is damaged, and find the files that look like one but are not read.

A file that cannot be read never counts as absent.
"""
