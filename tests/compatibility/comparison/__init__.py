"""Finds regressions by running the same stories on the last release and the working tree.

`cases` chooses the set-ups, `deployment` builds one, `story` runs the programs of one version on
it, and `differences` compares what they observed. No file knows what a result should be.
"""
