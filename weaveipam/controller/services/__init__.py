"""Gives addresses to Services of type LoadBalancer."""
