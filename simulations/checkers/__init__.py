"""Checkers, one property in each module. They judge the facts of a run, not a daemon's tables."""
