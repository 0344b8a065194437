"""Joins the parts of the core: passes each input on, and puts the effects in order."""
