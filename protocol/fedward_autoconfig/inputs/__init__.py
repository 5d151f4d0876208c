"""The sites' combined statistics, and the input channels that follow from them."""
