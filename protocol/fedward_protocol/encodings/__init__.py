"""How updates and changes of the global model are written to take few bytes.

zstd alone would also remove the zeros of a sparse update, but its output cannot be read by range.
"""
