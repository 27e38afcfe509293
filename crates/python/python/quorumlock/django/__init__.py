"""A Django app for `INSTALLED_APPS`, which `Redlock.transaction` and `barriers` need.

`migrate` installs their tables and functions in each PostgreSQL database. `flush` empties those
tables, so that each `TransactionTestCase` can use the same idempotency keys.
"""
