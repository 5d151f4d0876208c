"""Training programs that come with Fedward.

They use the module `fedward` like a researcher's program, and only connect it to `fedward_imaging`, which does the
work.
"""
