"""The sizes of facebook/dinov2-small. A delivered bundle contains a copy of this file."""

PATCH_SIDE = 14
"""Pixels of the squares that the backbone divides a picture into."""
WIDTH = 384
"""Values of one of the backbone's tokens."""
DEPTH = 12
"""Blocks of the published backbone."""
COLOURS = 3
"""Channels that the backbone takes at a time."""
