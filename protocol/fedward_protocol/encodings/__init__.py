"""How updates and changes of the global model are written to take few bytes."""
