"""A secure sum: each member has a vector of integers, and the hub can read only their total.

Bonawitz et al.: Practical Secure Aggregation for Privacy-Preserving Machine Learning. CCS 2017.
https://eprint.iacr.org/2017/281

Each `Member` adds a mask for every other member, which cancel out in the total, and one of its own. Once the hub has
all vectors, enough members reveal shares of the own masks' seeds, and the hub reads the `Total`. Unlike in the paper,
the masks between members are never revealed. So a sum that lacks a vector is void, and a single vector stays hidden
unless all other members collude with the hub.

A vector is a row of unsigned words of 16, 32 or 64 bits. Each word is addressed by its first byte, and sums wrap round.
"""
