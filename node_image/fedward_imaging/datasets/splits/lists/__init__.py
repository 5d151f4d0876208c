"""Read the files that put cases or patients under train, val or test, whatever their names and formats.

Finding and parsing such files belong here. The rest of `splits` combines them with the other sources of a split.
"""
