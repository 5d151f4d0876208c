"""What commands and jobs derive from a dataset's table, such as its CSV file or the account of its files."""
