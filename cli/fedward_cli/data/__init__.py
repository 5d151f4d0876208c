"""Check and split datasets on this machine."""
