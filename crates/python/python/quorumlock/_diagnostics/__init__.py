"""Logs, warnings and metrics."""
