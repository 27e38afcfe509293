"""Waiting, threads and clocks, under asyncio and gevent, across forks and at exit."""
