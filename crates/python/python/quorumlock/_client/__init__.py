"""`Redlock`, and the elections and statuses that it returns."""
