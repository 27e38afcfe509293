"""Taking and holding a lock: by a call, in a block or around a function."""
