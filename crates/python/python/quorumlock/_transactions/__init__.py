"""Keeps a lock until the end of the Django or SQLAlchemy transactions that wrote under it."""
