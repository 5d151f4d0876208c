"""Propose a description for a folder that has none. `proposing.guess_description` is the entry for masks.

A guess is followed only if no other fits. Otherwise the error offers each description to the user. Add no further
guess: a user declares what these miss.
"""
