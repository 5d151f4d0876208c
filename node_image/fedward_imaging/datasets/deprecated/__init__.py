"""Keep released names working for the programs that import them. Fedward itself uses none of them."""
