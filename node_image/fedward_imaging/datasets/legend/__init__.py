"""What the values or colours of a data set's label maps mean. Discovery calls `with_legend` of `resolve`."""
