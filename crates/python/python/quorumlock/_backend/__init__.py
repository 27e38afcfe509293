"""A native client: its settings, its credentials and its lifetime."""
