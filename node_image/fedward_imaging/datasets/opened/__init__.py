"""A dataset or a pool whose table is known: exclude cases, check the others, and draw their split."""
