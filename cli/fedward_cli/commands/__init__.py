"""One module for each group of commands.

A command imports what it needs when it runs, so that `fedward --help` is fast.

Only options and help texts belong here. The work is done in the package of its topic, which `api` calls too.
"""
