"""One job written for each framework of `bench.speed.compare`."""
