"""Commands and options of the first release that `--help` no longer lists."""
