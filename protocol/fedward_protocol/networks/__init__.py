"""The built-in networks. Code that differs between networks reads the differences from their `BuiltInNetwork`."""
