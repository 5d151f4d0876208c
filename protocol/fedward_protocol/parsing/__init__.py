"""The only readers of the text, tables, JSON and YAML that other programs and people have written."""
