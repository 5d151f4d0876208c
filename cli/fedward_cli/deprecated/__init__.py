"""What the first release's commands and options do, which `--help` no longer lists."""
