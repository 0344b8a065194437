"""Other address managers, from which Services get their addresses."""
