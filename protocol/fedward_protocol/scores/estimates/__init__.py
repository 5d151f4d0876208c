"""Summaries of scores that add up over sites, and the estimates and 95 % intervals that follow from them."""
