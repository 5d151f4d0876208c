"""Work out which label each value or colour in a dataset's label maps stands for. This mapping is called a legend.

The entry point is `resolve.read_legends`.
"""
