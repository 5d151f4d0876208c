"""The implementation of the first release's commands and options that `--help` no longer lists."""
