"""Checks the caller's arguments, and turns a lock's options into a request."""
