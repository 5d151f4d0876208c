"""One job written for each framework of `bench.compare`."""
