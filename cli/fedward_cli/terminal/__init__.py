"""Show a job's progress and its result on a terminal."""
