"""The implementation of the first release's commands and options that `--help` no longer lists.

Code belongs here if only a released command or option needs it. Their declarations stay in `commands`.
"""
