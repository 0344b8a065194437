"""`weaveipam fill`: carries out the claims in resource files, and writes their addresses into the files."""
