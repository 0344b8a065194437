"""
The query behind `weaveipam describe`, which tells users about their own things, in their own terms.

`search` resolves a name, and `pools`, `users`, `addresses` or `nodes` then fills in a `report.Report`. All of
them compose existing queries. The daemon words the result, so the command and the web UI only lay it out.
"""
