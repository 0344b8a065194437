"""Moving addresses between daemons: searching, giving, refilling, defragmenting, and leaving."""
