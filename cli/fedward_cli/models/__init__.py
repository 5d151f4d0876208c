"""The models that a hospital has received: `fedward models`."""
