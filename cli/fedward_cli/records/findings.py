"""The words by which a stored result says why it lacks a test."""

TEST_MISSING = "no result arrived before the job ended"
TEST_EMPTY = "there is no test patient, or fewer than minCases"
