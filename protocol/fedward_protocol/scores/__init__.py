"""What metrics mean, a site's summaries of an evaluation, and the estimates that pool them."""
