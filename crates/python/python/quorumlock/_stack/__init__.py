"""Reads the call stack: who takes a lock, in which statement, and how its block ended."""
